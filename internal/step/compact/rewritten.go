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
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

// Rewritten is the commit.Prepared that replaces the input files of rewritten groups with their outputs. It is the only
// path from a finished rewrite to its commit request: for rounds, for the results of workers, and for package rewrite.
// Compaction.Check creates it, so the groups have passed the checks.
type Rewritten struct {
	compaction *Compaction
	round      *commit.Round

	// plan is the plan of the snapshot on which results can be committed.
	plan    *planner.Plan
	results []engine.Result // groups to commit
	dropped []engine.Result // groups that concurrent commits invalidated
	// rowCheck is the outcome of the latest check or rebase of results: the sequence number of the outputs, and the
	// delete files that the commit removes.
	rowCheck engine.CheckResult
	// manifests writes the manifests of the commit, and keeps them for reuse after a conflict. anchor does the same for
	// the file that protects equality deletes.
	manifests manifest.Replacement
	anchor    engine.Anchor
	staged    manifest.FileChanges // the changes of the latest commit attempt

	// lastDeletes is the number of new position deletes that the last rebase found, by file, and lastRebase is its
	// duration. They show whether rebasing catches up with the writers; see dropIfFallingBehind.
	lastDeletes int
	lastRebase  time.Duration
}

// Check checks that the outputs of each result can replace its inputs; see engine.Rewriter.Check. It returns the
// results as work that r can commit. tbl is the version of the table that the current plan was made on.
func (c *Compaction) Check(ctx context.Context, tbl *table.Table, r *commit.Round, results []engine.Result) (*Rewritten, error) {
	rowCheck, err := c.rewriter.Check(ctx, tbl, c.plan, results)
	if err != nil {
		return nil, fmt.Errorf("check the outputs for %s: %w", c.committer.Name(), err)
	}
	return &Rewritten{compaction: c, round: r, plan: c.plan, results: results, rowCheck: rowCheck}, nil
}

// Results returns the groups to commit, followed by those that a rebase has dropped. A group that the commit leaves out
// has an Err.
func (rw *Rewritten) Results() []engine.Result { return slices.Concat(rw.results, rw.dropped) }

// Rebase adapts the results to the current snapshot of tbl, which other writers have committed since the rewrite. It
// drops the groups that they have invalidated, and those that get new deletes faster than they can be rebased. It
// returns commit.ErrInvalidated if no group is left.
func (rw *Rewritten) Rebase(ctx context.Context, tbl *table.Table) error {
	c := rw.compaction
	head, err := tableplan.Refresh(ctx, tbl, rw.plan)
	if err != nil {
		return fmt.Errorf("plan %s on its new head: %w", c.committer.Name(), err)
	}
	rw.dropIfFallingBehind(head)
	started := time.Now()
	if rw.rowCheck, err = c.rewriter.Rebase(ctx, tbl, rw.round.Files, head, rw.rowCheck, rw.results); err != nil {
		return fmt.Errorf("rebase rewrite of %s: %w", c.committer.Name(), err)
	}
	rw.plan = head
	rw.lastRebase = time.Since(started)

	// Rebase sets Err on each result that is no longer valid. Groups share no data files, so the rest
	// can still be committed.
	var valid []engine.Result
	for _, r := range rw.results {
		if r.Err == nil {
			valid = append(valid, r)
			continue
		}
		c.committer.Log.Warn().Err(r.Err).Str("group", r.Group.ID).Msg("group is left for a later round")
		rw.dropped = append(rw.dropped, r)
	}
	rw.results = valid
	if len(valid) == 0 {
		return commit.Invalidatedf("other writers changed every group while it was being rewritten")
	}
	return nil
}

var errFallingBehind = errors.New("other writers delete its rows faster than the deletes can be applied to the outputs")

// dropIfFallingBehind gives up on groups whose rows other writers delete faster than a rebase can apply the deletes to
// the outputs. To give up, it sets the error of each result that has new position deletes in head, the plan of the
// latest snapshot. Usually it only records the number of those deletes for the next call.
//
// A rebase that takes longer than the claim may be held lets writers add more deletes, which need another rebase. The
// groups are given up after such a rebase, unless the number of new deletes has at least halved. The round could
// otherwise commit only by keeping the writers waiting.
func (rw *Rewritten) dropIfFallingBehind(head *planner.Plan) {
	var changed []*engine.Result
	deletes := 0
	for i, r := range rw.results {
		if n := head.CountPositionDeletes(r.Group, rw.plan.SequenceNumber); n > 0 {
			changed = append(changed, &rw.results[i])
			deletes += n
		}
	}

	maxHold := rw.compaction.committer.Config().MaxHold
	outlastedHold := maxHold > 0 && rw.lastRebase > max(maxHold, commit.MinCommitHold)
	hasHalved := 2*deletes <= rw.lastDeletes
	if outlastedHold && !hasHalved {
		for _, r := range changed {
			r.Err = errFallingBehind
		}
	}
	rw.lastDeletes = deletes
}

// Stage writes the manifests that replace the inputs with the outputs in tbl, and returns the commit request without
// sending it. It implements commit.Prepared.
func (rw *Rewritten) Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	// Removing data files would stop Flink's equality delete converter for good. Plan has checked for a converter, but
	// one may have started since, and published results do not go through Plan.
	if err := streams.CheckNotStaging(tbl, rw.plan.StreamMaxAge()); err != nil {
		return table.TableCommit{}, nil, err
	}
	changes := engine.Changes(rw.results, rw.rowCheck)
	if err := rw.compaction.rejectRemovingLostDeletes(ctx, tbl, rw.plan, changes); err != nil {
		return table.TableCommit{}, nil, err
	}

	changes, err := rw.anchor.Protect(ctx, tbl, rw.round.Files, rw.plan.Snapshot, changes)
	if err != nil {
		return table.TableCommit{}, nil, err
	}
	changes.SmallBytes = rw.plan.Request.Options.MinFileSize
	rw.staged = changes
	staged, err := rw.manifests.Stage(ctx, tbl, rw.round.Files.InBackground(ctx), changes, rw.round.Summary(tbl))
	return staged, rw.round.NewSnapshot(), err
}

// Committed implements commit.Prepared.
func (rw *Rewritten) Committed(snapshotID int64) {
	c := rw.compaction
	rep := &rw.round.Result
	rep.Groups = len(rw.results)
	rep.Change = changeOf(rw.results)
	rep.SnapshotID = &snapshotID
	c.plan = rw.plan
	c.Tally.commitGroups(rw.plan, rw.results)
	c.Tally.commitDeletes(rw.plan, rw.rowCheck.UnusedDeletes, nil)
	c.committer.Log.Info().Int("round", rw.round.Number).Int64("snapshot_id", snapshotID).
		Int("files_in", rep.Change.FilesIn).Int("files_out", rep.Change.FilesOut).Msg("round committed")
}

// Unused returns the files to delete after the commit. superseded has the files that were written for earlier commit
// attempts. The final attempt may have reused some of them, such as manifests and delete files, so those are not returned.
func (rw *Rewritten) Unused(superseded []string) []string {
	return withoutCommitted(slices.Clone(superseded), rw.staged, &rw.manifests)
}

// wasDropped reports whether a rebase has removed g from the commit, because other writers invalidated its rewrite.
func (rw *Rewritten) wasDropped(g planner.Group) bool { return hasResult(rw.dropped, g) }
