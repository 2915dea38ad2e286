// Package orphans is the step that deletes the files that a table does not reference. Package gc finds and deletes
// them. This package holds the claim during the deletes, and commits nothing.
package orphans

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
)

// Run purges the files of a table's trash whose grace period has ended, and then finds and removes the table's orphans.
// tbl may have been loaded without the claim, because the orphans are checked again under the claim before they are
// deleted. The result describes the step also after an error.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o gc.OrphanOptions) (result.Step, error) {
	cfg, tbl = cfg.WithLocations(tbl, o.Locations)
	head := tbl.CurrentSnapshot()
	tbl = branchview.Main(tbl)
	committer := commit.Begin(cfg, result.StepOrphans, tbl)
	committer.Result.Orphans = &result.Orphans{Roots: []string{}, DryRun: o.DryRun}

	// The trash and the orphans are independent, so a problem with one does not stop the work on the other.
	purged, purgeErr := gc.PurgeTrash(ctx, committer.Ownership, tbl, gc.PurgeOptions{
		DeleteOptions: o.DeleteOptions, All: o.EmptyTrash, DryRun: o.DryRun, MetadataOnly: o.MetadataOnly,
	})
	err := explainUnlistable(search(ctx, committer, tbl, head, o))
	if purgeErr != nil && (err == nil || outcome.LimitationOf(err) != "") {
		err = purgeErr
	}
	committer.Result.Orphans.Trash.Purge = purged
	purged.AddTo(&committer.Result, o.DryRun)
	return committer.End(ctx, err)
}

// search finds the orphans of tbl, deletes them unless this is a dry run, and adds the counts to the committer's
// result. It also aborts abandoned multipart uploads. head matters only with o.Measure: it is the snapshot whose files
// count as live data, or nil.
func search(ctx context.Context, committer *commit.Committer, tbl *table.Table, head *table.Snapshot, o gc.OrphanOptions) (err error) {
	plan := gc.NewOrphans(committer.Ownership, o, committer.Log)
	if o.Measure {
		err = plan.Measure(ctx, tbl, head)
	} else {
		err = plan.Find(ctx, tbl)
	}
	if err == nil {
		plan.AbortUploads()
		err = remove(ctx, committer, plan, o)
	}
	*committer.Result.Orphans = plan.Counts()
	committer.Result.Notes = append(committer.Result.Notes, plan.Notes()...)
	return err
}

// remove deletes the orphans of plan under the claim or, in a dry run, lists them. It then sets the outcome of the
// step.
func remove(ctx context.Context, committer *commit.Committer, plan *gc.Orphans, o gc.OrphanOptions) error {
	switch {
	case plan.Remaining() == 0:
		return committer.Conclude(outcome.NothingToDo, result.NoOrphans)
	case o.DryRun:
		plan.List()
		committer.Result.Limits.Deletes = o.Budget.Limit()
		return committer.Conclude(outcome.Planned, result.OrphansPlanned)
	}

	// Delete orphans until none remain, a round fails, or a round or delete limit is reached.
	err := committer.Run(ctx, commit.ClaimWork, &rounds{committer: committer, plan: plan, budget: o.Budget})
	plan.Close(ctx)
	if err != nil {
		return err
	}

	committer.Result.Limits.Rounds = committer.Config().MaxRounds
	if o.Budget.IsExhausted() {
		committer.Result.Limits.Deletes = o.Budget.Limit()
	}
	switch {
	case plan.Counts().Failed > 0:
		return committer.ConcludeWithError(result.OrphansDeleted, outcome.ErrPartial)
	case plan.Counts().Found == 0: // All have turned out to be archived or gone.
		return committer.Conclude(outcome.NothingToDo, result.NoOrphans)
	case len(committer.Result.Rounds) == 0:
		return committer.Conclude(outcome.Deferred, result.OrphansDeleted)
	}
	return committer.Conclude(outcome.Done, result.OrphansDeleted)
}

// rounds is the commit.Work that deletes orphans. In each round, it deletes orphans under the claim, and commits
// nothing. If the trash is used, it copies them there between the rounds, without the claim.
type rounds struct {
	committer *commit.Committer
	plan      *gc.Orphans
	budget    *gc.Budget
	// hasStaged is true once the step has begun to copy orphans to the trash. Until then, a chunk of orphans is copied
	// even if the step's time is up, so that the step makes progress.
	hasStaged bool
}

// Pending reports whether another round has orphans to delete. If necessary, it first copies the next chunk of orphans
// to the trash, while the claim is not held.
//
// If the step is out of time, it copies no further chunk, but a chunk that was copied still gets its round. The first
// chunk is copied in any case, so that every search makes progress.
func (rs *rounds) Pending(ctx context.Context) (bool, error) {
	for rs.plan.NeedsCopy() {
		if err := rs.committer.CheckTime(ctx); err != nil && rs.hasStaged {
			return false, err
		}
		rs.hasStaged = true

		failures, err := rs.plan.CopyToTrash(ctx)
		rs.report(failures)
		if err != nil {
			return false, err
		}
		rs.committer.AllowOvertime()
	}
	return rs.hasWork(), nil
}

// hasWork reports whether orphans are ready to be deleted, and the delete budget allows more deletes.
func (rs *rounds) hasWork() bool { return rs.plan.IsReady() && !rs.budget.IsExhausted() }

// Prepare deletes orphans under the claim of r, and returns no work to commit. It first reads the commits since the
// search, because a writer may have added one of the files to the table. A file is deleted only while the claim has
// been held without a break since that check. Prepare stops when another batch would exceed MaxHold, or when the round
// yields.
func (rs *rounds) Prepare(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	if err := rs.plan.Recheck(ctx, r.Table); err != nil {
		return nil, err
	}

	for rs.hasWork() {
		started := time.Now()
		if err := r.Guard(ctx, rs.deleteBatch); err != nil {
			return nil, err
		}

		// Assume that the next batch takes as long as this batch.
		if maxHold := rs.committer.Config().MaxHold; maxHold > 0 && r.Elapsed()+time.Since(started) > maxHold {
			break
		}
	}
	return nil, nil
}

// deleteBatch deletes the next batch of orphans before deadline, and adds the failed deletes to the step's result.
func (rs *rounds) deleteBatch(ctx context.Context, deadline time.Time) error {
	failures, err := rs.plan.DeleteBatch(ctx, deadline)
	rs.report(failures)
	return err
}

// report adds failures to the step's result. They are the orphans for which the copy to the trash or the delete has
// failed.
func (rs *rounds) report(failures []store.DeleteFailure) {
	for _, f := range failures {
		rs.committer.Result.AddFailedFile(f.Path, f.Err)
	}
}

// explainUnlistable reports a catalog or store without list requests as a limitation of the setup
// rather than a failure, because a retry cannot help. Other errors are returned unchanged.
func explainUnlistable(err error) error {
	if !errors.Is(err, store.ErrListNotSigned) && !errors.Is(err, store.ErrListUnsupported) {
		return err
	}
	return outcome.WithLimitation(outcome.LimitationListing, fmt.Errorf("orphan removal needs to list the table's files: %w: %w", err, outcome.ErrSkipped))
}
