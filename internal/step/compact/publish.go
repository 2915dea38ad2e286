package compact

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

// ErrAlreadyPublished means that all outputs that were given to Publish are live.
var ErrAlreadyPublished = errors.New("all results were already published")

// Reproduce starts planning again with the options of an earlier plan. It yields the batches of base,
// the version that was planned. The sequence ends after an error.
func (c *Compaction) Reproduce(ctx context.Context, base *table.Table, o planner.Options) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		// The reproduced plan skips the same files as the original, and they have been reported.
		c.closeBatches()
		c.opts.Plan = o
		for c.batches = tableplan.NewBatches(o, c.opts.TempDir); c.batches.More(); {
			plan, err := c.batches.Next(ctx, base)
			if err != nil {
				yield(Batch{}, fmt.Errorf("plan %s: %w", c.committer.Name(), err))
				return
			}
			c.plan = plan
			if !yield(Batch{Plan: plan, IsLast: !c.batches.More()}, nil) {
				return
			}
		}
	}
}

// Batch is a part of a reproduced plan.
type Batch struct {
	Plan   *planner.Plan
	IsLast bool
}

// Publish checks groups of the current batch that were rewritten elsewhere against base, the version that
// they were planned on, and commits them on the head of the branch. No output is older than plannedAt.
//
// It returns ErrAlreadyPublished if all outputs are live, and ErrSkipped if other writers have
// invalidated all groups.
func (c *Compaction) Publish(ctx context.Context, current, base *table.Table, results []engine.Result, plannedAt time.Time) error {
	results, err := c.Tally.filterSucceeded(results)
	if err != nil || len(results) == 0 {
		return err
	}
	for _, r := range results {
		c.plan.Loader.Watch(r.Outputs)
	}

	// Manifests that are read now need not be read again under the claim.
	head, err := tableplan.Refresh(ctx, current, c.plan)
	if err != nil {
		return fmt.Errorf("plan %s: %w", c.committer.Name(), err)
	}
	if c.Tally.Commits() == 0 {
		c.Tally.setTableSize(head.Live)
	}
	results = slices.DeleteFunc(slices.Clone(results), func(r engine.Result) bool { return isLive(head, r.Outputs) })
	if len(results) == 0 {
		return ErrAlreadyPublished
	}

	return c.committer.RunOnce(ctx, commit.ClaimCommit, func(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
		r.UseEarlierFiles(outputSizes(results), plannedAt)
		checked, err := checkRewrite(ctx, c, base, r, slices.Clone(results))
		return publishedCommit{rewriteCommit: checked, submitted: results}, err
	})
}

// PublishDeletes converts and merges the delete files of the current batch, as the reproduced plan specifies. It does
// not while results are outstanding, which new position deletes could invalidate.
func (c *Compaction) PublishDeletes(ctx context.Context) error {
	if len(c.Tally.left) == 0 {
		return c.executeDeletes(ctx)
	}

	const note = "equality deletes were not converted, because groups are left; publish their results, or run compactor compact"
	if rep := &c.committer.Result; c.opts.Plan.ConvertDeletes && c.plan.Live.EqualityFiles > 0 && !slices.Contains(rep.Notes, note) {
		rep.Notes = append(rep.Notes, note)
	}
	return nil
}

// outputSizes returns the recorded size of each output, by path.
func outputSizes(results []engine.Result) map[string]int64 {
	sizes := map[string]int64{}
	for _, r := range results {
		for _, df := range r.Outputs {
			sizes[df.FilePath()] = df.FileSizeBytes()
		}
	}
	return sizes
}

// publishedCommit is a rewriteCommit whose groups another process rewrote. It does not delete the
// outputs of dropped groups, which a concurrent Publish may have committed.
type publishedCommit struct {
	*rewriteCommit

	submitted []engine.Result // all groups, including any that a rebase drops
}

// Rebase never returns commit.ErrInvalidated, because this process cannot prepare the work again.
func (p publishedCommit) Rebase(ctx context.Context, tbl *table.Table) error {
	if err := p.rewriteCommit.Rebase(ctx, tbl); !errors.Is(err, commit.ErrInvalidated) {
		return err
	}

	// No group is left. That is expected if a concurrent Publish committed the same results.
	for _, r := range p.submitted {
		if !isLive(p.plan, r.Outputs) {
			return fmt.Errorf("every group was changed by other writers: %w", outcome.ErrSkipped)
		}
	}
	return ErrAlreadyPublished
}

// isLive reports whether the plan's snapshot already contains all outputs of a group.
func isLive(p *planner.Plan, outputs []iceberg.DataFile) bool {
	return p.Snapshot != nil && len(outputs) > 0 &&
		!slices.ContainsFunc(outputs, func(df iceberg.DataFile) bool { return p.Snapshot.ByPath[df.FilePath()] == nil })
}
