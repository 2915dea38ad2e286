package commit

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/outcome"
)

// ErrYielded means that the round has released the claim for a waiting writer.
var ErrYielded = errors.New("the claim was yielded to a waiting writer")

// errNotRecent means that the round must acquire the claim again before it changes anything, as after a yield.
var errNotRecent = outcome.Mark(ErrYielded, errors.New("ColdFront has not granted the claim recently"))

// errLagging is errNotRecent for a claim that ColdFront was asked to grant again and again. A long wait or
// a long rewrite does not explain it, so replication between the nodes must be slow.
var errLagging = outcome.Mark(errNotRecent, errors.New("ColdFront takes too long to grant the claim"))

// contentionPollInterval is how often an overdue hold looks for a waiting writer.
const contentionPollInterval = 200 * time.Millisecond

// yieldGrace is how long a yield waits for a delete that is in flight. Canceling a request does not keep
// the object store from executing it, so that is the last resort.
const yieldGrace = 2 * time.Second

// hold is one acquisition of the claim. A goroutine of its own ends it when the round has to yield, so
// the bound does not depend on what the round is waiting for.
type hold struct {
	claim    Claim
	log      zerolog.Logger
	acquired time.Time

	isKeptRecent bool // see ClaimRequest.KeepRecent

	ctx     context.Context // canceled when the hold is to end; with ErrYielded if it yields
	cancel  context.CancelCauseFunc
	watcher sync.WaitGroup
	pinned  sync.Mutex           // locked while the claim must not be released
	release func() time.Duration // idempotent; returns how long the claim was held
}

// newHold takes over a claim. onLoss is called if the claim is lost before it is released.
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

// yieldAfter makes the hold yield to the first writer that waits after limit, or after a backoff.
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

		h.cancel(ErrYielded)
		h.pinned.Lock()
		defer h.pinned.Unlock()
		h.log.Info().Stringer("held_for", h.release().Round(time.Millisecond)).Msg("claim yielded to a waiting writer")
	})
}

// awaitWriter reports whether another writer may want the claim by the deadline. It is for a round that has nothing
// else to do, so it polls more often.
func (h *hold) awaitWriter(deadline time.Time) bool {
	return h.awaitContention(contentionPollInterval/8, time.After(time.Until(deadline))) || h.hasYielded()
}

// awaitContention reports whether another writer may be waiting before the hold ends, or at the timeout.
func (h *hold) awaitContention(interval time.Duration, timeout <-chan time.Time) bool {
	for isLast := false; ; {
		contended, err := h.claim.Contended(h.ctx)
		if h.ctx.Err() != nil {
			return false
		}
		if err != nil {
			h.log.Warn().Err(err).Msg("cannot tell whether a writer is waiting for the claim")
		}
		contended = contended || err != nil
		if contended || isLast {
			return contended
		}

		select {
		case <-h.ctx.Done():
			return false
		case <-timeout:
			isLast = true
		case <-time.After(interval):
		}
	}
}

func (h *hold) hasYielded() bool { return errors.Is(context.Cause(h.ctx), ErrYielded) }

// checkExclusive returns an error that wraps ErrYielded if the hold has yielded, or if its claim is no longer recent.
// Another writer may then have held the claim since this hold began.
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

// verify verifies the claim and returns the deadline for a request. A claim that was yielded is not lost.
func (h *hold) verify(ctx context.Context) (time.Time, error) {
	h.pinned.Lock()
	defer h.pinned.Unlock()
	if h.hasYielded() {
		return time.Time{}, ErrYielded
	}
	return h.claim.Verify(ctx)
}

// pin calls do and keeps the claim until it returns. Every commit request and every delete under the claim runs
// through it. It returns the error of checkExclusive instead, if there is one.
func (h *hold) pin(do func() error) error {
	h.pinned.Lock()
	defer h.pinned.Unlock()
	if err := h.checkExclusive(); err != nil {
		return err
	}
	return do()
}

// cancelLater returns a child of ctx that ends a grace period after trigger does, with the same cause.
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
