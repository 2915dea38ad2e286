package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/engine"
	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
)

// CompactOptions configures a compaction.
type CompactOptions struct {
	Plan      planner.Options
	MaxHold   time.Duration // approximate limit on how long a round holds the claim; 0 means a single round
	MaxRounds int           // 0 means no limit
	// TimeLeft, if not nil, returns the time in which the next round should end, whatever MaxHold is.
	// Use Maintainer.BeforeRound to end the step.
	TimeLeft func() time.Duration
	// RequestsPerSecond is a known limit on object store requests, for sizing rounds. 0 means none.
	RequestsPerSecond int
	// Unclaimed holds the claim only for each round's commit, not for the rewrite. Groups that other
	// writers change concurrently are rewritten again or skipped.
	Unclaimed bool
	// NoClaim declares that the Claimer excludes no writer, so a long rewrite delays nobody.
	// With NoClaim or Unclaimed, rounds last about 20 times MaxHold, and an hour at most.
	NoClaim bool
	// Distributed makes a dry run plan as Tasks, CompactShard and CompactRemote do.
	Distributed bool
	Parallel    int // number of groups that the Rewriter rewrites concurrently
	Sort        SortLimits
	DryRun      bool // only plan, without acquiring the claim or writing
	// ManifestsOnly prevents a dry run from reading Parquet footers. The plan may then include files that
	// a real run would skip.
	ManifestsOnly bool
	// RewriteDeletes converts the equality deletes that remain after the rewrite to position deletes, and
	// merges those into fewer files. From format version 3, it writes deletion vectors instead.
	RewriteDeletes bool
	Rewrite        RewriteSettings // copied into each Task
}

// Compact rewrites a table's small data files in rounds. Each round acquires the claim and makes one
// commit to main, or to a branch from [OnBranch].
//
// tbl may have been loaded without the claim: it only determines whether there is work.
//
// The error may wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous, ErrIntegrity, ErrPartial,
// ErrSkipped or ErrStopped. The report is valid even with an error and lists the committed rounds.
// Calling Compact again is safe, because it plans from the table's current state.
func (m *Maintainer) Compact(ctx context.Context, tbl *table.Table, o CompactOptions) (result.Step, error) {
	c := &compaction{step: m.newStep(result.StepCompact, tbl), opts: o, pacer: newPacer(o)}
	return c.endCompaction(ctx, c.run(ctx, tbl))
}

// endCompaction completes and returns the step's report.
func (c *compaction) endCompaction(ctx context.Context, err error) (result.Step, error) {
	// Engines is set only after a commit. The claim has been released, so this delays no writer.
	if c.overlap != nil && len(c.rep.Engines) > 0 {
		c.rep.OverlapAfter = c.overlap.Depths()
	}
	c.reportWorkLeft()
	c.closeBatches()
	return c.end(ctx, err)
}

// compaction is the state of one compact or publish step.
type compaction struct {
	step

	opts    CompactOptions
	pacer   pacer
	batches *tableplan.Batches
	plan    *planner.Plan // of the current batch
	earlier earlierBatches
	rounds  int   // rounds finished so far
	failure error // error of the first group that failed

	left           map[string]result.WorkLeft // by group ID; see leaveGroup
	missingResults int                        // groups that still need rewriting, but for which Publish got no result

	moreDeletes     bool // delete files remain for another round
	deleteBacklog   int  // partitions that the last delete round left
	discardedRounds int  // consecutive rounds that ended in errAllGroupsChanged
	overlap         *sortorder.Overlap
	conversion      conversionState

	sortRate     throughput
	sortMeasured bool // sortRate was measured in this step
	contended    bool // another writer has invalidated a rewritten group
}

func (c *compaction) run(ctx context.Context, tbl *table.Table) error {
	due, err := c.planIfDue(ctx, tbl)
	switch {
	case !due || err != nil:
		return err
	case !c.opts.DryRun:
		return c.runBatches(ctx)
	}

	rep := &result.Plan{SnapshotID: c.plan.SnapshotID}
	err = c.forEachBatch(ctx, tbl, func() error {
		deletes, _ := c.countDeleteWork(tbl, c.plan)
		rep.DeleteFiles += deletes
		rep.EstimatedRounds += estimateRounds(c.plan.Groups, c.pacer)
		addGroups(rep, c.plan)
		return c.previewConversion(ctx, tbl, rep)
	})
	if err != nil {
		return err
	}

	c.rep.Plan = rep
	return c.setStatus(outcome.Planned, "would rewrite "+english.Plural(rep.Total.Files, "data file", "")+
		countClause(" and convert %s", rep.EqualityFiles, "equality delete file")+
		countClause(" and remove or replace %s", rep.DeleteFiles, "delete file")+
		countClause(" and repair %s", len(c.plan.Malformed), "malformed manifest"))
}

// countClause formats n and the correct form of noun into format's %s. It returns "" if n is zero.
func countClause(format string, n int, noun string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(format, english.Plural(n, noun, ""))
}

// planIfDue plans up to the first batch with work, and reports whether compaction is due.
// If not, the report has the reason.
func (c *compaction) planIfDue(ctx context.Context, tbl *table.Table) (due bool, err error) {
	if err := checkNotStaging(tbl, c.opts.Plan.StreamMaxAge); err != nil {
		return false, err
	}

	c.limitSortedGroups(tbl)
	c.opts.Plan.ConvertDeletes = c.opts.RewriteDeletes && !c.opts.Distributed // Publish converts nothing.
	c.startPass(c.opts.Plan)
	found, err := c.planNextWork(ctx, tbl)
	if err != nil {
		return false, err
	}

	switch {
	case !found && len(c.rep.Skipped) > 0:
		c.rep.Reason = c.rep.Skipped[0].String()
		return false, outcome.WithLimitation(c.rep.SkipLimitation(), fmt.Errorf("%s: %w", c.rep.Reason, outcome.ErrSkipped))
	case !found:
		return false, c.setStatus(outcome.NothingToDo, c.plan.Reason)
	}
	return true, c.checkWritable(ctx, tbl)
}

// reportPlan copies the plan's totals into the report. It returns the number of delete files that
// would be removed or replaced independently of the groups.
func (c *compaction) reportPlan(tbl *table.Table) int {
	deletes, tooLarge := c.countDeleteWork(tbl, c.plan)
	conversion := c.plannedConversion(tbl)
	c.rep.Groups, c.rep.SortedBy = c.earlier.groups+len(c.plan.Groups), c.plan.SortedBy()
	c.rep.Skipped = slices.Concat(c.earlier.skipped, c.plan.Skipped, tooLarge, conversion.Skipped)
	c.rep.Notes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.rep.Notes, c.plan.Notes))))
	if c.earlier.groups == 0 || len(c.rep.SortNotes) == 0 {
		c.rep.SortNotes = c.sortNotes()
	}

	if c.earlier.commits == 0 {
		c.reportTableSize(c.plan.Live)
		c.overlap = c.plan.Overlap(tbl)
		c.rep.OverlapBefore = c.overlap.Depths()
	}
	return deletes + len(conversion.Deletes)
}

func (c *compaction) reportTableSize(live snapshot.Totals) {
	c.rep.SmallFilesLeft = nil
	if live.PrunedFiles == 0 {
		c.rep.SmallFilesLeft = &live.SmallFiles
	}
	countEqualityDeletes(&c.rep, live, nil)
	c.rep.Before = result.TableSize{Files: live.Files, Bytes: live.Bytes, Rows: live.Rows, PrunedFiles: live.PrunedFiles}
}

// runRounds runs rounds until the batch is done, a round fails, or MaxRounds is reached.
func (c *compaction) runRounds(ctx context.Context) error {
	for ; len(c.plan.Groups) > 0; c.rounds++ {
		n := c.rounds + 1
		if c.opts.MaxRounds > 0 && n > c.opts.MaxRounds {
			c.rep.GroupsLeft = len(c.plan.Groups)
			return nil
		}
		if err := c.startRound(ctx, n, func() error {
			if c.opts.Unclaimed {
				return c.runUnclaimedRound(ctx, n)
			}
			if err := c.prefetchManifests(ctx); err != nil {
				return err
			}
			return c.runRound(ctx, n, c.prepareRewrite)
		}); err != nil {
			c.rep.GroupsLeft = len(c.plan.Groups)
			return err
		}
	}

	return c.runDeleteRounds(ctx)
}

// planRound updates the plan for round n. The first round replans, because the table may have changed
// before the claim was acquired, and so does a round after a discarded one. Other rounds keep the
// remaining groups and check them against the new head.
func (c *compaction) planRound(ctx context.Context, tbl *table.Table, n int) error {
	planning := tableplan.Refresh
	if n == 1 || c.discardedRounds > 0 {
		planning = tableplan.Replan
	}
	plan, err := planning(ctx, tbl, c.plan)
	if err != nil {
		return fmt.Errorf("plan %s under the claim: %w", tableName(tbl), err)
	}

	c.plan = plan
	if n == 1 {
		c.reportPlan(tbl)
	}
	c.shrinkSortedGroups()
	return nil
}

// prepareRewrite is the prepareFunc of a round that rewrites data files under the claim.
func (c *compaction) prepareRewrite(ctx context.Context, tbl *table.Table, rep *result.Round) (*preparedCommit, error) {
	work, err := c.rewriteGroups(ctx, tbl, rep.Round)
	if err != nil || work == nil {
		return nil, err
	}
	return work.prepare(rep), nil
}

// rewriteGroups rewrites as many groups as fit into one round. It returns nil if no group succeeded.
func (c *compaction) rewriteGroups(ctx context.Context, tbl *table.Table, round int) (*rewriteCommit, error) {
	started := time.Now()
	if err := c.planRound(ctx, tbl, round); err != nil {
		return nil, err
	}

	for len(c.plan.Groups) > 0 {
		groups := c.plan.Groups[:c.pacer.roundSize(c.plan.Groups, c.contended)]
		rewriteStarted := time.Now()
		results, err := c.Rewriter.Rewrite(ctx, tbl, c.files, groups)
		if err != nil {
			return nil, fmt.Errorf("rewrite %s of %s: %w", english.Plural(len(groups), "group", ""), tableName(tbl), err)
		}
		rewriteTime := time.Since(rewriteStarted)

		succeeded, err := c.filterSucceeded(results)
		if err != nil {
			return nil, err
		}
		if len(succeeded) > 0 {
			work := &rewriteCommit{compaction: c, round: round, results: succeeded}
			work.afterCommit = func(*result.Round) {
				c.pacer.observe(groups, rewriteTime, time.Since(started))
				// Groups that a rebase dropped stay in the plan for a later round.
				c.plan.RemoveGroups(slices.DeleteFunc(slices.Clone(groups), work.wasDropped))
			}
			return work, nil
		}

		// Try the next groups in the same round, so that failing groups do not use up MaxRounds.
		c.plan.RemoveGroups(groups)
		if c.opts.MaxHold > 0 && time.Since(started) >= c.opts.MaxHold {
			break
		}
	}
	return nil, nil // Nothing to commit.
}

// recordResults adds committed groups to the step's engine, small file and overlap statistics.
func (c *compaction) recordResults(results []engine.Result) {
	addEngines(&c.rep, results)
	updateSmallFiles(&c.rep, c.plan, results)
	if c.overlap == nil {
		return
	}
	for _, r := range results {
		for _, f := range r.Group.Files {
			c.overlap.Remove(f.Data.FilePath())
		}
		for _, f := range r.Outputs {
			c.overlap.Add(f)
		}
		for _, note := range c.overlap.TruncationNotes(r.Outputs) {
			c.addSortNote(note)
		}
	}
}

func filePaths[F interface{ FilePath() string }](files []F) []string {
	out := make([]string, len(files))
	for i, f := range files {
		out[i] = f.FilePath()
	}
	return out
}

// filterSucceeded returns the groups that were rewritten, and adds failed and skipped groups to the
// report. If any group failed an integrity check it returns an error, and nothing may be committed.
func (c *compaction) filterSucceeded(results []engine.Result) (succeeded []engine.Result, integrityErr error) {
	for _, r := range results {
		c.rep.Skipped = append(c.rep.Skipped, r.Skipped...)
		c.rep.KeptFiles = append(c.rep.KeptFiles, r.Orphans...)
		c.warnSkipped(r)
		if r.Err == nil {
			succeeded = append(succeeded, r)
			continue
		}

		if errors.Is(r.Err, outcome.ErrIntegrity) && integrityErr == nil {
			integrityErr = fmt.Errorf("group %s: %w", r.Group.ID, r.Err)
		}
		skipped := errors.Is(r.Err, datafile.ErrUnsupported)
		if skipped && len(r.Skipped) > 0 { // All of the group's files were reported above.
			continue
		}

		entry := planner.Skip{Subject: "group " + r.Group.ID, Reason: c.suggestCheck(r.Err).Error(), Files: len(r.Group.Files), Bytes: r.Group.Bytes}
		log := c.Log.Error()
		if skipped {
			c.rep.Skipped = append(c.rep.Skipped, entry)
			log = c.Log.Warn()
		} else {
			c.rep.Failed = append(c.rep.Failed, entry)
			c.failure = cmp.Or(c.failure, r.Err)
			c.leaveGroup(r.Group)
		}
		log.Err(r.Err).Str("table", identString(c.ident)).Str("group", r.Group.ID).Msg("group was not rewritten")
	}
	return succeeded, integrityErr
}

func (c *compaction) warnSkipped(r engine.Result) {
	for _, entry := range r.Skipped {
		c.Log.Warn().Str("table", identString(c.ident)).Str("group", r.Group.ID).Str("subject", entry.Subject).Str("reason", entry.Reason).
			Int("files", entry.Files).Msg("files skipped")
	}
}

// summarize sets the final status and reason. It returns an error if anything failed or was skipped.
func (c *compaction) summarize() error {
	c.rep.Skipped = append(c.rep.Skipped, c.conversion.skipped...)
	committed, groups := c.rep.Committed()
	unfinished := len(c.rep.Failed) + len(c.rep.Skipped)
	c.rep.Status = outcome.Done
	c.rep.Reason = countOfTotal(groups, c.rep.Groups, "group") + " rewritten in " + english.Plural(committed, "commit", "")
	if c.rep.Groups == 0 && committed > 0 {
		c.rep.Reason = english.Plural(committed, "commit", "")
	}
	if committed+unfinished == 0 {
		c.rep.Status, c.rep.Reason = outcome.NothingToDo, cmp.Or(c.plan.Reason, "another writer has already done the work")
	}

	c.rep.Reason += countClause("; %s converted", c.rep.DeletesConverted, "equality delete file")
	c.rep.Reason += countClause("; %s removed", c.rep.DeletesRemoved, "delete file")
	if c.rep.DeletesAdded > 0 {
		c.rep.Reason += fmt.Sprintf(", %d written", c.rep.DeletesAdded)
	}
	c.rep.Reason += countClause("; %s repaired", c.rep.ManifestsRepaired, "malformed manifest")
	c.rep.Reason += countClause("; %s left after max_rounds "+strconv.Itoa(c.opts.MaxRounds), c.rep.GroupsLeft, "group")
	c.rep.Reason += c.missingResultsClause()
	if unfinished > 0 {
		c.rep.Reason += fmt.Sprintf("; %d skipped or failed", unfinished)
	}

	switch {
	case unfinished == 0:
		return nil
	case committed == 0 && len(c.rep.Skipped) == 0:
		return fmt.Errorf("%s: %w", c.rep.Reason, c.failure)
	default:
		return outcome.WithLimitation(c.rep.SkipLimitation(), fmt.Errorf("%s: %w", c.rep.Reason, outcome.ErrPartial))
	}
}
