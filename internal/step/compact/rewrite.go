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
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/store/tableio"
	"compactor/internal/textfmt"
)

// rewriteRounds is the commit.Work that rewrites data files. Each round rewrites and commits some groups of the current
// plan, until none is left.
type rewriteRounds struct {
	compaction *Compaction
	pacer      pacer
	workers    Workers // nil if this process rewrites the groups

	// replanned is set once the first round has planned again on the latest snapshot. Later rounds keep the groups of
	// that plan, and only check that they are still valid.
	replanned bool

	// invalidated is the last round if other writers invalidated some of its groups, until Pending has moved those
	// groups to the end of the plan. Otherwise it is nil.
	invalidated *roundCommit
}

func (rr *rewriteRounds) run(ctx context.Context) error {
	c := rr.compaction
	if c.opts.ClaimOnlyCommits {
		return c.committer.Run(ctx, commit.ClaimCommit, rr)
	}
	return c.committer.Run(ctx, commit.ClaimWork, rr)
}

// Pending reports whether the plan has groups left to rewrite. It also does two slow tasks while the claim is not held.
// It moves the groups that other writers invalidated in the last round to the end of the plan. If the plan covers only
// a part of a large table, it reads the new manifests, so that Prepare need not read them under the claim.
func (rr *rewriteRounds) Pending(ctx context.Context) (bool, error) {
	if last := rr.invalidated; last != nil {
		rr.invalidated = nil
		if err := last.requeue(ctx); err != nil {
			return false, err
		}
	}

	c := rr.compaction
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
func (rr *rewriteRounds) Prepare(ctx context.Context, r *commit.Round) (_ commit.Prepared, err error) {
	c := rr.compaction

	// The number of workers can change between rounds. The round has no table yet if it starts without the claim.
	if rr.workers != nil {
		if rr.pacer.opts.Parallel, err = rr.workers.Slots(ctx); err != nil {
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
	// the remaining groups against the new head. A new plan would keep selecting the files that a writer keeps
	// replacing.
	isFirst := r.Number == 1 && !rr.replanned
	rr.replanned = true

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

	// Rewrite the next groups. The loop repeats only if none of them succeeds.
	for len(c.plan.Groups) > 0 {
		groups := c.plan.Groups[:rr.pacer.roundSize(c.plan.Groups)]
		if c.committer.IsOvertime() { // The group that was requeued last is the most likely to succeed.
			groups = c.plan.Groups[len(c.plan.Groups)-1:]
		}
		rr.reportProgress()
		started := time.Now()
		results, err := rr.rewrite(ctx, r, groups)
		if err != nil {
			return nil, fmt.Errorf("rewrite %s of %s: %w", textfmt.Count(len(groups), "group"), c.committer.Name(), err)
		}
		rewriteTime := time.Since(started)
		if len(results) < len(groups) {
			groups = slices.DeleteFunc(slices.Clone(groups), func(g planner.Group) bool { return !hasResult(results, g) })
		}

		// Sort out the failures. A missing input is no failure if its snapshot has expired: the round is then repeated.
		// A failed integrity check ends the step, and other failures affect only their groups.
		if err := r.CheckNotExpired(ctx, failuresOf(results)...); err != nil {
			return nil, err
		}
		succeeded, err := c.Tally.filterSucceeded(results)
		if err != nil {
			return nil, err
		}

		if len(succeeded) > 0 {
			rewritten, err := c.Check(ctx, tbl, r, succeeded)
			return &roundCommit{Rewritten: rewritten, groups: groups, rewriteTime: rewriteTime}, err
		}

		// Try the next groups in the same round, so that failing groups do not use up the round limit.
		c.plan.RemoveGroups(groups)
		if maxHold := rr.pacer.maxHold; maxHold > 0 && r.Elapsed() >= maxHold {
			break
		}
	}
	return nil, nil
}

// reportProgress calls Options.OnRound with the committed groups and those that remain in the plan.
func (rr *rewriteRounds) reportProgress() {
	c := rr.compaction
	if c.opts.OnRound == nil {
		return
	}
	_, committed := c.committer.Result.Committed()
	p := Progress{GroupsDone: committed, Groups: committed + len(c.plan.Groups), BytesDone: c.committer.Result.Rewritten.BytesIn}
	p.Bytes = p.BytesDone
	for _, g := range c.plan.Groups {
		p.Bytes += g.Bytes
	}
	c.opts.OnRound(p)
}

// rewrite writes and verifies the outputs of groups, in this process or through the workers. Workers may return results
// for only some of the groups.
func (rr *rewriteRounds) rewrite(ctx context.Context, r *commit.Round, groups []planner.Group) ([]engine.Result, error) {
	if rr.workers == nil {
		results, err := rr.compaction.rewriter.Rewrite(ctx, r.Table, r.Files, groups)
		if err != nil {
			return nil, err
		}

		// Verify updates the results in place: if an input proves corrupt, it rewrites the group without that input.
		err = rr.compaction.rewriter.Verify(ctx, r.Table, results)
		return results, err
	}
	started := time.Now()
	results, err := rr.workers.Rewrite(ctx, r.Table, groups)
	r.UseEarlierFiles(outputSizes(results), started)
	return results, err
}

func hasResult(results []engine.Result, g planner.Group) bool {
	return slices.ContainsFunc(results, func(r engine.Result) bool { return r.Group.ID == g.ID })
}

// failuresOf returns the errors of the failed groups in results, and of the files that were skipped.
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

// roundCommit is the commit.Prepared of a round that rewrites groups from the plan, as opposed to publishing earlier
// results. In addition to what Rewritten does, it removes the finished groups from the plan, and records the
// duration of the round, from which the next round is sized.
type roundCommit struct {
	*Rewritten

	groups      []planner.Group // all groups that the round attempted, including those that failed
	rewriteTime time.Duration
}

// Rebase adapts the round's results to the current snapshot of tbl. If other writers have invalidated all groups, they
// stay in the plan for a later round, and the error also wraps commit.ErrRequeued.
func (rc *roundCommit) Rebase(ctx context.Context, tbl *table.Table) error {
	err := rc.Rewritten.Rebase(ctx, tbl)
	if errors.Is(err, commit.ErrInvalidated) {
		rc.updatePlan()
		return outcome.Mark(commit.ErrRequeued, err)
	}
	return err
}

func (rc *roundCommit) Committed(snapshotID int64) {
	rc.Rewritten.Committed(snapshotID)
	rc.updatePlan()
}

// updatePlan removes the groups that the round attempted from the plan, and reports the round's duration to the pacer,
// which sizes the next round. Groups that other writers invalidated stay in the plan, and are requeued before the next
// round.
func (rc *roundCommit) updatePlan() {
	c := rc.compaction
	c.rewrites.pacer.observe(rc.groups, len(rc.dropped), rc.rewriteTime, rc.round.Elapsed())
	c.plan = rc.plan
	c.plan.RemoveGroups(slices.DeleteFunc(slices.Clone(rc.groups), rc.wasDropped))
	if len(rc.dropped) > 0 {
		c.rewrites.invalidated = rc
	}
}

// requeue moves the groups that other writers invalidated in this round to the end of the plan, for another attempt. A
// group that keeps being invalidated is split, and finally skipped; see planner.Plan.Requeue. requeue may read delete
// files, so the claim must not be held.
func (rc *roundCommit) requeue(ctx context.Context) error {
	c := rc.compaction
	storage, err := tableio.Open(ctx, rc.round.Table)
	if err != nil {
		return err
	}

	// A delete file without bounds applies to its whole partition, but usually references few files. If it is
	// unreadable, the next rewrite reports that.
	hasNewDeletes := func(f snapshot.File) bool {
		return slices.ContainsFunc(f.Applied.PositionBased(), func(d *snapshot.Entry) bool {
			if d.Sequence <= rc.rowCheck.SequenceNumber {
				return false
			}
			referenced, err := c.plan.Snapshot.ReferencedFiles(ctx, storage, d)
			isFileScoped := referenced == nil // Such a delete file applies only to f, so it was not read.
			return err == nil && (isFileScoped || slices.Contains(referenced, f.Data.FilePath()))
		})
	}

	for _, g := range rc.groups {
		if !rc.wasDropped(g) {
			continue
		}
		before := len(c.plan.Groups)
		if !c.plan.Requeue(g, hasNewDeletes) {
			const reason = "other writers keep invalidating its rewrite; raise claim.max_hold (--max-hold), or run at a quieter time"
			c.Tally.Skip(planner.Skip{Subject: "group " + g.ID, Reason: reason, Files: len(g.Files), Bytes: g.Bytes})
		}
		parts := len(c.plan.Groups) - before + 1 // The groups that replace g, if any.
		c.Tally.recordSplit(parts)
	}
	return nil
}

// Unused returns the files to delete after the commit. These are the files of earlier commit attempts (superseded) that
// the commit does not reference, and the outputs of groups that other writers invalidated. The outputs of workers are
// left to orphan removal instead, because a worker's result could name any file, even a live one.
func (rc *roundCommit) Unused(superseded []string) []string {
	if rc.compaction.opts.Distributed {
		return rc.Rewritten.Unused(superseded)
	}
	unused := slices.Clone(superseded)
	for _, r := range rc.dropped {
		unused = append(unused, manifest.Paths(r.Outputs)...)
	}
	return rc.Rewritten.Unused(unused)
}

// withoutCommitted returns the paths that are safe to delete after a commit. It leaves out the files that the commit
// added, according to changes, and the manifests that it references. It modifies paths.
func withoutCommitted(paths []string, changes manifest.FileChanges, manifests *manifest.Replacement) []string {
	added := make(map[string]bool)
	for _, a := range changes.Add {
		added[a.File.FilePath()] = true
	}
	return slices.DeleteFunc(paths, func(path string) bool { return added[path] || manifests.References(path) })
}
