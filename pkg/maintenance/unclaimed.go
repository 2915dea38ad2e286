package maintenance

import (
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// maxDiscardedRounds is how many consecutive rounds may end in errAllGroupsChanged.
const maxDiscardedRounds = 3

// maxTotalDiscardedRounds limits such rounds over the whole step. Each causes a new plan, which can add
// work, so a busy writer could otherwise keep the step from ending.
const maxTotalDiscardedRounds = 20

// errAllGroupsChanged ends a round whose work was entirely invalidated by concurrent commits.
var errAllGroupsChanged = errors.New("other writers changed every group while it was being rewritten")

// runUnclaimedRound rewrites and verifies the next groups without the claim, and acquires it only for
// the commit. If no group can be rebased, the next round makes a new plan.
func (c *compaction) runUnclaimedRound(ctx context.Context, n int) error {
	base, err := c.reload(ctx)
	if err != nil {
		return err
	}

	written, writtenAt := tableio.New(), wallClockNow()
	defer written.Close()
	c.files = written
	work, err := c.rewriteGroups(ctx, base, n)
	if err == nil && work != nil {
		err = work.verify(ctx, base)
	}
	if err != nil || work == nil {
		c.deleteUncommitted(ctx, base, written.Created())
		return err
	}

	originalPlan, handedOver := c.plan, false
	err = c.runRound(ctx, n, func(_ context.Context, _ *table.Table, rep *result.Round) (*preparedCommit, error) {
		if handedOver {
			return nil, errAllGroupsChanged // The failed commit has already cleaned up the files.
		}

		// From here on the round owns the files, because only it knows whether they are safe to delete.
		c.files.Adopt(written)
		handedOver = true

		prepared := work.prepare(rep)
		prepared.rebaser, prepared.writtenAt = unclaimedRewrite{work}, writtenAt
		return prepared, nil
	})
	if !handedOver {
		c.deleteUncommitted(ctx, base, written.Created())
	}
	if !errors.Is(err, errAllGroupsChanged) {
		c.discardedRounds = 0
		return err
	}

	// Rebasing may have emptied the plan. Restore it so that another round runs and replans.
	c.plan = originalPlan
	c.discardedRounds++
	commits, _ := c.rep.Committed()
	total := len(c.rep.Rounds) - commits
	if c.discardedRounds < maxDiscardedRounds && total < maxTotalDiscardedRounds {
		return nil
	}
	return fmt.Errorf("%w, %d times; set compact.claim_scope to work to hold the claim during the rewrite: %w",
		err, total, outcome.ErrPartial)
}

// unclaimedRewrite is the rebaser for groups that were rewritten and verified without the claim.
type unclaimedRewrite struct{ work *rewriteCommit }

// verify rebases, because the table may have changed before the claim was acquired.
func (u unclaimedRewrite) verify(ctx context.Context, tbl *table.Table) error {
	return u.rebase(ctx, tbl)
}

// rebase hides ErrConflict, which would make runRound prepare the work again under the claim.
func (u unclaimedRewrite) rebase(ctx context.Context, tbl *table.Table) error {
	err := u.work.rebase(ctx, tbl)
	if errors.Is(err, outcome.ErrConflict) {
		return errAllGroupsChanged
	}
	return err
}

func (u unclaimedRewrite) unusedFiles(superseded []string) []string {
	return u.work.unusedFiles(superseded)
}
