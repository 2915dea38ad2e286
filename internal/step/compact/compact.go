// Package compact is the step that rewrites data files and merges or converts delete files. It plans with package
// planner, rewrites groups with package engine, and commits through package commit.
//
// A batch is the part of a table that is planned at once. Most tables are a single batch. A table with too many files
// for one plan in memory has several, and a pass goes through all of them. Each batch gets three kinds of rounds, in
// this order:
//
//   - Rewrite rounds replace data files (rewrite.go).
//   - Conversion rounds replace equality deletes with position deletes (convert.go).
//   - Delete rounds merge position delete files, and remove unused delete files (deletes.go).
//
// If a writer has deleted rows from a file that was already replaced, another round deletes the rows that survived
// (latedeletes.go and heal.go).
package compact

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
)

// Options configures a compaction.
type Options struct {
	Plan planner.Options
	Sort SortLimits
	// Parallel is the number of groups that the Rewriter rewrites concurrently. Rounds are sized to keep that many
	// busy.
	Parallel int
	// TempDir is the directory for the temporary index of a table that is too large to be planned at once.
	TempDir string
	// Cold lists manifests in which an earlier run left no work, so that the plan may skip them. If it is nil, no
	// manifest is skipped for that reason.
	Cold *snapshot.Cold

	// ClaimOnlyCommits makes a round rewrite its data files without the claim, and acquire the claim only to commit.
	// Without it, the round acquires the claim before it plans and rewrites.
	ClaimOnlyCommits bool
	// Distributed means that workers rewrite the groups as tasks, and this process plans and commits. Sorted groups are
	// then kept smaller, and rounds are sized for the workers. Without it, this process rewrites all groups.
	Distributed bool

	TimeLeft func() time.Duration // returns the time within which the next round should end; nil means no limit
	// RequestsPerSecond is the run's limit on requests to the object store, or 0 if there is none. It is not enforced
	// here, and only serves to estimate how long a round takes.
	RequestsPerSecond int

	// OnRound, if not nil, is called before a round rewrites its groups.
	OnRound func(Progress)

	// DryRun reports the plan, and neither writes nor commits anything.
	DryRun bool
	// ManifestsOnly makes a dry run faster: it reads no Parquet footers, and does not check the metadata for errors.
	// Its plan may then include files that a real run would skip. Without it, a dry run does both. With it, a lost delete
	// is an error, because only the data files show whether it can be healed.
	ManifestsOnly bool
}

// Progress counts the groups of a compaction and the bytes of their inputs. The totals grow with each batch.
type Progress struct {
	GroupsDone, Groups int
	BytesDone, Bytes   int64
}

// Rewriter merges groups of data files into larger files and verifies them. It does not
// commit. [engine.Rewriter] implements it.
type Rewriter interface {
	Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error)
	RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]engine.Result, error)
	Verify(ctx context.Context, tbl *table.Table, results []engine.Result) error
	Check(ctx context.Context, tbl *table.Table, plan *planner.Plan, results []engine.Result) (engine.CheckResult, error)
	Rebase(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan, checked engine.CheckResult, results []engine.Result) (engine.CheckResult, error)
	ConvertDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (*engine.Conversion, error)
	NewRowReader() *engine.RowReader
}

// Workers rewrite groups in other processes.
type Workers interface {
	// Slots returns how many groups the next round can rewrite concurrently.
	Slots(ctx context.Context) (int, error)
	// Rewrite has the workers rewrite groups, and returns an error or at least one result. Groups without a result
	// remain for a later round.
	Rewrite(ctx context.Context, tbl *table.Table, groups []planner.Group) ([]engine.Result, error)
}

// Run compacts one branch of a table, and returns the step's result. The branch is the one that tbl presents as
// current; see package branchview. tbl may have been loaded without the claim, because it only determines whether there
// is work. The rounds load the table again.
func Run(ctx context.Context, cfg commit.Config, rewriter Rewriter, tbl *table.Table, o Options) (result.Step, error) {
	c := New(commit.Begin(cfg, result.StepCompact, tbl), rewriter, o)
	return c.End(ctx, c.RunOn(ctx, tbl, nil))
}

// HasWork reports whether the current snapshot of tbl needs compaction. It does not check whether a compaction would be
// allowed to commit. It opens no data files.
func HasWork(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (bool, error) {
	o.ManifestsOnly = true
	o.limitSortedGroups(tbl)
	c := New(commit.Begin(cfg, result.StepCompact, tbl), nil, o)
	defer c.closeBatches()

	c.startPass(o.Plan)
	return c.planNextWork(ctx, tbl)
}

// Compaction is the state of the compact step on one table. It plans and executes the table one batch at a time, where
// a batch is as much of the table as can be planned in memory. Most callers use Run. The exported methods let package
// distributed have the groups rewritten by other processes, and package rewrite leave the commit to its caller.
type Compaction struct {
	Tally *Tally

	committer *commit.Committer
	rewriter  Rewriter
	opts      Options

	batches *tableplan.Batches
	// plan covers the part of the table that is being compacted, which is all of it unless the table is too large to be
	// planned at once.
	plan *planner.Plan
	// hasMerges reports whether position delete files are expected to need merging once the groups of plan are
	// rewritten.
	hasMerges bool
	sample    engine.Sample // the files that a dry run has opened

	// checkedSequence is the sequence number up to which commits were searched for lost deletes: position deletes that
	// a writer committed after their data file had been replaced.
	checkedSequence int64
	healings        int // how often heal was called

	rewrites    *rewriteRounds
	conversions *conversionRounds
}

// New returns a Compaction that has not planned yet. The caller must call End.
func New(committer *commit.Committer, rewriter Rewriter, o Options) *Compaction {
	c := &Compaction{committer: committer, rewriter: rewriter, opts: o}
	c.Tally = &Tally{committer: committer, rep: &committer.Result, left: map[string]result.WorkLeft{}}
	c.rewrites = &rewriteRounds{compaction: c, pacer: newPacer(o, committer.Config().MaxHold)}
	c.conversions = &conversionRounds{compaction: c, previewed: map[string]bool{}}
	return c
}

// End finishes the step and returns its result. It records the work that is left for the next run, and removes the
// planner's temporary file. err is the error that ended the step, or nil.
func (c *Compaction) End(ctx context.Context, err error) (result.Step, error) {
	if stoppedEarly := c.committer.Result.Limits.Groups > 0; stoppedEarly {
		c.Tally.leaveBatches(c.plan, c.batches.FilesLeft())
	}
	c.Tally.finish()
	c.closeBatches()
	return c.committer.End(ctx, err)
}

// RunOn plans and executes the compaction of tbl, or only reports the plan in a dry run. It heals lost deletes first.
// workers rewrite the groups. If workers is nil, this process does. The caller passes the error to End.
func (c *Compaction) RunOn(ctx context.Context, tbl *table.Table, workers Workers) error {
	c.rewrites.workers = workers
	due, err := c.Plan(ctx, tbl)
	for c.canHeal(err) {
		due, err = c.healAndPlan(ctx)
	}
	switch {
	case errors.Is(err, check.ErrHealable) && c.opts.DryRun && !c.opts.ManifestsOnly:
		return c.previewHealing(ctx, tbl)
	case !due || err != nil:
		return err
	case c.opts.DryRun:
		return c.preview(ctx, tbl)
	}

	// A delete can also be lost after the plan is made. It stops only the round that would remove its file.
	err = c.execute(ctx)
	for c.canHeal(err) {
		if err := c.heal(ctx); err != nil {
			return err
		}

		// The failed attempt has recorded its groups as left over, which would keep execute from planning more batches.
		c.committer.Result.Limits = result.Limits{}
		err = c.execute(ctx)
	}
	return err
}

// CurrentPlan returns the plan of the batch that Plan has stopped at, or nil if it has planned none.
func (c *Compaction) CurrentPlan() *planner.Plan { return c.plan }

// PlanOptions returns the planner options with which another process can reproduce the plan. After Plan, they include
// the size limit of sorted groups, so the other process gets the same groups whatever its own disk space is.
func (c *Compaction) PlanOptions() planner.Options { return c.opts.Plan }

// Plan reports whether tbl needs compaction, and checks that compacting it is safe. It only reads.
//
// A table is planned in batches: parts whose manifest entries fit in memory. Most tables are a single batch. Plan stops
// at the first batch that has work, which becomes the current batch.
//
// If due is true and err is nil, the caller goes on to execute the work, or to list it with ForEachBatch. Otherwise the
// caller only calls End. If there is no work, Plan has already recorded the reason in the step's result. The error
// wraps outcome.ErrSkipped if the only work is on files that must be skipped, and outcome.ErrBroken if the table has a
// lost delete.
func (c *Compaction) Plan(ctx context.Context, tbl *table.Table) (due bool, err error) {
	// Flink's equality delete converter stops for good if data files are removed from the branch that it reads.
	if err := streams.CheckNotStaging(tbl, c.opts.Plan.StreamMaxAge); err != nil {
		return false, err
	}
	c.opts.limitSortedGroups(tbl)

	// Look for work. Lost deletes are reported even without work, because they mean that deleted rows are visible.
	c.startPass(c.opts.Plan)
	c.batches.Cold = c.opts.Cold
	found, err := c.planNextWork(ctx, tbl)
	if err == nil {
		err = c.rejectLostDeletes(ctx, tbl)
	}

	committer := c.committer
	switch {
	case err != nil:
		return false, err
	case found:
		if note := writer.OtherOptimizer(tbl.Metadata(), history.LastCompaction(tbl.Metadata()), committer.Started()); note != "" {
			committer.Result.Notes = append(committer.Result.Notes, note)
		}

		// Check the table before any file is written. A rewrite could turn an error in the metadata into wrong rows. An
		// earlier run has checked the manifests that the plan skipped.
		if err := committer.CheckWritable(ctx, tbl); err != nil {
			return true, err
		}
		if c.opts.ManifestsOnly { // This kind of dry run only predicts the work.
			return true, nil
		}
		var unread *snapshot.Cold
		if committer.Result.ManifestsSkipped > 0 {
			unread = c.opts.Cold
		}
		return true, committer.CheckMetadata(ctx, tbl, c.opts.Plan.Where, unread)
	case c.Tally.Commits() > 0: // Lost deletes were healed.
		return false, c.Conclude()
	case len(committer.Result.Skipped) > 0:
		return false, committer.ConcludeWithError(result.AllFilesSkipped, outcome.WithLimitation(committer.Result.SkipLimitation(), outcome.ErrSkipped))
	default:
		committer.Result.Detail = c.plan.Reason
		committer.Result.Advice = c.plan.Advice
		return false, committer.Conclude(outcome.NothingToDo, result.NothingToCompact)
	}
}

// ForEachBatch calls visit with the plan of each batch (a part of the table that is planned at once) that has work. It
// starts with the batch that Plan found, so Plan must have reported work. It stops at the first error.
func (c *Compaction) ForEachBatch(ctx context.Context, tbl *table.Table, visit func(*planner.Plan) error) error {
	for {
		if err := visit(c.plan); err != nil {
			return err
		}
		if found, err := c.planNextWork(ctx, tbl); !found || err != nil {
			return err
		}
	}
}

// preview completes a dry run: it plans the rest of the table, and records in the step's result what a real run would
// do.
func (c *Compaction) preview(ctx context.Context, tbl *table.Table) error {
	rep := &result.Plan{SnapshotID: c.plan.SnapshotID}
	err := c.ForEachBatch(ctx, tbl, func(plan *planner.Plan) error {
		rep.DeleteFiles += planner.NewMerges(tbl, plan, plan.Groups).Files() + len(plan.Unused)
		rep.EstimatedRounds += estimateRounds(plan.Groups, c.rewrites.pacer)
		addGroups(rep, tbl, plan)
		return c.conversions.preview(ctx, tbl, rep)
	})
	if err != nil {
		return err
	}

	rep.Malformed = len(c.plan.Malformed)
	rep.FilesOpened, rep.IsSampled = c.sample.Opened()
	c.committer.Result.Plan = rep
	c.committer.PreviewFollowers(tbl)
	return c.committer.Conclude(outcome.Planned, result.CompactionPlanned)
}

// startPass resets c so that planNextWork plans the table from the beginning, with the options o. It clears the skipped
// and held-back files in the step's result, because the new plans will report them again.
func (c *Compaction) startPass(o planner.Options) {
	c.closeBatches()
	c.batches = c.newBatches(o)
	c.committer.Result.Skipped = nil
	c.committer.Result.HeldBack = planner.HeldBack{}
	c.committer.Result.ActiveFiles = 0
}

// newBatches returns the plans of the table with the options o. They skip the files of other tables.
func (c *Compaction) newBatches(o planner.Options) *tableplan.Batches {
	batches := tableplan.NewBatches(o, c.opts.TempDir)
	batches.IsEstimate = c.opts.ManifestsOnly
	batches.FindForeign = c.committer.Ownership.FindForeignFiles
	return batches
}

func (c *Compaction) closeBatches() {
	if c.batches == nil {
		return
	}
	if err := c.batches.Close(); err != nil {
		c.committer.Log.Warn().Err(err).Msg("cannot remove a temporary file")
	}
	c.batches = nil
}

// planNextWork plans the remaining parts (batches) of tbl until one has work, and reports whether it found one. Most
// tables are a single batch. The last plan that it made becomes c.plan. It may have to index all manifests of a large
// table, so the claim must not be held.
func (c *Compaction) planNextWork(ctx context.Context, tbl *table.Table) (found bool, err error) {
	for !found && c.batches.More() {
		next, err := c.batches.Next(ctx, tbl)
		if err == nil && c.opts.DryRun && !c.opts.ManifestsOnly {
			c.sample.Describe = suggestingCheck(c.committer.Command("check"))
			err = c.sample.Inspect(ctx, tbl, next)
		}
		if err != nil {
			return false, fmt.Errorf("plan %s: %w", c.committer.Name(), err)
		}

		c.Tally.startBatch()
		found = c.adopt(tbl, next)
	}
	return found, nil
}

// adopt makes plan the current plan, and records its groups, skipped files and notes in the step's result. It reports
// whether the plan has any work: on data files, on delete files or on malformed manifests.
func (c *Compaction) adopt(tbl *table.Table, plan *planner.Plan) (hasWork bool) {
	c.plan = plan
	merges := planner.NewMerges(tbl, plan, plan.Groups)
	conversion := c.conversions.planned(tbl)
	c.hasMerges = merges.Files() > 0
	c.Tally.setPlan(tbl, plan, slices.Concat(merges.TooLarge, conversion.Skipped), c.opts.sortNotes(plan))
	c.committer.Result.EqualityPerQuery = max(c.committer.Result.EqualityPerQuery, int(conversion.Waiting.Files))
	c.committer.Result.KeysPerQuery = max(c.committer.Result.KeysPerQuery, conversion.Waiting.Keys)
	return len(plan.Groups)+merges.Files()+len(plan.Unused)+len(conversion.Deletes)+len(plan.Malformed) > 0
}
