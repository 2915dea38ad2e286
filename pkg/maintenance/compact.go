package maintenance

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/report/progress"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
)

// CompactOptions configures [Maintainer.Compact]. A zero field leaves the choice to the table's policy.
type CompactOptions struct {
	// Branch is the branch to compact. The default is main.
	Branch string `key:"defaults.branch"`
	// Where selects only files that may match a SQL condition, such as "day >= '2025-01-01'".
	Where string `key:"defaults.compact.where"`
	// TargetFileSize is the desired output size in bytes. The default is write.target-file-size-bytes, or 512 MiB.
	TargetFileSize int64 `key:"defaults.compact.target_file_size"`
	// MinFileSize is the size in bytes below which a file is a candidate. The default is 75% of the target.
	MinFileSize int64 `key:"defaults.compact.min_file_size"`
	// MaxFileSize is the size in bytes above which a file is a candidate. The default is 180% of the target.
	MaxFileSize int64 `key:"defaults.compact.max_file_size"`
	// MinInputFiles is the number of candidates that justifies a group of any size. The default is 5.
	MinInputFiles int `key:"defaults.compact.min_input_files"`
	// DeleteRatioThreshold makes a file a candidate once this ratio of its rows is deleted. The default is 0.3.
	// Unless the value is above that, lower ratios apply to old files and to partitions that no longer receive deletes.
	DeleteRatioThreshold float64 `key:"defaults.compact.delete_ratio_threshold"`
	// MinPartitionIdle skips partitions that were written to within this duration. The default is disabled.
	MinPartitionIdle time.Duration `key:"defaults.compact.min_partition_idle"`
	// MaxFiles limits the data files that are read. The default is no limit.
	MaxFiles int `key:"defaults.compact.max_files_to_rewrite"`
	// MaxGroupBytes limits the input size of a file group. The default is 100 GiB.
	MaxGroupBytes int64 `key:"defaults.compact.max_file_group_size"`
	// RewriteAll makes every data file a candidate, so repeated calls never converge to a no-op. It is the only option
	// that moves files into a finer partition spec, such as hour(ts) after day(ts).
	RewriteAll bool
	// RewriteDeletes converts equality deletes to position deletes, or to deletion vectors in format v3. By default, a
	// large table waits for enough of them. True converts them at once, and false never does.
	RewriteDeletes *bool `key:"defaults.compact.rewrite_deletes"`

	// Strategy is "binpack", "sort", "zorder" or "hilbert". The default, "auto", follows the table's sort order.
	Strategy string `key:"defaults.compact.strategy"`
	// SortBy overrides the table's sort order, for example "day, id DESC NULLS LAST".
	SortBy string `key:"defaults.compact.sort_order"`
	// ClusterBy is a comma-separated list of columns to cluster by. It cannot be combined with SortBy.
	ClusterBy string `key:"defaults.compact.cluster_by"`

	// ClaimScope is "work", the default, to hold the claim during the rewrite and the commit. With "commit", writers
	// do not wait for the rewrite, and the groups that they change concurrently are rewritten again or skipped.
	ClaimScope string `key:"defaults.compact.claim_scope"`
	// Verify compares the values of all rows before each commit, in addition to their number. It also checks the
	// bounds, counts, page indexes and Bloom filters of the outputs.
	Verify bool

	// At most one of the remaining fields may be set. Each has the groups rewritten elsewhere, and holds the claim only for the commit.

	// Shard makes this process one of several that divide the groups among themselves.
	Shard *Shard
	// Spark rewrites on the executors of the Spark Connect server that spark.remote names in Config.YAML.
	Spark bool
	// Remote passes the tasks of a round, up to 2,000, to [Maintainer.Work], typically on other machines. It should return the
	// results that it has even if it fails. Its context ends a minute after the deadline, or before results become too old to commit.
	Remote func(context.Context, []Task) ([]TaskResult, error)
}

func (o CompactOptions) build() (runner.Operation, error) {
	if o.Shard != nil {
		if err := distributed.Shard(*o.Shard).Validate(); err != nil {
			return nil, err
		}
	}
	return compactOp(o), atMostOne("CompactOptions: Shard, Spark and Remote", o.Shard != nil, o.Spark, o.Remote != nil)
}

// CompactResult describes a compaction. In a dry run, the counts of files and bytes are those of the plan.
type CompactResult struct {
	Result

	FilesIn, FilesOut  int // data files
	BytesIn, BytesOut  int64
	RowsIn, RowsOut    int64 // they differ by the deletes that were applied
	DeleteFilesRemoved int
	FilesLeft          int      // data files that a limit has left for the next run
	Problems           []string // why files were skipped or groups failed
}

func newCompactResult(s result.Step) CompactResult {
	c := s.Rewritten
	if p := s.Plan; p != nil {
		c = p.Change()
		s.DeletesRemoved = p.DeleteFiles + p.EqualityFiles
	}
	out := CompactResult{
		Result:  newResult(s),
		FilesIn: c.FilesIn, FilesOut: c.FilesOut,
		BytesIn: c.BytesIn, BytesOut: c.BytesOut,
		RowsIn: c.RowsIn, RowsOut: c.RowsOut,
		DeleteFilesRemoved: s.DeletesRemoved,
		FilesLeft:          s.FilesLeft,
	}
	for _, skip := range slices.Concat(s.Skipped, s.Failed) {
		out.Problems = append(out.Problems, skip.Subject+": "+skip.Reason)
	}
	return out
}

// Compact merges a table's small data files, applies deletes and merges delete files. Each round makes one commit, after
// checking that the input rows minus the deleted rows equal the output rows. The replaced files remain until their
// snapshots expire.
//
// The error wraps ErrPartial if some files were skipped or failed, and ErrSkipped if all were skipped.
func (m *Maintainer) Compact(ctx context.Context, ident table.Identifier, o CompactOptions) (CompactResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newCompactResult(rep), err
}

type compactOp CompactOptions

func (op compactOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepCompact, FollowsBranch: true, Distributed: op.isDistributed()}
}

func (op compactOp) isDistributed() bool { return op.Shard != nil || op.Spark || op.Remote != nil }

func (op compactOp) Run(ctx context.Context, t runner.Target) (rep result.Step, err error) {
	if rep, err := checkColumnFlags(t, result.StepCompact); err != nil {
		return rep, err
	}

	o, endProgress := op.options(t)
	defer endProgress()
	ctx = t.Runner.Budget.ShareUploads(ctx)

	switch {
	case t.DryRun || !op.isDistributed():
		rep, err = compact.Run(ctx, o.Commit, o.Rewriter, t.Table, o.Compact)
	case op.Shard != nil:
		rep, err = distributed.RunShard(ctx, o, t.Table, distributed.Shard(*op.Shard))
	case op.Spark:
		rep, err = distributed.Remote(ctx, o, t.Table, sparkWorkers{t})
	default:
		rep, err = distributed.Remote(ctx, o, t.Table, callerWorkers(op.Remote))
	}
	return explained(t, rep, err)
}

// HasWork implements runner.WorkFinder.
func (op compactOp) HasWork(ctx context.Context, t runner.Target, now time.Time) (bool, error) {
	o, endProgress := op.options(t)
	defer endProgress()
	o.Compact.Plan.Now = now
	return compact.HasWork(ctx, o.Commit, t.Table, o.Compact)
}

// planOptions returns the options of the planner that a policy sets.
func planOptions(t runner.Target) planner.Options {
	p := t.Policy.Compact
	o := planner.Options{
		TargetFileSize:           int64(p.TargetFileSize),
		MinFileSize:              int64(p.MinFileSize),
		MaxFileSize:              int64(p.MaxFileSize),
		MinInputFiles:            p.MinInputFiles,
		DeleteFileThreshold:      p.DeleteFileThreshold,
		DeleteRatioThreshold:     p.DeleteRatioThreshold,
		ConvertDeletes:           p.RewriteDeletes,
		EagerDeletes:             ifFlag(t, "rewrite_deletes", p.RewriteDeletes),
		MaxOverlap:               p.MaxOverlap,
		Where:                    p.Where,
		MinPartitionIdle:         time.Duration(p.MinPartitionIdle),
		ActivePartitionThreshold: p.ActivePartitionThreshold,
		StreamMaxAge:             streamMaxAge(t.Policy),
		MaxFiles:                 p.MaxFilesToRewrite,
		MaxGroupBytes:            int64(p.MaxFileGroupSize),
		JobOrder:                 p.RewriteJobOrder,
		Strategy:                 p.Strategy,
		SortBy:                   p.SortOrder,
		ClusterBy:                p.ClusterBy,
		Memory:                   t.Memory,
		Reserved:                 runner.ReservedMemory(t.Runner.Budget.ParallelGroups),
	}

	flags := planner.Options{
		TargetFileSize: ifFlag(t, "target_file_size", o.TargetFileSize),
		MinFileSize:    ifFlag(t, "min_file_size", o.MinFileSize),
		MaxFileSize:    ifFlag(t, "max_file_size", o.MaxFileSize),
		MinInputFiles:  ifFlag(t, "min_input_files", o.MinInputFiles),
		SortBy:         ifFlag(t, "sort_order", o.SortBy),
		ClusterBy:      ifFlag(t, "cluster_by", o.ClusterBy),
	}
	o.RequireGain = !planner.RequestsLayout(flags, o)
	return o
}

// ifFlag returns value if a flag or a field of CompactOptions has set the given key of the compact section. If the value
// comes from the policy, which applies to every run, it returns the zero value.
func ifFlag[T any](t runner.Target, key string, value T) (zero T) {
	if flag, _ := t.Runner.Config.FlagOf("defaults.compact." + key); flag == "" {
		return zero
	}
	return value
}

// options returns the arguments of a compaction, whether it is distributed or not.
func (op compactOp) options(t runner.Target) (_ distributed.Options, endProgress func()) {
	r := t.Runner
	p := t.Policy.Compact
	o := compact.Options{
		Plan: planOptions(t),
		Sort: compact.SortLimits{
			MaxBytes:       int64(p.MaxFileGroupSize),
			SpillBytes:     r.Budget.SortableBytes(),
			IsWorker:       op.Shard != nil,
			MaxDuration:    r.Budget.MaxDuration,
			BytesPerSecond: r.Budget.BytesPerSecond / 2, // Every byte is read and then written.
		},
		Parallel:          r.Budget.ParallelGroups,
		TempDir:           r.Budget.TempDir,
		ClaimOnlyCommits:  p.ClaimScope == "commit",
		Distributed:       op.isDistributed(),
		RequestsPerSecond: r.Budget.RequestsPerSecond,
		DryRun:            t.DryRun,
		ManifestsOnly:     t.ManifestsOnly,
	}
	o.Plan.RewriteAll = op.RewriteAll
	if p.Where == "" {
		o.Cold = t.ColdManifests()
	}
	if r.Budget.HasDeadline() {
		o.TimeLeft = t.TimeLeft
	}

	// Small groups keep rounds short and cores busy. These are the smallest that make progress: twice the
	// target size, or MaxOverlap+1 times for overlapping files. Sorted groups grow to o.Sort.
	if plan := &o.Plan; r.Config.Claim.MaxHold > 0 {
		plan.MaxOverlapBytes = min(plan.MaxGroupBytes, int64(plan.MaxOverlap+1)*plan.TargetFileSize)
		plan.MaxGroupBytes = min(plan.MaxGroupBytes, 2*plan.TargetFileSize)
	}

	bars := &groupProgress{sink: r.Progress, table: t.Name, open: map[string]*progress.Task{}}
	rewriter := engine.New(engine.Options{
		Memory:         max(0, t.Memory-o.Plan.Reserved),
		Parallel:       r.Budget.ParallelGroups,
		TempDir:        r.Budget.TempDir,
		TempSpace:      r.Budget.TempSpace,
		Logger:         t.Log,
		Recompress:     p.Recompress,
		ServerSideCopy: splice.CopyMode(p.ServerSideCopy),
		Verify:         op.Verify,
		Progress:       bars.update,
	}).WithFaults(runner.Hooked(r, engine.Faults{}))

	return distributed.Options{
		Commit:   rewriteConfig(t),
		Rewriter: runner.Hooked[compact.Rewriter](r, rewriter),
		Compact:  runner.Hooked(r, o),
		Rewrite:  distributed.RewriteSettings{Recompress: p.Recompress, StoreCopy: p.ServerSideCopy},
	}, bars.done
}

func (compactOp) Recurrence(t runner.Target) runner.Recurrence {
	p, meta := t.Policy, t.Table.Metadata()
	return runner.Recurrence{
		Settings: []any{p.Branch, p.Compact, p.Expire.StreamMaxAge, meta.DefaultPartitionSpec(), meta.DefaultSortOrder()},
		HasAged: func(since time.Time) bool {
			return planner.HasAged(meta, time.Duration(p.Compact.MinPartitionIdle), since) || hasMoved(t, p.Compact.Where, since)
		},
	}
}

// cheapEntries is the number of manifest entries that cost a run less than its commit.
const cheapEntries = 1000

// FindCold implements runner.ColdFinder.
func (compactOp) FindCold(ctx context.Context, t runner.Target, rep result.Step) (cold *snapshot.Cold, err error) {
	defer parallel.Recover(&err) // It reads manifests after the step, outside the runner's recovery.

	// With a condition or a limit on the files, the compaction may have left work in any manifest.
	p, head := t.Policy.Compact, t.Table.CurrentSnapshot()
	mayHaveReachedLimit := p.MaxFilesToRewrite > 0 && rep.Groups > 0
	if head == nil || p.Where != "" || mayHaveReachedLimit {
		return nil, nil //nolint:nilnil // No manifest is cold.
	}

	o := planOptions(t).ColdOptions(t.Table, t.ColdManifests(), rep.ManifestsSkipped > 0)
	o.CheapEntries = cheapEntries
	o = runner.Hooked(t.Runner, o)
	if rep.Before.Files <= o.CheapEntries || !t.CanStoreHint(ctx) {
		return nil, nil //nolint:nilnil // No manifest is cold.
	}

	// Later runs do not check the cold manifests. A compaction with work has just done that.
	cold, hasGrown, err := snapshot.FindCold(ctx, t.Table, o)
	if err == nil && hasGrown && len(rep.Rounds) == 0 {
		err = commit.Begin(commitConfig(t), result.StepCompact, t.Table).CheckMetadata(ctx, t.Table, "", o.Known)
	}
	if err != nil {
		return nil, err
	}
	return cold, nil
}

// groupProgress shows a progress bar for each file group being rewritten.
type groupProgress struct {
	sink  *progress.Sink
	table string
	mu    sync.Mutex
	open  map[string]*progress.Task
}

func (g *groupProgress) update(p engine.Progress) {
	g.mu.Lock()
	defer g.mu.Unlock()
	task, ok := g.open[p.Group]
	if !ok {
		task = g.sink.Start(g.table+" "+p.Group, p.Bytes)
		g.open[p.Group] = task
	}
	task.Set(p.BytesDone)
	if p.RowsDone >= p.RowsTotal {
		task.Done()
	}
}

func (g *groupProgress) done() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, task := range g.open {
		task.Done()
	}
}
