package maintenance

import (
	"context"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
)

// CompactOptions configures [Maintainer.Compact]. A zero field leaves the choice to the table's policy.
type CompactOptions struct {
	// Branch is the branch to compact. The default is main.
	Branch string `key:"defaults.branch"`
	// Where restricts compaction to the files that may contain rows that match a SQL condition, such as "day >=
	// '2025-01-01'". It selects files and drops no rows: the rows of those files that do not match are rewritten too.
	// By default, all files are considered.
	Where string `key:"defaults.compact.where"`
	// TargetFileSize is the desired output size in bytes. The default is write.target-file-size-bytes, or 512 MiB.
	TargetFileSize int64 `key:"defaults.compact.target_file_size"`
	// MinFileSize is the size in bytes below which a data file is a candidate for merging. The default is 75% of the
	// target file size.
	MinFileSize int64 `key:"defaults.compact.min_file_size"`
	// MaxFileSize is the size in bytes above which a data file is a candidate for splitting. The default is 180% of the
	// target file size.
	MaxFileSize int64 `key:"defaults.compact.max_file_size"`
	// MinInputFiles is how many candidate files, such as small files, make a file group worth rewriting even if they
	// have few bytes in total. The default is 5.
	MinInputFiles int `key:"defaults.compact.min_input_files"`
	// DeleteRatioThreshold makes a data file a candidate for rewriting once this fraction of its rows is deleted. The
	// default is 0.3. Old files, and partitions that no longer receive deletes, are rewritten at lower fractions. A
	// value above 0.3 turns those lower thresholds off.
	DeleteRatioThreshold float64 `key:"defaults.compact.delete_ratio_threshold"`
	// MinPartitionIdle skips partitions that were written to within this duration. The default is disabled.
	MinPartitionIdle time.Duration `key:"defaults.compact.min_partition_idle"`
	// MaxFiles limits the number of data files that the compaction reads as input. The remaining files are deferred to
	// the next call, and counted in [CompactResult.FilesLeft]. The default is no limit.
	MaxFiles int `key:"defaults.compact.max_files_to_rewrite"`
	// MaxGroupBytes limits the input size of a file group. The default is 100 GiB. Unless Config.MaxHold is [Zero],
	// groups are usually much smaller, to keep rounds short.
	MaxGroupBytes int64 `key:"defaults.compact.max_file_group_size"`
	// RewriteAll makes every data file a candidate, whatever its size, so each call rewrites the files again. Without
	// it, only files that need it are rewritten, for example because they are small or have many deletes. RewriteAll is
	// the only option that moves files into a finer partition spec, such as hour(ts) after day(ts).
	RewriteAll bool
	// RewriteDeletes controls the conversion of equality deletes to position deletes, or to deletion vectors in format
	// v3. True converts them at once, and false never does. Nil follows the policy: by default they are converted, but
	// a large table waits until it has enough of them, and a table that Apache Beam writes to keeps them.
	RewriteDeletes *bool `key:"defaults.compact.rewrite_deletes"`

	// Strategy decides how the rows of the new files are ordered:
	//
	//   - "binpack" merges files without sorting their rows.
	//   - "sort" sorts by SortBy, or else by the table's sort order.
	//   - "zorder" and "hilbert" cluster the rows by the columns of ClusterBy, along the curve of that name.
	//   - "auto", the default, applies SortBy or ClusterBy if one is set. Otherwise it follows the table's sort order,
	//     or else the order that the data already has.
	Strategy string `key:"defaults.compact.strategy"`
	// SortBy is the order in which to sort the rows of the new files, for example "day, id DESC NULLS LAST". By
	// default, the table's sort order applies.
	SortBy string `key:"defaults.compact.sort_order"`
	// ClusterBy is a comma-separated list of columns by which to cluster the rows instead of sorting them, so that a
	// filter on any of these columns reads less data. The rows follow a Hilbert curve, unless Strategy is "zorder". By
	// default, rows are not clustered. ClusterBy cannot be combined with SortBy.
	ClusterBy string `key:"defaults.compact.cluster_by"`

	// ClaimScope decides when the claim is held. With "work", the default, it is held during the rewrite and the
	// commit, unless the round yields (see Config.MaxHold). With "commit", it is held only for the commit, so other
	// writers do not wait for the rewrite. A file group that they change concurrently may then have to be rewritten
	// again, or be skipped.
	ClaimScope string `key:"defaults.compact.claim_scope"`
	// Verify extends the checks before each commit, which always compare the values of the new files with those of the
	// input files. It also reads the sources of server-side copies and the files that workers have verified,
	// and checks every file of a conversion of equality deletes instead of a sample.
	Verify bool

	// The remaining fields distribute the file groups to other processes. The claim is then held only for the commit.
	// At most one of these fields may be set.

	// Shard, if not nil, makes this process one of several that compact the table together, and divide its file groups
	// among themselves.
	Shard *Shard
	// Spark rewrites the file groups on the executors of a Spark cluster. The key spark.remote in Config.YAML names the
	// cluster's Spark Connect server.
	Spark bool
	// Remote, if not nil, distributes the rewrite with the caller's own scheduler. Compact calls it once per round,
	// with up to 2,000 tasks. The function must have [Maintainer.Work] run the tasks, typically on other machines, and
	// return their results. If it fails, it should still return the results that it has.
	//
	// The function's context ends a minute after the step's part of Config.MaxDuration has run out. It ends in any case
	// before the results become too old to commit.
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

	// FilesIn is the number of data files that were replaced, and FilesOut the number of new files that replace them.
	FilesIn, FilesOut int
	// BytesIn and BytesOut are the total sizes of the replaced data files and of the new data files.
	BytesIn, BytesOut int64
	// RowsIn and RowsOut are the numbers of rows in the replaced data files and in the new data files. The difference
	// is the number of deleted rows that the compaction dropped.
	RowsIn, RowsOut    int64
	DeleteFilesRemoved int
	FilesLeft          int      // data files that a limit has deferred to the next run
	Problems           []string // why files were skipped or groups failed
}

// newCompactResult converts the result of a compaction or a publish to the public type. For a dry run, it takes the
// counts from the plan.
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

// Compact merges a table's small data files, applies deletes and merges delete files. Each round makes at most one
// commit. Before it does, a second reader compares every value of the new files with the old files, minus the deleted
// rows, and checks the statistics and indexes of the new files. The replaced files remain until their snapshots expire.
//
// The error wraps ErrPartial if some files were skipped or failed, and ErrSkipped if all were skipped.
func (m *Maintainer) Compact(ctx context.Context, ident table.Identifier, o CompactOptions) (CompactResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newCompactResult(rep), err
}

// compactOp is the runner.Operation of the compact step. It reads only the options that no policy can set, such as
// RewriteAll and Shard. The options with a key tag reach it through the table's policy.
type compactOp CompactOptions

func (op compactOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepCompact, FollowsBranch: true, Distributed: op.isDistributed(), Access: runner.RewritesData}
}

// isDistributed reports whether other processes rewrite file groups for this compaction.
func (op compactOp) isDistributed() bool { return op.Shard != nil || op.Spark || op.Remote != nil }

// Run compacts one table according to its policy, either in this process or with the workers that op selects. A dry run
// always plans in this process.
func (op compactOp) Run(ctx context.Context, t runner.Target) (rep result.Step, err error) {
	// An unknown column in a flag is a usage error. Check that first, because the planner would only skip the table.
	if rep, err := checkColumnFlags(t, result.StepCompact); err != nil {
		return rep, err
	}

	o, endProgress := op.options(t)
	defer endProgress()
	ctx = t.Runner.Budget.ShareUploads(ctx)

	// With apply_deletes_every, a periodic sweep rewrites every data file that has deletes.
	var sweep *deleteSweep
	if t.IsScheduled() && t.Policy.Compact.ApplyDeletesEvery > 0 {
		if sweep, err = loadSweep(ctx, t); err != nil {
			return rep, err
		}
		sweep.begin(ctx, &o.Compact)
	}

	// Every case plans and commits through package compact. The cases differ in who rewrites the file groups.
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
	if sweep != nil {
		sweep.end(ctx, &rep, err)
	}

	rep.Target = result.Target{Bytes: o.Compact.Plan.TargetFileSize, Setting: t.OriginOf("compact.target_file_size").Setting()}
	if rep.ActiveFiles > 0 && hidesIdlePartitions(t) {
		rep.NeglectedFiles = rep.ActiveFiles
		rep.Notes = append(rep.Notes, report.NeverIdle(rep.ActiveFiles, t.Policy.Compact.MinPartitionIdle.String(), maxSnapshotAge(t).String()))
	}
	if slices.ContainsFunc(rep.Skipped, func(s planner.Skip) bool { return s.Limitation == outcome.LimitationFileFormat }) {
		files, countErr := compact.CountUnsupportedFiles(ctx, t.Table, t.NeglectedFileSize(), t.Policy.Compact.MinInputFiles)
		rep.NeglectedFiles += files
		if countErr != nil {
			t.Log.Warn().Err(countErr).Str("table", t.Name).Msg("cannot count the small files of an unsupported format")
		}
	}
	return explained(t, rep, err)
}

// hidesIdlePartitions reports whether the table's snapshots expire before min_partition_idle has passed. A write counts
// as no older than the oldest snapshot, so no partition becomes idle while the table is written to.
func hidesIdlePartitions(t runner.Target) bool {
	idle := time.Duration(t.Policy.Compact.MinPartitionIdle)
	if idle <= time.Duration(maxSnapshotAge(t)) {
		return false
	}

	// The policy alone does not tell. Another job may expire the snapshots, and retain_last or a stream may keep them.
	var oldest *table.Snapshot
	for s := range history.Ancestry(t.Table.Metadata(), t.Table.CurrentSnapshot()) {
		oldest = s
	}
	if oldest == nil || time.Since(time.UnixMilli(oldest.TimestampMs)) >= idle {
		return false
	}
	return t.Policy.Expire.Enabled || oldest.ParentSnapshotID != nil
}

// HasWork reports whether the current snapshot of t.Table needs compaction, as of the time now. It reads only
// manifests. The runner uses it to find out whether postponed work is due, and for how long it has been. It implements
// runner.WorkFinder.
func (op compactOp) HasWork(ctx context.Context, t runner.Target, now time.Time) (bool, error) {
	o, endProgress := op.options(t)
	defer endProgress()
	o.Compact.Plan.Now = now
	return compact.HasWork(ctx, o.Commit, t.Table, o.Compact)
}

// options returns everything that is needed to compact the table t, in this process or in several: the commit settings,
// the rewriter, and the options for planning. They come from op, the table's policy and the run's budget. The caller
// must call endProgress when the work has ended, to remove the progress bars.
func (op compactOp) options(t runner.Target) (_ distributed.Options, endProgress func()) {
	r := t.Runner
	p := t.Policy.Compact
	o := compact.Options{
		Plan: t.PlanOptions(),
		Sort: compact.SortLimits{
			MaxBytes:       int64(p.MaxFileGroupSize),
			SpillBytes:     r.Budget.SortableBytes(),
			IsWorker:       op.Shard != nil,
			MaxDuration:    r.Budget.MaxDuration,
			BytesPerSecond: r.Budget.BytesPerSecond / 3, // Every byte is read, written and read back.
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

	// If rounds should be short (MaxHold is set), limit the file groups to the smallest size that makes progress. Small
	// groups also keep more cores busy. The limit is twice the target file size, or MaxOverlap+1 times the target for
	// overlapping files. With a target of 512 MiB and a MaxOverlap of 4, that is 1 GiB and 2.5 GiB. Groups that are
	// sorted may still grow to the limits in o.Sort.
	if plan := &o.Plan; r.Config.Claim.MaxHold > 0 {
		plan.MaxOverlapBytes = min(plan.MaxGroupBytes, int64(plan.MaxOverlap+1)*plan.TargetFileSize)
		plan.MaxGroupBytes = min(plan.MaxGroupBytes, 2*plan.TargetFileSize)
	}

	bars := &groupProgress{sink: r.Progress, step: t.Task, table: t.Name}
	o.OnRound = bars.startRound
	rewriter := engine.New(engine.Options{
		Memory:         max(0, t.Memory-o.Plan.Reserved),
		Reserved:       o.Plan.Reserved,
		Parallel:       r.Budget.ParallelGroups,
		TempDir:        r.Budget.TempDir,
		TempSpace:      r.Budget.TempSpace,
		Logger:         t.Log,
		Recompress:     p.Recompress,
		ServerSideCopy: splice.CopyMode(p.ServerSideCopy),
		Verify:         op.Verify,
		Progress:       bars.update,
	}).WithFaults(runner.Hooked(r, engine.Faults{})) // Only tests set a hook.

	return distributed.Options{
		Commit:   rewriteConfig(t),
		Rewriter: runner.Hooked[compact.Rewriter](r, rewriter),
		Compact:  runner.Hooked(r, o),
		Rewrite:  distributed.RewriteSettings{Recompress: p.Recompress, StoreCopy: p.ServerSideCopy},
	}, bars.done
}

// Recurrence tells a scheduled run when it must plan the compaction of an unchanged table again, instead of letting the
// hint skip it. That is after a change of a relevant setting, the partition spec or the sort order, or once time alone
// may have created work, as when a partition becomes quiet.
func (compactOp) Recurrence(t runner.Target) runner.Recurrence {
	p, meta := t.Policy, t.Table.Metadata()
	settings := []any{p.Branch, p.Compact, t.PlanOptions().SpareBeam, p.Expire.StreamMaxAge, meta.DefaultPartitionSpec(), meta.DefaultSortOrder()}
	if p.Compact.MinPartitionIdle > 0 { // See hidesIdlePartitions.
		settings = append(settings, p.Expire.Enabled, maxSnapshotAge(t))
	}
	return runner.Recurrence{
		Settings: settings,
		HasAged: func(since time.Time) bool {
			return planner.HasAged(meta, time.Duration(p.Compact.MinPartitionIdle), since) || hasMoved(t, p.Compact.Where, since)
		},
	}
}

// cheapEntries is a number of manifest entries that is too small to be worth skipping, because reading them costs less
// than a run's commit. For a table with at most this many files, FindCold lists no manifests for later runs to skip.
const cheapEntries = 1000

// FindCold returns the table's cold manifests, after a scheduled compaction has finished with the result rep. A
// manifest is cold if the compaction has left no work in it, and its files are unlikely to be merged soon. The runner
// stores the list in the hint, so that later runs need not read those manifests.
//
// The list is nil if no manifest can be skipped safely, if the table is too small to gain, or if the hint cannot be
// stored. FindCold implements runner.ColdFinder.
func (compactOp) FindCold(ctx context.Context, t runner.Target, rep result.Step) (cold *snapshot.Cold, err error) {
	defer parallel.Recover(&err) // It reads manifests after the step, outside the runner's recovery.

	// With a condition or a limit on the files, the compaction may have left work in any manifest.
	p, head := t.Policy.Compact, t.Table.CurrentSnapshot()
	mayHaveReachedLimit := p.MaxFilesToRewrite > 0 && rep.Groups > 0
	if head == nil || p.Where != "" || mayHaveReachedLimit {
		return nil, nil //nolint:nilnil // No manifest is cold.
	}

	o := t.PlanOptions().ColdOptions(t.Table, t.ColdManifests(), rep.ManifestsSkipped > 0)
	o.CheapEntries = cheapEntries
	o = runner.Hooked(t.Runner, o)
	if rep.Before.Files <= o.CheapEntries || !t.CanStoreHint(ctx) {
		return nil, nil //nolint:nilnil // No manifest is cold.
	}

	// Later runs do not check cold manifests for metadata errors, so check them before they are added to the list. A
	// compaction that ran a round has just done that.
	cold, hasGrown, err := snapshot.FindCold(ctx, t.Table, o)
	if err == nil && hasGrown && len(rep.Rounds) == 0 {
		err = commit.Begin(commitConfig(t), result.StepCompact, t.Table).CheckMetadata(ctx, t.Table, "", o.Known)
	}
	if err != nil {
		return nil, err
	}
	return cold, nil
}
