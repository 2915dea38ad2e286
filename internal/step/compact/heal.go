package compact

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/survivor"
)

// maxHealings limits how often a step heals lost deletes and continues, so that writers that keep losing deletes cannot
// keep it from ending.
const maxHealings = 10

// canHeal reports whether err only reports lost deletes that the step should try to heal.
func (c *Compaction) canHeal(err error) bool {
	return errors.Is(err, check.ErrHealable) && !c.opts.DryRun && c.healings < maxHealings
}

// healAndPlan heals the table's lost deletes, and then calls Plan on the healed table.
func (c *Compaction) healAndPlan(ctx context.Context) (due bool, err error) {
	if err := c.heal(ctx); err != nil {
		return false, err
	}
	tbl, err := c.committer.Reload(ctx)
	if err != nil {
		return false, err
	}
	c.committer.Result.Groups = 0 // The new plan replaces the first.
	return c.Plan(ctx, tbl)
}

// heal deletes the rows that lost deletes have missed, and records those deletes as resolved in the same snapshot. A
// lost delete is a position delete that a writer committed after its data file had been replaced. heal searches without
// the claim, and searches again if other writers change the rows before it commits. A crash leaves only orphan files.
//
// It heals all lost deletes or none. The error wraps ErrBroken if an operator must correct the rows.
func (c *Compaction) heal(ctx context.Context) error {
	c.healings++
	return c.committer.RunOnce(ctx, commit.ClaimCommit, func(ctx context.Context, r *commit.Round) (_ commit.Prepared, err error) {
		if r.Table, err = c.committer.Reload(ctx); err != nil {
			return nil, err
		}
		survivors, err := c.findSurvivors(ctx, r.Table)
		if err != nil || survivors == nil {
			return nil, err
		}

		// Write the deletes now, so that the claim usually covers only the manifests.
		if _, err := survivors.Changes(ctx, r.Table, r.Files); err != nil {
			return nil, fmt.Errorf("write the deletes that heal %s: %w", c.committer.Name(), err)
		}
		return &healingCommit{compaction: c, round: r, survivors: survivors, written: r.Files.Created()}, nil
	})
}

// previewHealing completes a dry run on a table with lost deletes. It searches like heal, and fails in the same cases.
func (c *Compaction) previewHealing(ctx context.Context, tbl *table.Table) error {
	survivors, err := c.findSurvivors(ctx, tbl)
	if err == nil {
		err = c.preview(ctx, tbl)
	}
	if err == nil && survivors != nil {
		c.committer.Result.Plan.Healing = result.Healing{Commits: len(writesOf(survivors.Lost)), Rows: survivors.Rows()}
	}
	return err
}

// findSurvivors returns the rows that the lost deletes of tbl have missed, or nil if there are no lost deletes. It only
// reads.
func (c *Compaction) findSurvivors(ctx context.Context, tbl *table.Table) (*survivor.Survivors, error) {
	lost, err := check.FindLostDeletes(ctx, tbl, check.LostDeleteOptions{After: c.checkedSequence})
	if err != nil || len(lost) == 0 {
		return nil, err
	}
	var deletes []engine.LostDelete
	for _, l := range lost {
		if !l.MayHeal {
			return nil, check.LostDeleteError(ctx, tbl, lost)
		}
		deletes = append(deletes, lostDeleteOf(l))
	}

	// A wait for an unpublished branch ends. A table that cannot be written stays wrong until an operator acts.
	err = c.committer.CheckWritable(ctx, tbl)
	if outcome.LimitationOf(err) == outcome.LimitationUnpublishedBranch {
		c.committer.Result.Notes = append(c.committer.Result.Notes, "a delete was lost, and its rows stay visible until the wait ends")
	} else if errors.Is(err, outcome.ErrSkipped) {
		err = check.UnhealedError(ctx, tbl, lost, err)
	}
	if err != nil {
		return nil, err
	}

	survivors, err := survivor.Find(ctx, c.rewriter.NewRowReader(), tbl, deletes)
	switch {
	case survivor.PreventsHealing(err):
		return nil, check.UnhealedError(ctx, tbl, lost, err)
	case err != nil:
		return nil, fmt.Errorf("search for the rows of lost deletes in %s: %w", c.committer.Name(), err)
	}
	return survivors, nil
}

// healingCommit is the commit.Prepared that deletes the survivors of lost deletes.
type healingCommit struct {
	compaction *Compaction
	round      *commit.Round

	survivors *survivor.Survivors
	written   []string // the delete files that were written before the first request

	changes   manifest.FileChanges // of the latest request
	manifests manifest.Replacement
}

// Rebase returns commit.ErrInvalidated if the commits in tbl call for another search.
func (h *healingCommit) Rebase(ctx context.Context, tbl *table.Table) error {
	err := h.survivors.Rebase(ctx, tbl)
	if errors.Is(err, engine.ErrChanged) || errors.Is(err, survivor.ErrUndecidable) {
		return commit.Invalidatedf("%v", err)
	}
	return err
}

func (h *healingCommit) Stage(ctx context.Context, tbl *table.Table) (_ table.TableCommit, _ commit.Change, err error) {
	if h.changes, err = h.survivors.Changes(ctx, tbl, h.round.Files); err != nil {
		return table.TableCommit{}, nil, fmt.Errorf("heal lost deletes: %w", err)
	}
	staged, err := h.manifests.Stage(ctx, tbl, h.round.Files.InBackground(ctx), h.changes, resolvingSummary(h.round, tbl, h.survivors.Lost))
	return staged, h.round.NewSnapshot(), err
}

func (h *healingCommit) Committed(snapshotID int64) {
	h.round.Result.SnapshotID = &snapshotID
	committer, writes := h.compaction.committer, writesOf(h.survivors.Lost)
	committer.Result.Healed.Commits += len(writes)
	committer.Result.Healed.Rows += h.survivors.Rows()
	committer.Log.Info().Int64("snapshot_id", snapshotID).Ints64("healed_snapshots", writes).Int64("rows", h.survivors.Rows()).Msg("lost deletes healed")
}

// Unused returns the files that the round wrote, but that the committed snapshot does not reference.
func (h *healingCommit) Unused(superseded []string) []string {
	return withoutCommitted(slices.Concat(h.written, superseded), h.changes, &h.manifests)
}
