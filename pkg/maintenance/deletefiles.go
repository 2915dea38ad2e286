package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
)

// countDeleteWork counts the delete files to remove or replace independently of the groups: files that
// apply to no data file and, with RewriteDeletes, position delete files that can be merged. tooLarge
// lists the partitions whose position deletes do not fit in memory.
func (c *compaction) countDeleteWork(tbl *table.Table, plan *planner.Plan) (files int, tooLarge []planner.Skip) {
	if c.opts.RewriteDeletes {
		merges := planner.NewMerges(tbl, plan)
		files, tooLarge = merges.Files(), merges.TooLarge
	}
	return files + len(plan.Unused), tooLarge
}

// countEqualityDeletes records the equality deletes that remain in live after subtracting removed.
func countEqualityDeletes(s *result.Step, live snapshot.Totals, removed []iceberg.DataFile) {
	s.EqualityFiles, s.EqualityKeys = live.EqualityFiles, live.EqualityRecords
	for _, df := range removed {
		if df.ContentType() == iceberg.EntryContentEqDeletes {
			s.EqualityFiles--
			s.EqualityKeys -= df.Count()
		}
	}
}

// runDeleteRounds runs rounds that only change delete files and repair manifests. It
// checks for work before acquiring the claim.
func (c *compaction) runDeleteRounds(ctx context.Context) error {
	if err := c.runConversionRounds(ctx); err != nil {
		return err
	}

	// Any committed rewrite has already removed unused delete files and repaired the manifests.
	committed := c.commits() - c.earlier.commits
	if !c.opts.RewriteDeletes && (committed > 0 || len(c.plan.Unused)+len(c.plan.Malformed) == 0) {
		return nil
	}

	for c.moreDeletes = true; c.moreDeletes; c.rounds++ {
		n := c.rounds + 1
		tbl, err := c.reload(ctx)
		if err != nil {
			return err
		}
		plan, err := tableplan.Replan(ctx, tbl, c.plan)
		if err != nil {
			return fmt.Errorf("plan %s: %w", tableName(tbl), err)
		}

		work, _ := c.countDeleteWork(tbl, plan)
		roundsExhausted := c.opts.MaxRounds > 0 && n > c.opts.MaxRounds
		if work+len(plan.Malformed) == 0 || roundsExhausted {
			return nil
		}
		if err := c.startRound(ctx, n, func() error { return c.runRound(ctx, n, c.prepareDeleteRound) }); err != nil {
			return err
		}
	}
	return nil
}

// prepareDeleteRound is the prepareFunc of a delete round.
func (c *compaction) prepareDeleteRound(ctx context.Context, tbl *table.Table, rep *result.Round) (*preparedCommit, error) {
	c.moreDeletes = false
	plan, err := tableplan.Replan(ctx, tbl, c.plan)
	if err != nil {
		return nil, fmt.Errorf("plan %s under the claim: %w", tableName(tbl), err)
	}
	if rep.Round == 1 {
		c.plan = plan
		c.reportPlan(tbl)
	}
	if work, _ := c.countDeleteWork(tbl, plan); work+len(plan.Malformed) == 0 {
		return nil, nil // Nothing to commit.
	}

	change, err := engine.RewriteDeletes(ctx, tbl, c.files, plan, c.opts.RewriteDeletes)
	if err != nil {
		return nil, fmt.Errorf("change delete files of %s: %w", tableName(tbl), err)
	}
	if change.Empty() && len(plan.Malformed) == 0 {
		return nil, nil // Nothing to commit.
	}

	w := &deleteCommit{compaction: c, round: strconv.Itoa(rep.Round), written: filePaths(change.Added), head: plan, change: change}
	return &preparedCommit{
		change:   snapshotChange{round: w.round},
		stage:    w.stage,
		onCommit: func(res commitResult) { w.recordCommit(rep, res.snapshotID) },
		rebaser:  w,
	}, nil
}

// deleteCommit is the work of one delete round. It implements rebaser.
type deleteCommit struct {
	compaction *compaction
	round      string
	written    []string // new delete files, including those that a rebase has dropped

	head      *planner.Plan // of the snapshot that change applies to
	change    engine.DeleteRewrite
	manifests manifest.Replacement
}

// verify does nothing, because rewrite.RewriteDeletes has read the new files back.
func (*deleteCommit) verify(context.Context, *table.Table) error { return nil }

func (w *deleteCommit) rebase(ctx context.Context, tbl *table.Table) (err error) {
	if w.head, err = tableplan.Refresh(ctx, tbl, w.head); err != nil {
		return fmt.Errorf("plan %s on its new head: %w", tableName(tbl), err)
	}
	if w.change, err = w.change.Rebase(ctx, tbl, w.head); err != nil {
		return fmt.Errorf("rebase delete files of %s: %w", tableName(tbl), err)
	}
	if w.change.Empty() && len(w.head.Malformed) == 0 {
		return fmt.Errorf("another writer has changed the same delete files of %s: %w", tableName(tbl), outcome.ErrConflict)
	}
	return nil
}

func (w *deleteCommit) stage(ctx context.Context, tbl *table.Table) (table.TableCommit, error) {
	return w.manifests.Stage(ctx, tbl, w.compaction.files.InBackground(ctx), w.change.Changes(), w.compaction.snapshotSummary(w.round))
}

func (w *deleteCommit) unusedFiles(superseded []string) []string {
	written := slices.Compact(slices.Concat(w.written, superseded)) // Deletion vectors share files.
	return withoutCommitted(written, w.change.Changes(), &w.manifests)
}

// withoutCommitted removes from paths the files that changes add and the manifests that were last staged.
func withoutCommitted(paths []string, changes manifest.FileChanges, manifests *manifest.Replacement) []string {
	added := make(map[string]bool)
	for _, a := range changes.Add {
		added[a.File.FilePath()] = true
	}
	return slices.DeleteFunc(paths, func(path string) bool { return added[path] || manifests.References(path) })
}

func (w *deleteCommit) recordCommit(rep *result.Round, snapshotID int64) {
	c, change := w.compaction, w.change

	// If writers add deletes as fast as rounds merge them, the rest is left for the next run.
	shrinking := c.deleteBacklog == 0 || change.Remaining < c.deleteBacklog
	c.moreDeletes, c.deleteBacklog = change.Remaining > 0 && shrinking, change.Remaining

	rep.SnapshotID = &snapshotID
	removed := len(change.Unused) + len(change.Merged)
	c.rep.DeletesRemoved += removed
	c.rep.DeletesAdded += len(change.Added)
	countEqualityDeletes(&c.rep, w.head.Live, change.Unused)
	c.rep.ManifestsRepaired += len(w.head.Malformed)

	c.Log.Info().Str("table", identString(c.ident)).Int("round", rep.Round).Int64("snapshot_id", snapshotID).
		Int("files_in", removed).Int("files_out", len(change.Added)).Msg("delete files committed")
}
