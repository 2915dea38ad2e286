package compact

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/store/tableio"
	"compactor/internal/textfmt"
)

// rewriteRounds is the commit.Work that rewrites the groups of the current batch.
type rewriteRounds struct {
	compaction *Compaction
	pacer      pacer
	workers    Workers // nil if this process rewrites the groups

	replanned bool // the plan is no longer the one from before the first round

	invalidated *roundCommit // the last round, until its dropped groups are requeued
}

func (w *rewriteRounds) run(ctx context.Context) error {
	c := w.compaction
	if c.opts.ClaimOnlyCommits {
		return c.committer.Run(ctx, commit.ClaimCommit, w)
	}
	return c.committer.Run(ctx, commit.ClaimWork, w)
}

// Pending also requeues groups and reads a large table's new manifests, including those of the previous round, so
// that the claim need not cover that.
func (w *rewriteRounds) Pending(ctx context.Context) (bool, error) {
	if last := w.invalidated; last != nil {
		w.invalidated = nil
		if err := last.requeue(ctx); err != nil {
			return false, err
		}
	}

	c := w.compaction
	if len(c.plan.Groups) == 0 || !c.plan.IsBatch() || c.opts.ClaimOnlyCommits {
		return len(c.plan.Groups) > 0, nil
	}

	tbl, err := c.committer.Reload(ctx)
	if err != nil {
		return false, err
	}
	if err := c.plan.Loader.Prefetch(ctx, tbl); err != nil {
		return false, fmt.Errorf("plan %s: %w", c.committer.Name(), err)
	}
	return true, nil
}

// Prepare rewrites and checks as many groups as fit into one round. It returns nil if no group succeeded.
func (w *rewriteRounds) Prepare(ctx context.Context, r *commit.Round) (_ commit.Prepared, err error) {
	c := w.compaction
	if w.workers != nil {
		if w.pacer.opts.Parallel, err = w.workers.Slots(ctx); err != nil {
			return nil, err
		}
	}
	if r.Table == nil {
		if r.Table, err = c.committer.Reload(ctx); err != nil {
			return nil, err
		}
	}
	tbl := r.Table

	// The table may have changed before the claim was acquired, so the first round plans again. Later rounds only check
	// the remaining groups against the new head. A new plan would keep selecting the files that a writer keeps replacing.
	isFirst := r.Number == 1 && !w.replanned
	w.replanned = true

	planning := tableplan.Refresh
	if isFirst {
		planning = tableplan.Replan
	}
	plan, err := planning(ctx, tbl, c.plan)
	if err != nil {
		return nil, fmt.Errorf("plan %s under the claim: %w", c.committer.Name(), err)
	}
	c.plan = plan
	if isFirst {
		c.adopt(tbl, plan)
	}

	for len(c.plan.Groups) > 0 {
		groups := c.plan.Groups[:w.pacer.roundSize(c.plan.Groups)]
		if c.committer.IsOvertime() { // The group that was requeued last is the most likely to succeed.
			groups = c.plan.Groups[len(c.plan.Groups)-1:]
		}
		started := time.Now()
		results, err := w.rewrite(ctx, r, groups)
		if err != nil {
			return nil, fmt.Errorf("rewrite %s of %s: %w", textfmt.Count(len(groups), "group"), c.committer.Name(), err)
		}
		rewriteTime := time.Since(started)
		if len(results) < len(groups) {
			groups = slices.DeleteFunc(slices.Clone(groups), func(g planner.Group) bool { return !hasResult(results, g) })
		}

		if err := r.CheckNotExpired(ctx, failuresOf(results)...); err != nil {
			return nil, err
		}
		succeeded, err := c.Tally.filterSucceeded(results)
		if err != nil {
			return nil, err
		}
		if len(succeeded) > 0 {
			rewritten, err := checkRewrite(ctx, c, tbl, r, succeeded)
			return &roundCommit{rewriteCommit: rewritten, groups: groups, rewriteTime: rewriteTime}, err
		}

		// Try the next groups in the same round, so that failing groups do not use up the round limit.
		c.plan.RemoveGroups(groups)
		if maxHold := w.pacer.maxHold; maxHold > 0 && r.Elapsed() >= maxHold {
			break
		}
	}
	return nil, nil
}

func (w *rewriteRounds) rewrite(ctx context.Context, r *commit.Round, groups []planner.Group) ([]engine.Result, error) {
	if w.workers == nil {
		return w.compaction.rewriter.Rewrite(ctx, r.Table, r.Files, groups)
	}
	started := time.Now()
	results, err := w.workers.Rewrite(ctx, r.Table, groups)
	r.UseEarlierFiles(outputSizes(results), started)
	return results, err
}

func hasResult(results []engine.Result, g planner.Group) bool {
	return slices.ContainsFunc(results, func(r engine.Result) bool { return r.Group.ID == g.ID })
}

func failuresOf(results []engine.Result) (failures []error) {
	for _, r := range results {
		if r.Err != nil {
			failures = append(failures, r.Err)
		}
		failures = append(failures, errorsOf(r.Skipped)...)
	}
	return failures
}

func errorsOf(skipped []engine.SkippedFile) (errs []error) {
	for _, s := range skipped {
		errs = append(errs, s.Err)
	}
	return errs
}

// roundCommit is a rewriteCommit whose groups were rewritten during the round.
type roundCommit struct {
	*rewriteCommit

	groups      []planner.Group // that the round attempted
	rewriteTime time.Duration
}

func (w *roundCommit) Rebase(ctx context.Context, tbl *table.Table) error {
	err := w.rewriteCommit.Rebase(ctx, tbl)
	if errors.Is(err, commit.ErrInvalidated) {
		w.updatePlan()
		return outcome.Mark(commit.ErrRequeued, err)
	}
	return err
}

func (w *roundCommit) Committed(snapshotID int64) {
	w.rewriteCommit.Committed(snapshotID)
	w.updatePlan()
}

// updatePlan removes the round's groups from the plan, except for the groups that a rebase dropped.
func (w *roundCommit) updatePlan() {
	c := w.compaction
	c.rewrites.pacer.observe(w.groups, len(w.dropped), w.rewriteTime, w.round.Elapsed())
	c.plan = w.plan
	c.plan.RemoveGroups(slices.DeleteFunc(slices.Clone(w.groups), w.wasDropped))
	if len(w.dropped) > 0 {
		c.rewrites.invalidated = w
	}
}

// requeue moves the dropped groups to the end of the plan. It may read delete files, so the claim must not be held.
func (w *roundCommit) requeue(ctx context.Context) error {
	c := w.compaction
	storage, err := tableio.Open(ctx, w.round.Table)
	if err != nil {
		return err
	}

	// A delete file without bounds applies to its whole partition, but usually references few files. If it is
	// unreadable, the next rewrite reports that.
	hasNewDeletes := func(f snapshot.File) bool {
		return slices.ContainsFunc(f.Applied.PositionBased(), func(d *snapshot.Entry) bool {
			if d.Sequence <= w.rowCheck.SequenceNumber {
				return false
			}
			referenced, err := c.plan.Snapshot.ReferencedFiles(ctx, storage, d)
			return err == nil && (referenced == nil || slices.Contains(referenced, f.Data.FilePath()))
		})
	}

	for _, g := range w.groups {
		if !w.wasDropped(g) {
			continue
		}
		before := len(c.plan.Groups)
		if !c.plan.Requeue(g, hasNewDeletes) {
			const reason = "other writers keep invalidating its rewrite; raise claim.max_hold (--max-hold), or run at a quieter time"
			c.Tally.Skip(planner.Skip{Subject: "group " + g.ID, Reason: reason, Files: len(g.Files), Bytes: g.Bytes})
		}
		c.Tally.splitGroup(len(c.plan.Groups) - before + 1)
	}
	return nil
}

// Unused adds the outputs of dropped groups, which only this round knows. The outputs of workers are left to orphan
// removal, because a result could name any file.
func (w *roundCommit) Unused(superseded []string) []string {
	if w.compaction.opts.Distributed {
		return w.rewriteCommit.Unused(superseded)
	}
	unused := slices.Clone(superseded)
	for _, r := range w.dropped {
		unused = append(unused, manifest.Paths(r.Outputs)...)
	}
	return w.rewriteCommit.Unused(unused)
}

// rewriteCommit is the commit.Prepared of rewritten groups.
type rewriteCommit struct {
	compaction *Compaction
	round      *commit.Round

	plan      *planner.Plan        // of the snapshot that the results apply to
	results   []engine.Result      // groups to commit
	dropped   []engine.Result      // groups that concurrent commits invalidated
	rowCheck  engine.CheckResult   // from the latest check or rebase
	manifests manifest.Replacement // reuses manifests across commit attempts

	// The last rebase followed lastDeletes new position delete files, and took lastRebase.
	lastDeletes int
	lastRebase  time.Duration
}

// checkRewrite checks the row counts of results against tbl, the version that the batch was planned on.
func checkRewrite(ctx context.Context, c *Compaction, tbl *table.Table, r *commit.Round, results []engine.Result) (*rewriteCommit, error) {
	rowCheck, err := c.rewriter.Check(ctx, tbl, c.plan, results)
	if err != nil {
		return nil, fmt.Errorf("check the outputs for %s: %w", c.committer.Name(), err)
	}
	return &rewriteCommit{compaction: c, round: r, plan: c.plan, results: results, rowCheck: rowCheck}, nil
}

func (w *rewriteCommit) Rebase(ctx context.Context, tbl *table.Table) error {
	c := w.compaction
	head, err := tableplan.Refresh(ctx, tbl, w.plan)
	if err != nil {
		return fmt.Errorf("plan %s on its new head: %w", c.committer.Name(), err)
	}
	w.dropIfFallingBehind(head)
	started := time.Now()
	if w.rowCheck, err = c.rewriter.Rebase(ctx, tbl, w.round.Files, head, w.rowCheck, w.results); err != nil {
		return fmt.Errorf("rebase rewrite of %s: %w", c.committer.Name(), err)
	}
	w.plan = head
	w.lastRebase = time.Since(started)

	// Rebase sets Err on each result that is no longer valid. Groups share no data files, so the rest
	// can still be committed.
	var valid []engine.Result
	for _, r := range w.results {
		if r.Err == nil {
			valid = append(valid, r)
			continue
		}
		c.committer.Log.Warn().Err(r.Err).Str("group", r.Group.ID).Msg("group is left for a later round")
		w.dropped = append(w.dropped, r)
	}
	w.results = valid
	if len(valid) == 0 {
		return commit.Invalidatedf("other writers changed every group while it was being rewritten")
	}
	return nil
}

var errFallingBehind = errors.New("other writers delete its rows faster than the deletes can be applied to the outputs")

// dropIfFallingBehind invalidates the groups that have new position deletes in head, if rebasing does not catch up.
// A rebase that outlasts its hold lets writers add more deletes. Unless there are far fewer each time, the round
// could commit only by keeping them waiting.
func (w *rewriteCommit) dropIfFallingBehind(head *planner.Plan) {
	var changed []*engine.Result
	deletes := 0
	for i, r := range w.results {
		if n := head.CountPositionDeletes(r.Group, w.plan.SequenceNumber); n > 0 {
			changed = append(changed, &w.results[i])
			deletes += n
		}
	}

	maxHold := w.compaction.committer.Config().MaxHold
	if outlastedHold := maxHold > 0 && w.lastRebase > max(maxHold, commit.MinCommitHold); outlastedHold && 2*deletes > w.lastDeletes {
		for _, r := range changed {
			r.Err = errFallingBehind
		}
	}
	w.lastDeletes = deletes
}

func (w *rewriteCommit) Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	// Published results were not planned here, and a converter may have started since.
	if err := streams.CheckNotStaging(tbl, w.plan.StreamMaxAge()); err != nil {
		return table.TableCommit{}, nil, err
	}
	changes := engine.Changes(w.results, w.rowCheck)
	if err := w.compaction.keepLostDeletes(ctx, tbl, w.plan, changes); err != nil {
		return table.TableCommit{}, nil, err
	}
	changes.SmallBytes = w.plan.Request.Options.MinFileSize
	staged, err := w.manifests.Stage(ctx, tbl, w.round.Files.InBackground(ctx), changes, w.round.Summary(tbl))
	return staged, w.round.NewSnapshot(), err
}

func (w *rewriteCommit) Committed(snapshotID int64) {
	c := w.compaction
	rep := &w.round.Result
	rep.Groups = len(w.results)
	rep.Change = changeOf(w.results)
	rep.SnapshotID = &snapshotID
	c.plan = w.plan
	c.Tally.commitGroups(w.plan, w.results)
	c.Tally.commitDeletes(w.plan, w.rowCheck.UnusedDeletes, nil)
	c.committer.Log.Info().Int("round", w.round.Number).Int64("snapshot_id", snapshotID).
		Int("files_in", rep.Change.FilesIn).Int("files_out", rep.Change.FilesOut).Msg("round committed")
}

// Unused keeps the manifests and delete files that the last request took over from an earlier one.
func (w *rewriteCommit) Unused(superseded []string) []string {
	return withoutCommitted(slices.Clone(superseded), engine.Changes(w.results, w.rowCheck), &w.manifests)
}

func (w *rewriteCommit) wasDropped(g planner.Group) bool { return hasResult(w.dropped, g) }

// withoutCommitted removes from paths the files that changes add and the manifests that were last staged.
func withoutCommitted(paths []string, changes manifest.FileChanges, manifests *manifest.Replacement) []string {
	added := make(map[string]bool)
	for _, a := range changes.Add {
		added[a.File.FilePath()] = true
	}
	return slices.DeleteFunc(paths, func(path string) bool { return added[path] || manifests.References(path) })
}
