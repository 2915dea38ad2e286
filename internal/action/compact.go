package action

import (
	"context"
	"slices"
	"sync"
	"time"

	"compactor/internal/config"
	"compactor/internal/engine"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/progress"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
	"compactor/pkg/claim"
)

// CompactRequest holds the options of a compaction that no policy sets. maintenance.CompactOptions describes the fields.
type CompactRequest struct {
	RewriteAll bool
	Verify     bool

	Shard  *distributed.Shard
	Spark  bool
	Remote func(context.Context, []distributed.Task) ([]distributed.TaskResult, error)
}

func (req CompactRequest) isDistributed() bool {
	return req.Shard != nil || req.Spark || req.Remote != nil
}

// isRoutine reports whether a table's hint applies. The processes of a distributed compaction could read different hints.
func (req CompactRequest) isRoutine() bool { return !req.RewriteAll && !req.isDistributed() }

// Compact returns the step that rewrites data files and delete files.
func Compact(request CompactRequest) runner.Step {
	st := runner.Step{
		Name:          result.StepCompact,
		Enabled:       func(p *config.Policy) *bool { return &p.Compact.Enabled },
		FollowsBranch: true,
		Distributed:   request.isDistributed(),
		Run:           request.run,
	}
	if request.isRoutine() {
		st.Recurrence = compactRecurrence
		st.FindCold = findCold
	}
	return st
}

func (req CompactRequest) run(ctx context.Context, t runner.Target) (rep result.Step, err error) {
	if rep, err := checkColumnFlags(t, result.StepCompact); err != nil {
		return rep, err
	}

	o, endProgress := req.options(t)
	defer endProgress()

	switch {
	case t.DryRun || !req.isDistributed():
		rep, err = compact.Run(ctx, o.Commit, o.Rewriter, t.Table, o.Compact)
	case req.Shard != nil:
		rep, err = distributed.RunShard(ctx, o, t.Table, *req.Shard)
	case req.Spark:
		rep, err = distributed.Remote(ctx, o, t.Table, sparkWorkers{t})
	default:
		rep, err = distributed.Remote(ctx, o, t.Table, callerWorkers(req.Remote))
	}
	return explained(t, rep, err)
}

// planOptions returns the options of the planner that a policy sets.
func planOptions(t runner.Target) planner.Options {
	p := t.Policy.Compact
	requestsLayout := p.MinFileSize > 0 || p.MaxFileSize > 0 || hasFlag(t, "target_file_size", "min_input_files", "sort_order", "cluster_by")
	return planner.Options{
		RequireGain:              !requestsLayout,
		TargetFileSize:           int64(p.TargetFileSize),
		MinFileSize:              int64(p.MinFileSize),
		MaxFileSize:              int64(p.MaxFileSize),
		MinInputFiles:            p.MinInputFiles,
		DeleteFileThreshold:      p.DeleteFileThreshold,
		DeleteRatioThreshold:     p.DeleteRatioThreshold,
		ConvertDeletes:           p.RewriteDeletes,
		EagerDeletes:             p.RewriteDeletes && hasFlag(t, "rewrite_deletes"),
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
}

// hasFlag reports whether the command sets one of the given keys of compact, which a policy does for every run.
func hasFlag(t runner.Target, keys ...string) bool {
	return slices.ContainsFunc(keys, func(key string) bool {
		flag, _ := t.Runner.Config.FlagOf("defaults.compact." + key)
		return flag != ""
	})
}

// options returns the arguments of a compaction, whether it is distributed or not.
func (req CompactRequest) options(t runner.Target) (_ distributed.Options, endProgress func()) {
	r := t.Runner
	p := t.Policy.Compact
	o := compact.Options{
		Plan: planOptions(t),
		Sort: compact.SortLimits{
			MaxBytes:       int64(p.MaxFileGroupSize),
			SpillBytes:     r.Budget.SortableBytes(),
			IsWorker:       req.Shard != nil,
			MaxDuration:    r.Budget.MaxDuration,
			BytesPerSecond: r.Budget.BytesPerSecond / 2, // Every byte is read and then written.
		},
		Parallel:          r.Budget.ParallelGroups,
		TempDir:           r.Budget.TempDir,
		ClaimOnlyCommits:  p.ClaimScope == "commit",
		LockingDisabled:   claim.Mode(r.Config.Claim.Mode) == claim.ModeNone,
		Distributed:       req.isDistributed(),
		RequestsPerSecond: r.Budget.RequestsPerSecond,
		DryRun:            t.DryRun,
		ManifestsOnly:     t.ManifestsOnly,
	}
	o.Plan.RewriteAll = req.RewriteAll
	if req.isRoutine() && p.Where == "" {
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
		Verify:         req.Verify,
		Progress:       bars.update,
	}).WithFaults(runner.Hooked(r, engine.Faults{}))

	return distributed.Options{
		Commit:   rewriteConfig(t),
		Rewriter: runner.Hooked[compact.Rewriter](r, rewriter),
		Compact:  runner.Hooked(r, o),
		Rewrite:  distributed.RewriteSettings{Recompress: p.Recompress, StoreCopy: p.ServerSideCopy},
	}, bars.done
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
