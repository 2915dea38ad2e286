package maintenance

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

// maxPasses bounds how often one step surveys a table to which writers keep adding work.
const maxPasses = 8

// earlierBatches is what the report held when the current batch was planned.
type earlierBatches struct {
	groups, commits int
	skipped         []planner.Skip
}

func (c *compaction) commits() int {
	commits, _ := c.rep.Committed()
	return commits
}

// startPass begins a pass over all batches of the table. It will find the skipped files again.
func (c *compaction) startPass(o planner.Options) {
	c.closeBatches()
	c.batches, c.rep.Skipped = tableplan.NewBatches(o, c.TempDir), nil
}

func (c *compaction) closeBatches() {
	if c.batches == nil {
		return
	}
	if err := c.batches.Close(); err != nil {
		c.Log.Warn().Err(err).Str("table", identString(c.ident)).Msg("cannot remove a temporary file")
	}
	c.batches = nil
}

// planNextWork plans batches until one has work, and reports whether it found one. It may survey the
// table, so the claim must not be held.
func (c *compaction) planNextWork(ctx context.Context, tbl *table.Table) (found bool, err error) {
	for !found && c.batches.More() {
		next, err := c.batches.Next(ctx, tbl)
		if err == nil && c.opts.DryRun && !c.opts.ManifestsOnly {
			err = engine.Inspect(ctx, tbl, next)
		}
		if err != nil {
			return false, fmt.Errorf("plan %s: %w", tableName(tbl), err)
		}

		c.plan, c.deleteBacklog = next, 0
		c.earlier = earlierBatches{groups: c.rep.Groups, commits: c.commits(), skipped: c.rep.Skipped}
		found = len(next.Groups)+c.reportPlan(tbl)+len(next.Malformed) > 0
	}
	return found, nil
}

// forEachBatch calls visit with c.plan set to the current batch, and to each later one that has work.
func (c *compaction) forEachBatch(ctx context.Context, tbl *table.Table, visit func() error) error {
	for {
		if err := visit(); err != nil {
			return err
		}
		if found, err := c.planNextWork(ctx, tbl); !found || err != nil {
			return err
		}
	}
}

// runBatches commits the work of the current batch and of all later ones. Where batches divided a
// partition, further passes combine what they left over, so that the next run has nothing to do.
func (c *compaction) runBatches(ctx context.Context) error {
	err := c.runRounds(ctx)
	for pass, commitsBefore := 1, 0; err == nil; pass++ {
		if err := c.finishPass(ctx); err != nil {
			return err
		}

		mayHaveLeftovers := c.commits() > commitsBefore && (c.batches.Divided() || pass > 1 && !c.plan.IsBatch())
		limited := pass == maxPasses || c.rep.GroupsLeft > 0 || c.opts.Plan.MaxFiles > 0
		if !mayHaveLeftovers || limited || len(c.rep.Failed) > 0 {
			return c.summarize()
		}

		o := c.opts.Plan
		o.RewriteAll, commitsBefore = false, c.commits()
		c.startPass(o)
	}
	return err
}

// finishPass commits the work of the batches that have not been planned, or until MaxRounds is reached.
func (c *compaction) finishPass(ctx context.Context) error {
	for c.batches.More() && c.rep.GroupsLeft == 0 {
		tbl, err := c.reload(ctx)
		if err != nil {
			return err
		}
		if found, err := c.planNextWork(ctx, tbl); !found || err != nil {
			return err
		}
		if err := c.runRounds(ctx); err != nil {
			return err
		}
	}
	return nil
}

// prefetchManifests reads a large table's new manifests, including those of the previous round, before
// the claim is acquired.
func (c *compaction) prefetchManifests(ctx context.Context) error {
	if !c.plan.IsBatch() {
		return nil
	}
	tbl, err := c.reload(ctx)
	if err != nil {
		return err
	}
	if err := c.plan.Loader.Prefetch(ctx, tbl); err != nil {
		return fmt.Errorf("plan %s: %w", tableName(tbl), err)
	}
	return nil
}
