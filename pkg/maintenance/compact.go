package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/step/compact"
)

// CompactOptions configures a compaction. A zero field uses its default.
type CompactOptions struct {
	// TargetFileSize is the desired output size in bytes. The default is the table's
	// write.target-file-size-bytes, or 512 MiB.
	TargetFileSize int64
	// MinFileSize and MaxFileSize are the sizes in bytes outside which a file is a candidate. The defaults
	// are 75% and 180% of the target.
	MinFileSize, MaxFileSize int64
	// MinInputFiles is the number of candidates that justifies a group of any size. The default is 5.
	MinInputFiles int
	// DeleteFileThreshold makes a file with at least this many delete files a candidate. The default
	// allows one delete file per 4 MiB of data, at least 20 and at most 1000.
	DeleteFileThreshold int
	// DeleteRatioThreshold makes a file a candidate once this ratio of its rows is deleted. The default
	// is 0.3. A value above 1 disables the rule.
	DeleteRatioThreshold float64
	// MaxOverlap makes files candidates where more than this many overlap in the sort order. The
	// default disables the rule.
	MaxOverlap int
	// RewriteAll makes every data file a candidate. Repeated runs with it never converge to a no-op.
	RewriteAll bool
	// RewriteDeletes converts the equality deletes that remain after the rewrite to position deletes, and
	// merges as few as two of those. From format version 3, it writes deletion vectors instead. Without it,
	// delete files are merged with others of their kind once a partition has MinInputFiles of them.
	RewriteDeletes bool

	// Where restricts the plan to files that may match a SQL condition, such as "day >= '2025-01-01'".
	Where string
	// MinPartitionIdle skips partitions that were written to within this duration, unless they have at
	// least ActivePartitionThreshold small files. The defaults disable both rules.
	MinPartitionIdle         time.Duration
	ActivePartitionThreshold int
	// StreamMaxAge is as in ExpireOptions. It protects the partition specs that upserts still use.
	StreamMaxAge time.Duration
	// MaxFiles limits the data files that are read. The default is no limit.
	MaxFiles int
	// MaxGroupBytes limits the input size of a group. The default is 100 GiB. With Maintainer.MaxHold, only
	// sorted groups grow beyond twice the target size.
	MaxGroupBytes int64
	// JobOrder is the order of groups: "small-files" (the default), "bytes-asc", "bytes-desc", "files-asc"
	// or "files-desc".
	JobOrder string

	// Strategy is the order of the output rows: "auto" (the default) follows the table's sort order;
	// the others are "binpack", "sort", "zorder" and "hilbert".
	Strategy string
	// SortBy overrides the table's sort order, for example "day, id DESC NULLS LAST".
	SortBy string
	// ClusterBy is a comma-separated list of columns to cluster by. It cannot be combined with SortBy.
	ClusterBy string

	// Recompress also recompresses copied pages whose codec is not the table's.
	Recompress bool
	// ServerSideCopy selects when the object store copies row groups: "auto" (the default), "always" or "never".
	ServerSideCopy string
	// Verify compares the values of all rows before each commit, in addition to their number. It also checks the
	// bounds, counts, page indexes and Bloom filters of the outputs.
	Verify bool

	// ClaimOnlyCommits holds the claim only for each round's commit, not for the rewrite. Groups that other
	// writers change concurrently are rewritten again or skipped.
	ClaimOnlyCommits bool
	// LockingDisabled declares that the Claimer excludes no writer, so a long rewrite delays nobody. With LockingDisabled
	// or ClaimOnlyCommits, rounds last about 20 times Maintainer.MaxHold, and an hour at most.
	LockingDisabled bool
	Resources       Resources

	// DryRun only plans, without acquiring the claim or writing.
	DryRun bool
	// ManifestsOnly prevents a dry run from reading Parquet footers. The plan may then include files that
	// a real run would skip.
	ManifestsOnly bool
	// Distributed makes a dry run plan as Tasks, CompactShard and CompactRemote do.
	Distributed bool

	// Progress, if not nil, is called from several goroutines as groups are rewritten.
	Progress func(Progress)
}

// Resources tells a compaction what it can use, so that it sizes its groups and rounds. It enforces
// only Parallel. A zero field means no limit, unless its comment says otherwise.
type Resources struct {
	Parallel       int   // groups that are rewritten concurrently; zero means 1
	ReservedMemory int64 // the part of Maintainer.Memory that is not available for rewriting, in bytes
	SortBytes      int64 // input that temporary storage allows sorting at once

	RequestsPerSecond int   // to the object store
	BytesPerSecond    int64 // read from and written to the object store

	MaxDuration time.Duration // of the whole run
	// TimeLeft, if not nil, returns the time in which the next round should end. Use
	// Maintainer.BeforeRound to end the step.
	TimeLeft func() time.Duration
}

// Progress reports how much of a group has been rewritten.
type Progress struct {
	Group               string
	RowsDone, RowsTotal int64
	BytesDone, Bytes    int64 // input bytes, estimated from rows
}

// Compact rewrites a table's small data files in rounds. Each round makes one commit to main, or to a
// branch from [OnBranch]. tbl may have been loaded without the claim: it only determines whether there
// is work.
//
// The error may wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous, ErrIntegrity, ErrPartial,
// ErrSkipped or ErrStopped. The result lists the committed rounds.
func (m *Maintainer) Compact(ctx context.Context, tbl *table.Table, o CompactOptions) (Result, error) {
	rep, err := compact.Run(ctx, m.commitConfig(), m.rewriter(ctx, o), tbl, m.compactOptions(tbl, o))
	return explain(tbl, rep, err)
}

func (m *Maintainer) compactOptions(tbl *table.Table, o CompactOptions) compact.Options {
	o.TargetFileSize, o.MaxGroupBytes = cmp.Or(o.TargetFileSize, planner.DefaultTargetFileSize(tbl)), cmp.Or(o.MaxGroupBytes, planner.DefaultMaxGroupBytes)
	r := o.Resources
	options := compact.Options{
		Plan: m.planOptions(o), RewriteDeletes: o.RewriteDeletes, Parallel: r.Parallel, TempDir: m.TempDir,
		Sort: compact.SortLimits{
			MaxBytes: o.MaxGroupBytes, SpillBytes: r.SortBytes, MaxDuration: r.MaxDuration,
			BytesPerSecond: r.BytesPerSecond / 2, // Every byte is read and then written.
		},
		ClaimOnlyCommits: o.ClaimOnlyCommits, LockingDisabled: o.LockingDisabled, Distributed: o.Distributed,
		TimeLeft: r.TimeLeft, RequestsPerSecond: r.RequestsPerSecond, DryRun: o.DryRun, ManifestsOnly: o.ManifestsOnly,
	}

	// Small groups keep rounds short and cores busy. These are the smallest that make progress: twice the
	// target size, or MaxOverlap+1 times for overlapping files. Sorted groups grow to options.Sort.
	if p := &options.Plan; m.MaxHold > 0 {
		p.MaxOverlapBytes = min(p.MaxGroupBytes, int64(p.MaxOverlap+1)*p.TargetFileSize)
		p.MaxGroupBytes = min(p.MaxGroupBytes, 2*p.TargetFileSize)
	}
	return options
}

func (m *Maintainer) planOptions(o CompactOptions) planner.Options {
	return planner.Options{
		TargetFileSize: o.TargetFileSize, MinFileSize: o.MinFileSize, MaxFileSize: o.MaxFileSize, MinInputFiles: o.MinInputFiles,
		DeleteFileThreshold: o.DeleteFileThreshold, DeleteRatioThreshold: o.DeleteRatioThreshold, MaxOverlap: o.MaxOverlap, RewriteAll: o.RewriteAll,
		Where: o.Where, MinPartitionIdle: o.MinPartitionIdle, ActivePartitionThreshold: o.ActivePartitionThreshold, StreamMaxAge: o.StreamMaxAge,
		MaxFiles: o.MaxFiles, MaxGroupBytes: o.MaxGroupBytes, JobOrder: o.JobOrder,
		Strategy: o.Strategy, SortBy: o.SortBy, ClusterBy: o.ClusterBy,
		Memory: m.Memory, Reserved: o.Resources.ReservedMemory,
	}
}

func (m *Maintainer) rewriter(ctx context.Context, o CompactOptions) *engine.Rewriter {
	options := engine.Options{
		Memory: max(0, m.Memory-o.Resources.ReservedMemory), Parallel: o.Resources.Parallel, TempDir: m.TempDir, Logger: m.Log,
		Recompress: o.Recompress, ServerSideCopy: splice.CopyMode(o.ServerSideCopy), Verify: o.Verify,
	}
	if o.Progress != nil {
		options.Progress = func(p engine.Progress) { o.Progress(Progress(p)) }
	}
	return engine.New(options).WithFaults(engine.FaultsIn(ctx))
}
