package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/progress"
	"compactor/internal/runner"
	"compactor/internal/tablename"
	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

// claimAdapter implements maintenance.Claimer and enforces --max-duration.
type claimAdapter struct {
	session        *session
	task           *progress.Task // may be nil
	ignoreDeadline bool           // see target
}

func (a claimAdapter) Acquire(ctx context.Context, req maintenance.ClaimRequest) (maintenance.Claim, error) {
	ignoreDeadline := a.ignoreDeadline || req.Finishing
	if err := a.session.budget.CheckDeadline(); err != nil && !ignoreDeadline {
		return nil, err
	}

	key := a.session.claimKey(req.Table, nil)
	key.UUID = req.UUID
	held, err := a.session.acquire(ctx, key, a.task, ignoreDeadline)
	if err != nil {
		return nil, err
	}
	return held, nil
}

// acquire waits for a table's claim. On timeout it returns outcome.ErrClaimHeld, or runner.ErrMaxDuration
// if --max-duration cut the wait short.
func (s *session) acquire(ctx context.Context, key claim.Key, task *progress.Task, ignoreDeadline bool) (heldClaim, error) {
	log := s.log.With().Str("claim_key", key.String()).Logger()
	timeout, shortened := s.claimTimeout(ignoreDeadline)

	task.SetActivity("waiting for the claim")
	holder, logged := "", false
	held, err := s.claimer.Acquire(ctx, key, claim.AcquireOptions{
		Timeout: timeout,
		OnWait: func(w claim.Waiting) {
			if logged && holder == w.Holder {
				return // Announce each holder only once.
			}
			holder, logged = w.Holder, true
			heldBy := ""
			if holder != "" {
				heldBy = ", held by " + tablename.Escape(holder)
			}
			task.SetActivity("waiting for the claim" + heldBy)
			log.Info().Str("holder", w.Holder).Stringer("held_for", w.HeldFor.Round(time.Millisecond)).
				Stringer("waiting", w.Elapsed.Round(time.Millisecond)).Msg("waiting for the claim")
		},
	})

	task.SetActivity("working")
	switch {
	case errors.Is(err, claim.ErrHeld) && shortened:
		err = fmt.Errorf("%w: %w", runner.ErrMaxDuration, err)
	case errors.Is(err, claim.ErrHeld):
		err = fmt.Errorf("%w: %w", outcome.ErrClaimHeld, err)
	case errors.Is(err, claim.ErrLost):
		err = fmt.Errorf("%w: %w", outcome.ErrClaimLost, err)
	case err != nil:
		err = fmt.Errorf("acquire claim: %w", classifyClaimError(err))
	default:
		log.Debug().Str("ticket", held.Ticket()).Stringer("waited", held.Waited().Round(time.Millisecond)).Msg("claim acquired")
	}
	return heldClaim{held}, err
}

// claimKey returns a table's claim key. If there is a catalog, ident must use its spelling. Otherwise
// tbl is nil.
func (s *session) claimKey(ident table.Identifier, tbl *table.Table) claim.Key {
	key := claim.Key{Realm: s.cfg.Claim.Realm, Namespace: ident[:len(ident)-1], Table: ident[len(ident)-1]}
	if tbl != nil {
		key.UUID = catalog.IdentityOf(tbl).UUID()
	}
	return key
}

// heldClaim translates claim.ErrLost to outcome.ErrClaimLost.
type heldClaim struct{ *claim.Claim }

func (h heldClaim) Verify(ctx context.Context) (time.Time, error) {
	deadline, err := h.Claim.Verify(ctx)
	switch {
	case errors.Is(err, claim.ErrLost):
		return time.Time{}, fmt.Errorf("%w: %w", outcome.ErrClaimLost, err)
	case err != nil:
		return time.Time{}, fmt.Errorf("verify claim: %w", err)
	}
	return deadline, nil
}

// claimTimeout returns how long to wait for a claim, and whether --max-duration shortened the
// configured timeout.
func (s *session) claimTimeout(ignoreDeadline bool) (timeout time.Duration, shortened bool) {
	timeout = time.Duration(s.cfg.Claim.Timeout)
	if !s.budget.HasDeadline() || ignoreDeadline {
		return timeout, false
	}

	left := max(time.Millisecond, s.budget.TimeLeft())
	if timeout == 0 || left < timeout {
		return left, true
	}
	return timeout, false
}
