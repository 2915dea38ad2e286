package rewrite

import (
	"compactor/internal/engine"
	"compactor/internal/planner"
)

// Options selects the files to rewrite and limits the resources. A zero field uses its default.
type Options struct {
	// TargetFileSize is the desired output size in bytes. The default is the table's
	// write.target-file-size-bytes, or 512 MiB. Files below 75% or above 180% of it are candidates, and so are
	// files with many deletes. Without this option, MinInputFiles or an order, files are resized only if scans gain
	// about a tenth.
	TargetFileSize int64
	// MinInputFiles is the number of candidates in a partition that justifies a rewrite of any size. The
	// default is 5.
	MinInputFiles int
	// RewriteAll makes every data file a candidate. It is the only option that moves files into a finer partition spec.
	RewriteAll bool
	// Where restricts the plan to files that may match a SQL condition, such as "day >= '2025-01-01'". All
	// rows of those files are kept.
	Where string

	// SortBy overrides the table's sort order, for example "day, id DESC NULLS LAST".
	SortBy string
	// ClusterBy is a comma-separated list of columns to cluster by along a Hilbert curve. It cannot be
	// combined with SortBy.
	ClusterBy string

	// Verify makes Check compare the values of all rows, in addition to their number.
	Verify bool
	// Parallel is the number of groups that are rewritten concurrently. The default is 1.
	Parallel int
	// Memory is the limit in bytes for all concurrent groups together. A group that needs more is skipped.
	// The default is no limit. Also set the Go runtime's memory limit, or garbage can grow the heap beyond it.
	Memory int64
	// TempDir is the directory for temporary files. The default is os.TempDir().
	TempDir string
}

func (o Options) forPlanner() planner.Options {
	out := planner.Options{
		TargetFileSize: o.TargetFileSize, MinInputFiles: o.MinInputFiles, RewriteAll: o.RewriteAll, Where: o.Where,
		SortBy: o.SortBy, ClusterBy: o.ClusterBy, Memory: o.Memory,
	}
	out.RequireGain = !planner.RequestsLayout(out, planner.Options{})
	return out
}

func (o Options) forEngine() engine.Options {
	return engine.Options{Verify: o.Verify, Parallel: o.Parallel, Memory: o.Memory, TempDir: o.TempDir}
}
