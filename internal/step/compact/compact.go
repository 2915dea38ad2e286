// Package compact is the step that rewrites data files and merges or converts delete files. It plans a
// table in batches with package planner, rewrites groups with package engine, and commits through package
// commit. For each batch, it runs rewrite rounds, then conversion rounds, then delete rounds.
package compact

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
)

// Options configures a compaction.
type Options struct {
	Plan     planner.Options
	Sort     SortLimits
	Parallel int // number of groups that the Rewriter rewrites concurrently
	TempDir  string
	Cold     *snapshot.Cold // manifests that the plan may skip; may be nil

	ClaimOnlyCommits bool // rewrite files without the claim
	Distributed      bool // other processes rewrite the groups

	TimeLeft          func() time.Duration // in which the next round should end; may be nil
	RequestsPerSecond int

	DryRun        bool
	ManifestsOnly bool // a dry run reads no footers, so its plan may include files that a real run would skip
}

// Rewriter merges groups of data files into larger files and checks their row counts. It does not
// commit. [engine.Rewriter] implements it.
type Rewriter interface {
	Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error)
	RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]engine.Result, error)
	Check(ctx context.Context, tbl *table.Table, plan *planner.Plan, results []engine.Result) (engine.CheckResult, error)
	Rebase(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan, checked engine.CheckResult, results []engine.Result) (engine.CheckResult, error)
	ConvertDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (*engine.Conversion, error)
}

// Workers rewrite groups in other processes.
type Workers interface {
	// Slots returns how many groups the next round can rewrite concurrently.
	Slots(ctx context.Context) (int, error)
	// Rewrite returns an error or at least one result. Groups without a result remain for a later round.
	Rewrite(ctx context.Context, tbl *table.Table, groups []planner.Group) ([]engine.Result, error)
}

// Run compacts the branch that tbl presents. tbl may have been loaded without the claim: it only
// determines whether there is work.
func Run(ctx context.Context, cfg commit.Config, rewriter Rewriter, tbl *table.Table, o Options) (result.Step, error) {
	c := New(commit.Begin(cfg, result.StepCompact, tbl), rewriter, o)
	return c.End(ctx, c.RunOn(ctx, tbl, nil))
}

// HasWork reports whether the current snapshot of tbl needs compaction, whether or not that could commit. It reads only manifests.
func HasWork(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (bool, error) {
	o.ManifestsOnly = true
	o.limitSortedGroups(tbl)
	c := New(commit.Begin(cfg, result.StepCompact, tbl), nil, o)
	defer c.closeBatches()

	c.startPass(o.Plan)
	return c.planNextWork(ctx, tbl)
}

// Compaction moves through the batches of one table. Its exported methods let package distributed have
// the groups rewritten elsewhere.
type Compaction struct {
	Tally *Tally

	committer *commit.Committer
	rewriter  Rewriter
	opts      Options

	batches   *tableplan.Batches
	plan      *planner.Plan // of the current batch
	hasMerges bool          // the batch is expected to have delete files to merge

	checkedSequence int64 // no commit up to it has a lost delete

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

// End completes and returns the step's result.
func (c *Compaction) End(ctx context.Context, err error) (result.Step, error) {
	if stoppedEarly := c.committer.Result.Limits.Groups > 0; stoppedEarly {
		c.Tally.leaveBatches(c.plan, c.batches.FilesLeft())
	}
	c.Tally.finish()
	c.closeBatches()
	return c.committer.End(ctx, err)
}

// RunOn plans and executes the compaction. If workers is nil, this process rewrites the groups.
func (c *Compaction) RunOn(ctx context.Context, tbl *table.Table, workers Workers) error {
	c.rewrites.workers = workers
	if due, err := c.Plan(ctx, tbl); !due || err != nil {
		return err
	}
	if c.opts.DryRun {
		return c.preview(ctx, tbl)
	}
	return c.execute(ctx)
}

// PlanOptions returns the options that reproduce the plan, regardless of this machine's disks.
func (c *Compaction) PlanOptions() planner.Options { return c.opts.Plan }

// Plan plans up to the first batch with work, and reports whether there is one. If not, it concludes the
// step. It only reads.
func (c *Compaction) Plan(ctx context.Context, tbl *table.Table) (due bool, err error) {
	if err := streams.CheckNotStaging(tbl, c.opts.Plan.StreamMaxAge); err != nil {
		return false, err
	}
	c.opts.limitSortedGroups(tbl)

	c.startPass(c.opts.Plan)
	c.batches.Cold = c.opts.Cold
	found, err := c.planNextWork(ctx, tbl)
	if err == nil {
		err = c.rejectLostDeletes(ctx, tbl)
	}
	switch committer := c.committer; {
	case err != nil:
		return false, err
	case found:
		if note := history.OtherOptimizer(tbl.Metadata(), history.LastCompaction(tbl.Metadata()), committer.Started()); note != "" {
			committer.Result.Notes = append(committer.Result.Notes, note)
		}
		if err := committer.CheckWritable(ctx, tbl); err != nil || c.opts.ManifestsOnly {
			return true, err
		}
		var unread *snapshot.Cold
		if committer.Result.ManifestsSkipped > 0 {
			unread = c.opts.Cold
		}
		return true, committer.CheckMetadata(ctx, tbl, c.opts.Plan.Where, unread)
	case len(committer.Result.Skipped) > 0:
		return false, committer.ConcludeWithError(result.AllFilesSkipped, outcome.WithLimitation(committer.Result.SkipLimitation(), outcome.ErrSkipped))
	default:
		committer.Result.Detail = c.plan.Reason
		return false, committer.Conclude(outcome.NothingToDo, result.NothingToCompact)
	}
}

// ForEachBatch calls visit with the current batch, and with each later one that has work.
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

// preview reports the plan of a dry run.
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
	c.committer.Result.Plan = rep
	return c.committer.Conclude(outcome.Planned, result.CompactionPlanned)
}

// maxPasses bounds how often one step surveys a table to which writers keep adding work.
const maxPasses = 8

// execute commits the work of the current batch and of all later ones. Where batches divided a
// partition, further passes combine what they left over, so that the next run has nothing to do.
func (c *Compaction) execute(ctx context.Context) error {
	if err := c.executeBatch(ctx); err != nil {
		return err
	}

	rep := &c.committer.Result
	for pass, commitsBefore := 1, 0; ; pass++ {
		if err := c.finishPass(ctx); err != nil {
			return err
		}
		wasDivided := c.batches.Divided() || (pass > 1 && !c.plan.IsBatch())
		mayHaveLeftovers := c.Tally.Commits() > commitsBefore && wasDivided
		limited := pass == maxPasses || rep.Limits.Groups > 0 || c.opts.Plan.MaxFiles > 0
		if !mayHaveLeftovers || limited || len(rep.Failed) > 0 {
			return c.Conclude()
		}

		o := c.opts.Plan
		o.RewriteAll = false
		commitsBefore = c.Tally.Commits()
		c.startPass(o)
	}
}

// Conclude sets the final status. It returns an error if anything failed or was skipped.
func (c *Compaction) Conclude() error {
	c.Tally.Skip(c.conversions.skipped...)
	return c.Tally.conclude(c.plan.Reason)
}

// finishPass commits the work of the batches that have not been planned, or until the round limit.
func (c *Compaction) finishPass(ctx context.Context) error {
	for c.batches.More() && c.committer.Result.Limits.Groups == 0 {
		tbl, err := c.committer.Reload(ctx)
		if err != nil {
			return err
		}
		if found, err := c.planNextWork(ctx, tbl); !found || err != nil {
			return err
		}
		if err := c.executeBatch(ctx); err != nil {
			return err
		}
	}
	return nil
}

// executeBatch runs rounds until the batch is done, a round fails, or the round limit is reached.
func (c *Compaction) executeBatch(ctx context.Context) error {
	err := c.rewrites.run(ctx)
	if err != nil || len(c.plan.Groups) > 0 {
		c.committer.Result.Limits = result.Limits{Rounds: c.committer.Config().MaxRounds, Groups: len(c.plan.Groups)}
		return err
	}
	return c.executeDeletes(ctx)
}

// executeDeletes runs the rounds that only change delete files and repair manifests.
func (c *Compaction) executeDeletes(ctx context.Context) error {
	if err := c.conversions.run(ctx); err != nil {
		return err
	}

	// Any committed rewrite has already removed unused delete files and repaired the manifests.
	needsCleanup := !c.Tally.hasCommittedBatch() && len(c.plan.Unused)+len(c.plan.Malformed) > 0
	mayHaveMerges := c.hasMerges || c.opts.Plan.EagerDeletes || c.committer.Result.DeletesConverted > 0
	if !needsCleanup && !mayHaveMerges {
		return nil
	}
	rounds := &deleteRounds{compaction: c}
	err := c.committer.Run(ctx, commit.ClaimWork, rounds)
	c.Tally.Skip(rounds.skipped...)
	return err
}

// startPass begins a pass over all batches of the table. It will find the skipped and held-back files again.
func (c *Compaction) startPass(o planner.Options) {
	c.closeBatches()
	c.batches = tableplan.NewBatches(o, c.opts.TempDir)
	c.committer.Result.Skipped = nil
	c.committer.Result.HeldBack = planner.HeldBack{}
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

// planNextWork plans batches until one has work, and reports whether it found one. It may survey the
// table, so the claim must not be held.
func (c *Compaction) planNextWork(ctx context.Context, tbl *table.Table) (found bool, err error) {
	for !found && c.batches.More() {
		next, err := c.batches.Next(ctx, tbl)
		if err == nil && c.opts.DryRun && !c.opts.ManifestsOnly {
			err = engine.Inspect(ctx, tbl, next)
		}
		if err != nil {
			return false, fmt.Errorf("plan %s: %w", c.committer.Name(), err)
		}

		c.Tally.startBatch()
		found = c.adopt(tbl, next)
	}
	return found, nil
}

// adopt makes plan that of the current batch, adds it to the result, and reports whether it has work.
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
