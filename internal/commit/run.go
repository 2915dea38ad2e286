package commit

import (
	"context"
	"errors"
	"fmt"

	"compactor/internal/backoff"
)

// Run commits work in rounds, until work has nothing pending, a round fails, the step's time is up, or Config.MaxRounds
// is reached. All calls on a committer share that limit. scope is the part of each round that the claim covers.
//
// The error may wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous, ErrIntegrity, ErrSkipped or the error of
// Config.BeforeRound. It wraps ErrPartial if other writers keep the step from committing.
func (c *Committer) Run(ctx context.Context, scope Scope, work Work) error {
	c.allowsOvertime = false
	for c.cfg.MaxRounds == 0 || c.countedRounds < c.cfg.MaxRounds {
		if pending, err := work.Pending(ctx); err != nil || !pending {
			return err
		}

		n := c.nextRound()
		if err := c.admitRound(ctx); err != nil {
			return fmt.Errorf("before round %d: %w", n, err)
		}

		c.deleteRejected(ctx)
		err := c.newRound().execute(ctx, scope, work.Prepare)

		// Requeued work gets another round even if time is up. The next run would not know why this round was
		// discarded, and would lose the same work again.
		c.allowsOvertime = errors.Is(err, ErrRequeued)
		if err := c.afterRound(ctx, n, err); err != nil {
			return fmt.Errorf("round %d: %w", n, err)
		}
	}
	return nil
}

// admitRound returns an error if Run must start no further round, because ctx is done or the step's time is up.
func (c *Committer) admitRound(ctx context.Context) error {
	isFirst := !c.hasRun
	c.hasRun = true

	err := c.CheckTime(ctx)
	switch {
	case err == nil || ctx.Err() != nil: // Cancellation has no exceptions.
		return err
	case isFirst: // Every step makes some progress.
		return nil
	case c.allowsOvertime && !c.isOvertime:
		c.isOvertime = true
		return nil
	default:
		return err
	}
}

// RunOnce makes at most one commit, of the work that prepare returns; see Work.Prepare. It calls prepare again in a new
// round if other writers invalidate the work, or if prepare returns ErrYielded. Unlike Run, it checks neither
// Config.MaxRounds nor Config.BeforeRound before a round. Otherwise it returns the same errors as Run.
func (c *Committer) RunOnce(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	c.deleteRejected(ctx)
	for {
		r := c.newRound()
		roundErr := r.execute(ctx, scope, prepare)
		if err := c.afterRound(ctx, r.Number, roundErr); err != nil {
			return err
		}
		if roundErr == nil {
			return nil
		}
	}
}

// AllowOvertime lets the next round of Run start even if the step's time is up (Config.BeforeRound). A step gets at
// most one such round. Work.Pending calls it after costly preparations that would otherwise be lost, such as copying
// orphans to the trash.
func (c *Committer) AllowOvertime() { c.allowsOvertime = true }

// IsOvertime reports whether the step has started the one extra round that it may get after its time is up
// (Config.BeforeRound). A step gets that round if the previous round ended with ErrRequeued, or if it has called
// AllowOvertime.
func (c *Committer) IsOvertime() bool { return c.isOvertime }

// nextRound returns the number of the next round. It counts only the rounds that the step's result lists, which omits
// those that never got the claim; see Round.end.
func (c *Committer) nextRound() int { return len(c.Result.Rounds) + 1 }

// CheckTime returns an error if the step should start no further work: ctx is done, or Config.BeforeRound reports that
// the step's time is up.
func (c *Committer) CheckTime(ctx context.Context) error {
	if ctx.Err() != nil || c.cfg.BeforeRound == nil {
		return context.Cause(ctx)
	}
	return c.cfg.BeforeRound()
}

// afterRound decides whether the step continues after round n has ended with err, which is nil after a success. It
// returns nil if another round may follow, and otherwise the error that ends the step. If the round was invalidated or
// has yielded, afterRound spends a retry and waits for the backoff.
func (c *Committer) afterRound(ctx context.Context, n int, err error) error {
	// Only an invalidation or a yield can be retried. A round counts toward Config.MaxRounds unless it was invalidated,
	// never acquired the claim, or ran only because of late deletes.
	gotClaim := c.nextRound() > n // The result lists only such rounds.
	switch {
	case errors.Is(err, ErrInvalidated):
		c.Log.Warn().Err(err).Int("round", n).Msg("other writers invalidated the round's work")
		c.Result.Notes = append(c.Result.Notes, fmt.Sprintf("round %d was discarded: %v", n, err))
	case err != nil && !errors.Is(err, ErrYielded):
		return err
	case gotClaim && !c.isWatchingLateDeletes:
		c.countedRounds++
	}

	// Progress restores the budget of retries. Any other round spends from it.
	if err == nil || errors.Is(err, ErrRequeued) {
		c.retries.reset()
		return nil
	}
	if err := c.checkLag(ctx, err); err != nil {
		return err
	}
	delay, allowed := c.retries.spend(err)
	if !allowed {
		return c.retries.exhausted(err)
	}
	return backoff.Wait(ctx, delay)
}
