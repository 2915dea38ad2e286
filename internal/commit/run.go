package commit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"compactor/internal/backoff"
	"compactor/internal/outcome"
)

// Run runs rounds until work has nothing pending, a round fails, or Config.MaxRounds is reached. All
// calls on a session share that limit.
//
// The error may wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous, ErrIntegrity, ErrSkipped or
// a [StarvedError].
func (s *Session) Run(ctx context.Context, scope Scope, work Work) error {
	for !s.IsAtRoundLimit() {
		if pending, err := work.Pending(ctx); err != nil || !pending {
			return err
		}

		n := s.nextRound()
		if err := s.beforeRound(ctx); err != nil {
			// The next run would not know why the last round was discarded, and would lose the same work again.
			lostLastRound := s.discards.requeued > 0 && !s.Result.Rounds[len(s.Result.Rounds)-1].Committed
			if !lostLastRound || s.isOvertime || ctx.Err() != nil {
				return fmt.Errorf("before round %d: %w", n, err)
			}
			s.isOvertime = true
		}
		if err := s.runRound(ctx, scope, work.Prepare); err != nil {
			return fmt.Errorf("round %d: %w", n, err)
		}
	}
	return nil
}

// RunOnce makes at most one commit, regardless of Config.MaxRounds and Config.BeforeRound. prepare is
// as in Work. It returns the same errors as Run.
func (s *Session) RunOnce(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	for {
		if err := s.runRound(ctx, scope, prepare); err != nil || s.discards.consecutive == 0 {
			return err
		}
	}
}

// IsAtRoundLimit reports whether Run would start no further round.
func (s *Session) IsAtRoundLimit() bool {
	return s.cfg.MaxRounds > 0 && s.nextRound()-s.discards.requeued > s.cfg.MaxRounds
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

// runRound makes at most one commit. It returns nil if the round was discarded and may be repeated.
func (s *Session) runRound(ctx context.Context, scope Scope, prepare func(context.Context, *Round) (Prepared, error)) error {
	r := &Round{Number: s.nextRound(), session: s, retry: retry{cfg: s.cfg}, started: time.Now()}
	r.Result.Round = r.Number

	err := r.run(ctx, scope, prepare)
	if errors.Is(err, ErrYielded) {
		return s.pauseAfterYield(ctx)
	}
	if !errors.Is(err, ErrInvalidated) || errors.Is(err, outcome.ErrConflict) {
		s.discards.consecutive = 0
		return err
	}

	s.Log.Warn().Err(err).Int("round", r.Number).Msg("other writers invalidated the round's work")
	s.Result.Notes = append(s.Result.Notes, fmt.Sprintf("round %d was discarded: %v", r.Number, err))
	return s.discards.add(err)
}

// pauseAfterYield follows a round that yielded before it could finish. If that keeps happening, the
// object store is probably overloaded, so the next round starts later.
func (s *Session) pauseAfterYield(ctx context.Context) error {
	if s.idleYields++; s.idleYields > maxYields {
		return &StarvedError{Cause: ErrYielded, Times: maxYields, Advice: yieldAdvice}
	}
	return backoff.Wait(ctx, min(time.Duration(s.idleYields-1)*minThrottleBackoff, maxThrottleBackoff))
}

// Limits on discarded rounds. Each may cause a new plan, which can add work, so a busy writer could
// otherwise keep a step from ending.
const (
	maxConsecutiveDiscards = 3
	maxDiscards            = 20
)

// discards counts the rounds whose work other writers invalidated while the claim was free.
type discards struct{ consecutive, total, requeued int }

// add counts a round, and returns a StarvedError if no more may be discarded.
func (d *discards) add(cause error) error {
	if errors.Is(cause, ErrRequeued) {
		d.requeued++
		return nil
	}

	d.consecutive++
	d.total++
	if d.consecutive < maxConsecutiveDiscards && d.total < maxDiscards {
		return nil
	}
	return &StarvedError{Cause: cause, Times: d.total, Advice: yieldAdvice}
}

const yieldAdvice = "raise claim.max_hold (--max-hold) to keep the claim for longer"

// StarvedError ends a step that other writers keep from committing. It wraps ErrPartial.
type StarvedError struct {
	Cause  error
	Times  int
	Advice string // a step may replace it
}

// Error returns the cause, its frequency and the advice.
func (e *StarvedError) Error() string {
	return fmt.Sprintf("%v, %d times; %s", e.Cause, e.Times, e.Advice)
}

// Unwrap returns ErrPartial.
func (e *StarvedError) Unwrap() error { return outcome.ErrPartial }
