package compact

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/tablename"
)

// deleteRounds is the commit.Work that removes and merges the delete files of the current batch, and
// repairs its manifests.
type deleteRounds struct {
	compaction *Compaction

	finished bool
	skipped  []planner.Skip // delete files that the last round could not read
	backlog  int            // merges that the last round left
}

// Pending looks for work before the claim is acquired.
func (w *deleteRounds) Pending(ctx context.Context) (bool, error) {
	if w.finished {
		return false, nil
	}

	c := w.compaction
	tbl, err := c.committer.Reload(ctx)
	if err != nil {
		return false, err
	}
	plan, err := tableplan.Replan(ctx, tbl, c.plan)
	if err != nil {
		return false, fmt.Errorf("plan %s: %w", c.committer.Name(), err)
	}
	return planner.NewMerges(tbl, plan, nil).Files()+len(plan.Unused)+len(plan.Malformed) > 0, nil
}

func (w *deleteRounds) Prepare(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	c, tbl := w.compaction, r.Table
	plan, err := tableplan.Replan(ctx, tbl, c.plan)
	if err != nil {
		return nil, fmt.Errorf("plan %s under the claim: %w", c.committer.Name(), err)
	}
	if r.Number == 1 {
		c.adopt(tbl, plan)
	}

	// The engine reads the new files back.
	change, err := engine.RewriteDeletes(ctx, tbl, r.Files, plan, planner.NewMerges(tbl, plan, nil))
	if err != nil {
		return nil, fmt.Errorf("change delete files of %s: %w", c.committer.Name(), err)
	}
	if err := r.CheckNotExpired(ctx, errorsOf(change.Skipped)...); err != nil {
		return nil, err
	}
	w.skipped = SkipReasons(c.committer.Name(), change.Skipped)
	w.finished = change.Empty() && len(plan.Malformed) == 0
	if w.finished {
		return nil, nil
	}
	return &deleteCommit{rounds: w, round: r, written: r.Files.Created(), head: plan, change: change}, nil
}

// deleteCommit is the commit.Prepared of a delete round.
type deleteCommit struct {
	rounds  *deleteRounds
	round   *commit.Round
	written []string // new delete files, including those of merges that were skipped or dropped

	head      *planner.Plan // of the snapshot that change applies to
	change    engine.DeleteRewrite
	manifests manifest.Replacement
}

func (w *deleteCommit) Rebase(ctx context.Context, tbl *table.Table) (err error) {
	if w.head, err = tableplan.Refresh(ctx, tbl, w.head); err != nil {
		return fmt.Errorf("plan %s on its new head: %w", tablename.Of(tbl), err)
	}
	if w.change, err = w.change.Rebase(ctx, tbl, w.head); err != nil {
		return fmt.Errorf("rebase delete files of %s: %w", tablename.Of(tbl), err)
	}
	if w.change.Empty() && len(w.head.Malformed) == 0 {
		return commit.Invalidatedf("another writer has changed the same delete files of %s", tablename.Of(tbl))
	}
	return nil
}

func (w *deleteCommit) Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	if err := w.rounds.compaction.keepLostDeletes(ctx, tbl, w.head, w.change.Changes()); err != nil {
		return table.TableCommit{}, nil, err
	}
	staged, err := w.manifests.Stage(ctx, tbl, w.round.Files.InBackground(ctx), w.change.Changes(), w.round.Summary(tbl))
	return staged, w.round.NewSnapshot(), err
}

func (w *deleteCommit) Committed(snapshotID int64) {
	// If writers add deletes as fast as rounds merge them, the rest is left for the next run.
	rounds, remaining := w.rounds, w.change.Remaining
	shrinking := rounds.backlog == 0 || remaining < rounds.backlog
	rounds.finished = remaining == 0 || !shrinking
	rounds.backlog = remaining

	c := rounds.compaction
	removed := slices.Concat(w.change.Unused, w.change.Merged)
	w.round.Result.SnapshotID = &snapshotID
	c.Tally.commitDeletes(w.head, removed, w.change.Added)
	c.committer.Log.Info().Int("round", w.round.Number).Int64("snapshot_id", snapshotID).
		Int("files_in", len(removed)).Int("files_out", len(w.change.Added)).Msg("delete files committed")
}

func (w *deleteCommit) Unused(superseded []string) []string {
	return withoutCommitted(slices.Concat(w.written, superseded), w.change.Changes(), &w.manifests)
}
