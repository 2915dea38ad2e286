package commit

import (
	"context"
	"errors"
	"fmt"

	"compactor/internal/backoff"
)

// Run runs rounds until work has nothing pending, a round fails, or Config.MaxRounds is reached. All
// calls on a session share that limit.
//
// The error may wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous, ErrIntegrity, ErrSkipped or, if
// other writers keep the step from committing, ErrPartial.
func (s *Session) Run(ctx context.Context, scope Scope, work Work) error {
	for wasRequeued := false; s.cfg.MaxRounds == 0 || s.countedRounds < s.cfg.MaxRounds; {
		if pending, err := work.Pending(ctx); err != nil || !pending {
			return err
		}

		n := s.nextRound()
		if err := s.beforeRound(ctx); err != nil {
			// The next run would not know why the last round was discarded, and would lose the same work again.
			if !wasRequeued || s.isOvertime || ctx.Err() != nil {
				return fmt.Errorf("before round %d: %w", n, err)
			}
			s.isOvertime = true
		}

		err := s.newRound().run(ctx, scope, work.Prepare)
		wasRequeued = errors.Is(err, ErrRequeued)
		if err := s.afterRound(ctx, n, err); err != nil {
			return fmt.Errorf("round %d: %w", n, err)
		}
	}
	return nil
}

// RunOnce makes at most one commit, regardless of Config.MaxRounds and Config.BeforeRound. prepare is
// as in Work. It returns the same errors as Run.
func (s *Session) RunOnce(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	for {
		r := s.newRound()
		roundErr := r.run(ctx, scope, prepare)
		if err := s.afterRound(ctx, r.Number, roundErr); err != nil || roundErr == nil {
			return err
		}
	}
}

// IsOvertime reports whether Config.BeforeRound has ended the step, which has one more round for requeued work.
func (s *Session) IsOvertime() bool { return s.isOvertime }

// nextRound returns the number of the next round. Only rounds that acquire the claim count.
func (s *Session) nextRound() int { return len(s.Result.Rounds) + 1 }

func (s *Session) beforeRound(ctx context.Context) error {
	if ctx.Err() != nil || s.cfg.BeforeRound == nil {
		return context.Cause(ctx)
	}
	return s.cfg.BeforeRound()
}

// afterRound accounts for round n, which ended with err. It returns nil if another round may follow.
func (s *Session) afterRound(ctx context.Context, n int, err error) error {
	switch {
	case errors.Is(err, ErrInvalidated):
		s.Log.Warn().Err(err).Int("round", n).Msg("other writers invalidated the round's work")
		s.Result.Notes = append(s.Result.Notes, fmt.Sprintf("round %d was discarded: %v", n, err))
	case err != nil && !errors.Is(err, ErrYielded):
		return err
	case s.nextRound() > n && !s.isFollowing:
		s.countedRounds++
	}

	if err == nil || errors.Is(err, ErrRequeued) {
		s.retries.reset()
		return nil
	}
	delay, allowed := s.retries.spend(err)
	if !allowed {
		return s.retries.exhausted(err)
	}
	return backoff.Wait(ctx, delay)
}
