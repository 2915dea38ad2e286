package repair

import (
	"context"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// DiscardCommits moves metadata files that the operator has declared to be failed commits to the trash, where they stay
// for a week. As long as such files are in place, they can stop maintenance, because they look like commits through
// another catalog. The files that only those commits reference become orphans.
//
// names holds file names or full locations. DiscardCommits commits nothing, and ignores all options except DryRun.
func DiscardCommits(ctx context.Context, cfg commit.Config, tbl *table.Table, names []string, o Options) (result.Step, error) {
	committer := commit.Begin(cfg, result.StepRepair, tbl)
	plan, err := gc.PlanDiscard(ctx, committer.Ownership, tbl, names)
	if err != nil {
		return committer.End(ctx, err)
	}

	// Under the claim, no writer that uses it is between storing its metadata file and updating the catalog.
	discard := func(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
		if r.Table.MetadataLocation() != tbl.MetadataLocation() {
			return nil, fmt.Errorf("%s has a new commit, so nothing was discarded; maintenance can continue without this command: %w", committer.Name(), outcome.ErrSkipped)
		}
		return nil, r.Guard(ctx, func(ctx context.Context, deadline time.Time) error {
			ctx, cancel := context.WithDeadline(ctx, deadline)
			defer cancel()
			return plan.Execute(ctx)
		})
	}
	if !o.DryRun {
		if err := committer.RunOnce(ctx, commit.ClaimWork, discard); err != nil {
			return committer.End(ctx, err)
		}
	}
	return committer.End(ctx, conclude(committer, result.Repair{Fixes: []result.Problem{}, Remaining: []result.Problem{}, Discarded: plan.Paths}, o))
}
