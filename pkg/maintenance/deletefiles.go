package maintenance

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/manifest"
	"compactor/pkg/rewrite"
	"compactor/pkg/rewrite/plan"
)

// countDeleteWork counts the delete files to remove or replace independently of the groups: files that
// apply to no data file and, with RewriteDeletes, position delete files that can be merged. tooLarge
// lists the partitions whose position deletes do not fit in memory.
func (c *compaction) countDeleteWork(tbl *table.Table, plan *plan.Plan) (files int, tooLarge []plan.Skip) {
	if c.opts.RewriteDeletes {
		files, tooLarge = plan.CountMergeableDeletes(tbl)
	}
	return files + len(plan.Unused), tooLarge
}

// countEqualityDeletes records the equality deletes that remain in live after subtracting removed.
func (s *StepReport) countEqualityDeletes(live plan.Totals, removed []iceberg.DataFile) {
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
		plan, err := c.plan.Replan(ctx, tbl)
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

// prepareDeleteRound is the prepareFunc of a delete round. A conflict causes it to run again.
func (c *compaction) prepareDeleteRound(ctx context.Context, tbl *table.Table, rep *RoundReport) (*preparedCommit, error) {
	c.moreDeletes = false
	plan, err := c.plan.Replan(ctx, tbl)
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

	change, err := rewrite.RewriteDeletes(ctx, tbl, plan, c.opts.RewriteDeletes)
	if err != nil {
		return nil, fmt.Errorf("change delete files of %s: %w", tableName(tbl), err)
	}
	if change.Empty() && len(plan.Malformed) == 0 {
		return nil, nil // Nothing to commit.
	}

	// If writers add deletes as fast as rounds merge them, the rest is left for the next run.
	shrinking := c.deleteBacklog == 0 || change.Remaining < c.deleteBacklog
	c.moreDeletes = change.Remaining > 0 && shrinking

	round := strconv.Itoa(rep.Round)
	return &preparedCommit{
		change: snapshotChange{round: round},
		stage: func(ctx context.Context, tbl *table.Table) (table.TableCommit, error) {
			return manifest.Replace(ctx, tbl, change.Changes(), time.Now(), c.snapshotSummary(round))
		},
		onCommit: func(res commitResult) {
			rep.SnapshotID, c.deleteBacklog = &res.snapshotID, change.Remaining
			removed := len(change.Unused) + len(change.Merged)
			c.rep.DeletesRemoved += removed
			c.rep.DeletesAdded += len(change.Added)
			c.rep.countEqualityDeletes(plan.Live, change.Unused)
			c.rep.ManifestsRepaired += len(plan.Malformed)
			c.Log.Info().Str("table", tableName(tbl)).Int("round", rep.Round).Int64("snapshot_id", res.snapshotID).
				Int("files_in", removed).Int("files_out", len(change.Added)).Msg("delete files committed")
		},
	}, nil
}
