package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/report/progress"
	"compactor/internal/tablename"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
)

// lateClaimTimeout is how long a step that starts after the deadline waits for the claim. It lets a writer finish its commit.
const lateClaimTimeout = 2 * time.Second

// Acquire implements commit.Claimer. The deadline of the run shortens the wait, unless the round has already done its work.
func (t Target) Acquire(ctx context.Context, req commit.ClaimRequest) (commit.Claim, error) {
	timeout, isShort := t.claimTimeout(t.IgnoreDeadline || req.Finishing)
	held, err := t.Runner.acquire(ctx, t.Runner.ClaimKey(req.Table, req.UUID), t.Task, claim.AcquireOptions{Timeout: timeout, KeepRecent: req.KeepRecent}, isShort)
	if err != nil {
		return nil, err
	}
	return held, nil
}

// Acquire waits for a claim outside of a step. After the configured timeout, its error wraps ErrClaimHeld.
func (r *Runner) Acquire(ctx context.Context, key claim.Key) (HeldClaim, error) {
	return r.acquire(ctx, key, nil, claim.AcquireOptions{Timeout: time.Duration(r.Config.Claim.Timeout)}, false)
}

// acquire waits for a table's claim. On timeout it returns outcome.ErrClaimHeld, or ErrMaxDuration
// if --max-duration cut the wait short.
func (r *Runner) acquire(ctx context.Context, key claim.Key, task *progress.Task, opts claim.AcquireOptions, isShort bool) (HeldClaim, error) {
	log := r.Log.With().Str("claim_key", key.String()).Logger()

	task.SetActivity("waiting for the claim")
	log.Debug().Msg("acquiring the claim")
	holder := ""
	logged := false
	opts.OnWait = func(w claim.Waiting) {
		if logged && holder == w.Holder {
			return // Announce each holder only once.
		}
		holder = w.Holder
		logged = true
		heldBy := ""
		if holder != "" {
			heldBy = ", held by " + tablename.Escape(holder)
		}
		task.SetActivity("waiting for the claim" + heldBy)
		log.Info().Str("holder", w.Holder).Stringer("held_for", w.HeldFor.Round(time.Millisecond)).
			Stringer("waiting", w.Elapsed.Round(time.Millisecond)).Msg("waiting for the claim")
	}
	held, err := r.Claimer.Acquire(ctx, key, opts)

	task.SetActivity("working")
	switch {
	case errors.Is(err, claim.ErrHeld) && isShort:
		err = fmt.Errorf("%w: %w", ErrMaxDuration, err)
	case errors.Is(err, claim.ErrHeld):
		err = fmt.Errorf("%w: %w", outcome.ErrClaimHeld, err)
	case errors.Is(err, claim.ErrLost):
		err = fmt.Errorf("%w: %w", outcome.ErrClaimLost, err)
	case err != nil:
		err = fmt.Errorf("acquire claim: %w", ClassifyClaimError(err))
	default:
		log.Debug().Str("ticket", held.Ticket()).Stringer("waited", held.Waited().Round(time.Millisecond)).Msg("claim acquired")
	}
	return HeldClaim{held}, err
}

// ClaimKey returns a table's claim key. If there is a catalog, ident must use its spelling. Otherwise uuid is empty.
func (r *Runner) ClaimKey(ident table.Identifier, uuid string) claim.Key {
	return claim.Key{Realm: r.Config.Claim.Realm, Namespace: ident[:len(ident)-1], Table: ident[len(ident)-1], UUID: uuid}
}

// HeldClaim translates claim.ErrLost to outcome.ErrClaimLost.
type HeldClaim struct{ *claim.Claim }

// Verify implements commit.Claim.
func (h HeldClaim) Verify(ctx context.Context) (time.Time, error) {
	deadline, err := h.Claim.Verify(ctx)
	switch {
	case errors.Is(err, claim.ErrLost):
		return time.Time{}, fmt.Errorf("%w: %w", outcome.ErrClaimLost, err)
	case err != nil:
		return time.Time{}, fmt.Errorf("verify claim: %w", err)
	}
	return deadline, nil
}

// claimTimeout returns how long to wait for a claim. A table counts as locked after a quarter of --max-duration, so other
// tables need not wait longer. isShort means that too little time is left to tell.
func (t Target) claimTimeout(ignoreDeadline bool) (timeout time.Duration, isShort bool) {
	budget := t.Runner.Budget
	timeout = time.Duration(t.Runner.Config.Claim.Timeout)
	if !budget.HasDeadline() {
		return timeout, false
	}

	timeout = cmp.Or(timeout, budget.MaxDuration)
	lockedAfter := min(timeout, budget.MaxDuration/4)
	if t.othersWait {
		timeout = lockedAfter
	}
	if !ignoreDeadline {
		isShort = budget.TimeLeft() < lockedAfter
		timeout = min(timeout, max(budget.TimeLeft(), lateClaimTimeout))
	}
	return max(time.Millisecond, timeout), isShort
}

// ClassifyClaimError adds a class to an error of package claim, which is independent of package outcome.
func ClassifyClaimError(err error) error {
	_, isSetup := errors.AsType[*claim.SetupError](err)
	_, isCheck := errors.AsType[*bakery.CheckError](err)
	isInvalidChange := errors.Is(err, bakery.ErrInvalidPlan) || errors.Is(err, bakery.ErrStillMember) || errors.Is(err, bakery.ErrNewerSchema)

	switch {
	case errors.Is(err, claim.ErrLost):
		return outcome.Mark(outcome.ErrClaimLost, err)
	case errors.Is(err, claim.ErrHeld):
		return outcome.Mark(outcome.ErrClaimHeld, err)
	case isSetup || isCheck || isInvalidChange:
		return outcome.Mark(outcome.ErrUsage, err)
	}
	return err
}
