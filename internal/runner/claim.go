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

// lateClaimTimeout is how long a step still waits for the claim when the run's deadline is near or has passed. It is
// long enough for another writer to finish a commit.
const lateClaimTimeout = 2 * time.Second

// Acquire implements commit.Claimer: it waits for the table's claim on behalf of a round. The deadline of the run
// shortens the wait, unless req.Finishing or t.IgnoreDeadline is set. After a timeout, the error wraps ErrClaimHeld, or
// ErrMaxDuration if the deadline left too little time to wait.
func (t Target) Acquire(ctx context.Context, req commit.ClaimRequest) (commit.Claim, error) {
	held, err := t.Runner.claimSlots.acquire(ctx, func() (HeldClaim, error) {
		timeout, isShort := t.claimTimeout(t.IgnoreDeadline || req.Finishing)
		return t.Runner.acquire(ctx, t.Runner.ClaimKey(req.Table, req.UUID), t.Task, claim.AcquireOptions{Timeout: timeout, KeepRecent: req.KeepRecent}, isShort)
	})
	if err != nil {
		return nil, err
	}
	return held, nil
}

// Acquire waits for a claim outside of a step. After the configured timeout, its error wraps ErrClaimHeld.
func (r *Runner) Acquire(ctx context.Context, key claim.Key) (HeldClaim, error) {
	return r.acquire(ctx, key, nil, claim.AcquireOptions{Timeout: time.Duration(r.Config.Claim.Timeout)}, false)
}

// acquire waits for a table's claim, and shows the current holder in the log and in task, which may be nil. After a
// timeout, the error wraps outcome.ErrClaimHeld. If isShort is true, --max-duration has cut the wait short, and the
// error wraps ErrMaxDuration instead, so that the work is deferred rather than failed.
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

	task.SetActivity(progress.Working)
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
	return HeldClaim{Claim: held}, err
}

// ClaimKey returns the key of a table's claim. ident must be spelled as the catalog spells it, so that all writers use
// the same key. A command that has no catalog passes the name as typed and an empty uuid.
func (r *Runner) ClaimKey(ident table.Identifier, uuid string) claim.Key {
	return claim.Key{Realm: r.Config.Claim.Realm, Namespace: ident[:len(ident)-1], Table: ident[len(ident)-1], UUID: uuid}
}

// HeldClaim adapts an acquired claim to commit.Claim. Its Verify reports a lost claim as outcome.ErrClaimLost, which
// package claim does not know.
type HeldClaim struct {
	*claim.Claim

	freeSlot func() // see claimSlots; may be nil
}

// Release implements commit.Claim.
func (h HeldClaim) Release(ctx context.Context) error {
	if h.freeSlot != nil {
		defer h.freeSlot()
	}
	return h.Claim.Release(ctx)
}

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

// claimTimeout returns how long a round waits for the claim. Without --max-duration, that is claim.timeout. With
// --max-duration, a table counts as locked after a quarter of that duration, or after claim.timeout if that is less.
// The wait ends at that point if other tables are queued. Unless ignoreDeadline is true, it also ends at the run's
// deadline, but the deadline does not shorten it below lateClaimTimeout.
//
// isShort is true if the deadline comes before the table would count as locked. A timeout then defers the work instead
// of failing it.
//
// For example, with a claim.timeout of 10m and a --max-duration of 8m, a table counts as locked after 2m:
//
//	Time left  Other tables queued  timeout  isShort
//	7m         yes                  2m       false
//	7m         no                   7m       false
//	1m         either               1m       true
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

// ClassifyClaimError wraps an error of package claim in the matching error of package outcome, which determines the
// exit code: ErrClaimLost, ErrClaimHeld, or ErrUsage for a wrong setup. Package claim cannot do that, because it is
// independent of outcome. Any other error, including nil, is returned unchanged.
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
