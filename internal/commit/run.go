package commit

import (
	"context"
	"errors"
	"fmt"

	"compactor/internal/backoff"
)

// Run runs rounds until work has nothing pending, a round fails, or Config.MaxRounds is reached. All
// calls on a committer share that limit.
//
// The error may wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous, ErrIntegrity, ErrSkipped or, if
// other writers keep the step from committing, ErrPartial.
func (c *Committer) Run(ctx context.Context, scope Scope, work Work) error {
	c.allowsOvertime = false
	for c.cfg.MaxRounds == 0 || c.countedRounds < c.cfg.MaxRounds {
		if pending, err := work.Pending(ctx); err != nil || !pending {
			return err
		}

		n := c.nextRound()
		isFirst := !c.hasRun
		c.hasRun = true
		if err := c.CheckTime(ctx); err != nil && (!isFirst || ctx.Err() != nil) {
			if !c.allowsOvertime || c.isOvertime || ctx.Err() != nil {
				return fmt.Errorf("before round %d: %w", n, err)
			}
			c.isOvertime = true
		}

		err := c.newRound().execute(ctx, scope, work.Prepare)
		// The next run would not know why this round was discarded, and would lose the same work again.
		c.allowsOvertime = errors.Is(err, ErrRequeued)
		if err := c.afterRound(ctx, n, err); err != nil {
			return fmt.Errorf("round %d: %w", n, err)
		}
	}
	return nil
}

// RunOnce makes at most one commit, regardless of Config.MaxRounds and Config.BeforeRound. prepare is
// as in Work. It returns the same errors as Run.
func (c *Committer) RunOnce(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	for {
		r := c.newRound()
		roundErr := r.execute(ctx, scope, prepare)
		if err := c.afterRound(ctx, r.Number, roundErr); err != nil || roundErr == nil {
			return err
		}
	}
}

// AllowOvertime lets the next round start even if Config.BeforeRound ends the step, at most once in a step. Work.Pending
// calls it after costly preparations that would otherwise be lost.
func (c *Committer) AllowOvertime() { c.allowsOvertime = true }

// IsOvertime reports whether Config.BeforeRound has ended the step, which has one more round for requeued or prepared work.
func (c *Committer) IsOvertime() bool { return c.isOvertime }

// nextRound returns the number of the next round. Only rounds that acquire the claim count.
func (c *Committer) nextRound() int { return len(c.Result.Rounds) + 1 }

// CheckTime returns an error if ctx is done or Config.BeforeRound ends the step.
func (c *Committer) CheckTime(ctx context.Context) error {
	if ctx.Err() != nil || c.cfg.BeforeRound == nil {
		return context.Cause(ctx)
	}
	return c.cfg.BeforeRound()
}

// afterRound accounts for round n, which ended with err. It returns nil if another round may follow.
func (c *Committer) afterRound(ctx context.Context, n int, err error) error {
	switch {
	case errors.Is(err, ErrInvalidated):
		c.Log.Warn().Err(err).Int("round", n).Msg("other writers invalidated the round's work")
		c.Result.Notes = append(c.Result.Notes, fmt.Sprintf("round %d was discarded: %v", n, err))
	case err != nil && !errors.Is(err, ErrYielded):
		return err
	case c.nextRound() > n && !c.isFollowing:
		c.countedRounds++
	}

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
