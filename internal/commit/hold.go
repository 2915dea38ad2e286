package commit

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/outcome"
)

// ErrYielded means that the round must acquire the claim again before it changes anything. Usually it has released the
// claim for a waiting writer. The error for a claim that is no longer recent (Claim.IsRecent) also wraps it.
var ErrYielded = errors.New("the claim was yielded to a waiting writer")

// errNotRecent means that a claim on a ColdFront mesh was granted too long ago to be trusted; see Claim.IsRecent. It
// wraps ErrYielded, because the round must acquire the claim again before it changes anything, as after a yield.
var errNotRecent = outcome.Mark(ErrYielded, errors.New("ColdFront has not granted the claim recently"))

// errLagging means that replication between the nodes of a ColdFront mesh is too slow for a safe commit. The claim is
// not recent although it was acquired with ClaimRequest.KeepRecent, so neither a long wait nor a long rewrite explains
// its age. It wraps errNotRecent.
var errLagging = outcome.Mark(errNotRecent, errors.New("ColdFront takes too long to grant the claim"))

// contentionPollInterval is how often a round checks whether a writer is waiting for the claim, once the round has held
// the claim long enough to yield.
const contentionPollInterval = 200 * time.Millisecond

// yieldGrace is how long a round that has to yield lets a delete request finish before it cancels the request.
// Canceling is the last resort, because the object store may still execute the delete after the claim is released.
const yieldGrace = 2 * time.Second

// hold is one period in which a round holds the claim, from acquiring it to releasing it. A round has several holds if
// it yields. A background goroutine releases the claim when the round has to yield, so a writer's wait does not depend
// on what the round is doing or waiting for.
type hold struct {
	claim    Claim
	log      zerolog.Logger
	acquired time.Time

	isKeptRecent bool // the claim was acquired with ClaimRequest.KeepRecent

	// ctx is canceled when the round is to release the claim. The cause is ErrYielded if it yields to another writer.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// watcher waits for the goroutine that yields the claim to a waiting writer. yieldAfter starts that goroutine.
	watcher sync.WaitGroup
	pinned  sync.Mutex // locked while the claim must not be released
	// release releases the claim, and returns how long it was held. It is idempotent.
	release func() time.Duration
}

// newHold starts the hold of a claim that was just acquired. The caller must call hold.end, which releases the claim.
// onLoss is called if the claim is lost before it is released.
//
//nolint:contextcheck // The claim's context is a child of ctx.
func newHold(ctx context.Context, claim Claim, log zerolog.Logger, onLoss func(cause error)) *hold {
	holdCtx, cancel := context.WithCancelCause(ctx)
	h := &hold{claim: claim, log: log, ctx: holdCtx, cancel: cancel, acquired: time.Now()}

	claimCtx := claim.Context()
	stopWatchingLoss := context.AfterFunc(claimCtx, func() { onLoss(context.Cause(claimCtx)) })
	h.release = sync.OnceValue(func() time.Duration {
		stopWatchingLoss()
		log.Debug().Msg("releasing the claim")
		if err := claim.Release(ctx); err != nil {
			log.Warn().Err(err).Msg("cannot release the claim")
		}
		return time.Since(h.acquired)
	})
	return h
}

// yieldAfter starts a goroutine that releases the claim as soon as another writer is waiting, but not before limit has
// passed. A signal on backoffs, which means that the work is waiting to retry something, ends that period early. The
// round's work is not interrupted.
//
// For example, the limit is the default max_hold of 15s, and a rewrite takes 60s:
//
//   - If a writer queues at 5s, it gets the claim at 15s.
//   - If a writer queues at 40s, it gets the claim at the next poll, within 200ms.
//   - If no writer queues, the round keeps the claim and commits at 60s.
//
// In the first two cases, the rewrite still finishes at 60s. The round then queues for the claim, reloads the table,
// rebases its work on the writer's commit, and commits.
func (h *hold) yieldAfter(limit time.Duration, backoffs <-chan struct{}) {
	h.watcher.Go(func() {
		select {
		case <-h.ctx.Done():
			return
		case <-time.After(limit):
		case <-backoffs:
		}
		if !h.awaitContention(contentionPollInterval, nil) {
			return
		}

		// Cancel first, so that no further commit or delete starts. Then wait for any that is in flight.
		h.cancel(ErrYielded)
		h.pinned.Lock()
		defer h.pinned.Unlock()
		heldFor := h.release()
		h.log.Info().Stringer("held_for", heldFor.Round(time.Millisecond)).Msg("claim yielded to a waiting writer")
	})
}

// awaitWriter blocks until another writer may be waiting for the claim, or until the deadline. It reports whether a
// writer may be waiting, or the hold has already yielded to one. The caller has nothing else to do, so it polls eight
// times as often as yieldAfter.
func (h *hold) awaitWriter(deadline time.Time) bool {
	return h.awaitContention(contentionPollInterval/8, time.After(time.Until(deadline))) || h.hasYielded()
}

// awaitContention polls the claim at the given interval, and returns true as soon as another writer may be waiting for
// it. A failed poll counts as a waiting writer. It returns false if the hold ends, or if a last poll at the timeout
// finds nobody. A nil timeout never fires.
func (h *hold) awaitContention(interval time.Duration, timeout <-chan time.Time) bool {
	hasTimedOut := false
	for {
		contended, err := h.claim.Contended(h.ctx)
		if h.ctx.Err() != nil {
			return false
		}
		if err != nil {
			h.log.Warn().Err(err).Msg("cannot tell whether a writer is waiting for the claim")
		}
		contended = contended || err != nil
		if contended || hasTimedOut {
			return contended
		}

		select {
		case <-h.ctx.Done():
			return false
		case <-timeout:
			hasTimedOut = true
		case <-time.After(interval):
		}
	}
}

func (h *hold) hasYielded() bool { return errors.Is(context.Cause(h.ctx), ErrYielded) }

// checkExclusive returns an error that wraps ErrYielded if another writer may have had the claim since this hold
// acquired it. There are two cases: the hold has released the claim for a waiting writer, or a ColdFront mesh granted
// the claim so long ago that it may have passed it on without notice (Claim.IsRecent is false). checkExclusive sends no
// request, so it does not detect a lost claim; verify does.
func (h *hold) checkExclusive() error {
	switch {
	case h.hasYielded():
		return ErrYielded
	case !h.claim.IsRecent():
		if h.isKeptRecent {
			return errLagging
		}
		return errNotRecent
	}
	return nil
}

// verify asks the lock's backend whether the claim is still held, and returns the deadline by which a commit or delete
// must finish. If the hold has yielded, the error is ErrYielded rather than ErrClaimLost, because the round can acquire
// the claim again.
func (h *hold) verify(ctx context.Context) (time.Time, error) {
	h.pinned.Lock()
	defer h.pinned.Unlock()
	if h.hasYielded() {
		return time.Time{}, ErrYielded
	}
	return h.claim.Verify(ctx)
}

// pin calls do, and keeps the hold from yielding the claim until do returns. Every commit request and every delete
// under the claim runs through pin, so that the round does not yield while one is in flight. If the hold has already
// yielded, or Claim.IsRecent is false, pin returns an error that wraps ErrYielded without calling do.
func (h *hold) pin(do func() error) error {
	h.pinned.Lock()
	defer h.pinned.Unlock()
	if err := h.checkExclusive(); err != nil {
		return err
	}
	return do()
}

// cancelLater returns a child of ctx that is canceled once trigger has been done for the duration grace, with the cause
// of trigger. It gives an operation time to finish before it is interrupted. The caller must call the returned
// function.
func cancelLater(ctx, trigger context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	ctx, interrupt := context.WithCancelCause(ctx)
	stop := context.AfterFunc(trigger, func() {
		select {
		case <-ctx.Done():
		case <-time.After(grace):
			interrupt(context.Cause(trigger))
		}
	})
	return ctx, func() {
		stop()
		interrupt(nil)
	}
}

// end releases the claim, unless the hold has yielded it, and returns how long it was held.
func (h *hold) end() time.Duration {
	h.cancel(nil)
	h.watcher.Wait()
	return h.release()
}
