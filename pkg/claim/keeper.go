package claim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rs/zerolog"
)

// lease is the mode-specific part of a held claim. Only the keeper calls it, one method at a time.
type lease interface {
	// check returns nil if the authority confirms the claim. Any error, including cancellation,
	// ends the lease. errOutOfContact means that the claim still blocks other writers but is unsafe
	// to use; only release may follow it.
	check(ctx context.Context) error
	// idle blocks until ctx is done and returns nil. It returns an error early if it detects a loss.
	idle(ctx context.Context) error
	// release releases the claim. It frees local resources even if it fails.
	release(ctx context.Context) error
	// abandon frees the local resources of a lost claim without contacting the authority.
	abandon()
}

type keeperConfig struct {
	key    Key
	timing Timing
	now    func() time.Time
	log    zerolog.Logger
	// term is how long a successful check is valid.
	term time.Duration
	// expires is true if the authority revokes the claim of a client that is idle for a term.
	expires bool
	// onLost is called once when the claim is lost.
	onLost func(error)
}

// keeper maintains a held claim. A single goroutine renews, verifies and releases the lease, so the
// connection is never used concurrently.
type keeper struct {
	keeperConfig
	lease    lease
	requests chan request
	finished chan struct{}
	// stop interrupts the loop.
	stop context.CancelFunc

	// The loop owns the remaining fields.

	// renewedAt is when the last successful check was sent.
	renewedAt time.Time
	// commitDeadline is the latest deadline that verify has returned.
	commitDeadline time.Time
	// pending receives the result of the check in progress. It is nil if there is none.
	pending chan reply
	// failure is why the claim was lost. Other goroutines may read it once finished is closed.
	failure error
}

// request asks the loop to verify, or to release.
type request struct {
	release bool
	reply   chan reply
}

type reply struct {
	deadline time.Time
	err      error
}

// startKeeper checks a new lease and starts the loop. If the check fails, it abandons the lease.
func startKeeper(ctx context.Context, cfg keeperConfig, l lease, renewedAt time.Time) (*keeper, error) {
	// The claim outlives the caller's context, so that cleanup can run under it.
	base, stop := context.WithCancel(context.WithoutCancel(ctx))
	k := &keeper{
		keeperConfig: cfg, lease: l, stop: stop,
		requests: make(chan request), finished: make(chan struct{}),
		renewedAt: renewedAt,
	}

	if _, err := k.renew(base, k.timing.Verify); err != nil {
		k.abandon()
		return nil, fmt.Errorf("confirm claim %s: %w", cfg.key, err)
	}

	go k.loop(base)
	return k, nil
}

// loop serves requests and probes until the claim is released or lost.
func (k *keeper) loop(base context.Context) {
	defer close(k.finished)
	defer k.stop()

	for {
		req, err := k.idle(base)
		if err != nil {
			k.handleLoss(base, nil, err)
			return
		}
		if req != nil && req.release {
			req.reply <- reply{err: k.releaseLease(base)}
			return
		}

		// A periodic probe may use the rest of the lease. A call to Verify has its own timeout.
		limit := k.term
		if req != nil {
			limit = k.timing.Verify
		}
		deadline, err := k.renew(base, limit)
		if err != nil {
			k.handleLoss(base, req, err)
			return
		}
		if req != nil {
			k.commitDeadline = deadline
			req.reply <- reply{deadline: deadline}
		}
	}
}

// idle waits for a request and returns it. It returns nil when the next probe is due, and an error
// if the claim is lost.
func (k *keeper) idle(base context.Context) (*request, error) {
	ctx, stop := context.WithTimeout(base, k.timing.Probe)
	defer stop()

	ended := make(chan error, 1)
	go func() { ended <- k.lease.idle(ctx) }()
	select {
	case req := <-k.requests:
		stop()
		// Wait for lease.idle to return before using the lease again. If it detected a loss, a
		// verify request gets the error from k.failure, and a release request proceeds anyway.
		err := <-ended
		if err != nil && !req.release {
			return nil, err
		}
		return &req, nil
	case err := <-ended:
		return nil, err
	}
}

// errNoResponse means that a check timed out, because of the network or a process pause.
var errNoResponse = errors.New("no response")

// renew checks the claim and returns the end of the new term. The term starts before the check is
// sent, so it always ends before the authority's own timer, whatever the network latency.
func (k *keeper) renew(base context.Context, limit time.Duration) (time.Time, error) {
	sent := k.now()
	if k.expires {
		gap := sent.Sub(k.renewedAt)
		if gap >= k.term {
			return time.Time{}, fmt.Errorf("%w for %s, longer than the lease of %s", errPaused, roundDuration(gap), k.term)
		}
		// Time out 5% before the lease ends, because timers fire late on a busy machine.
		limit = min(limit, k.term-gap-k.term/20)
	}

	ctx, cancel := context.WithTimeout(base, limit)
	defer cancel()
	if err := k.runCheck(ctx, base); err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			return time.Time{}, fmt.Errorf("%w within %s", errNoResponse, roundDuration(limit))
		}
		return time.Time{}, err
	}

	k.renewedAt = sent
	return sent.Add(k.term), nil
}

// startCheck starts a background check that only base can cancel. Canceling a query closes its
// connection, which would free the table while a commit may be in flight.
func (k *keeper) startCheck(base context.Context) {
	result := make(chan reply, 1)
	go func() { result <- reply{err: k.lease.check(base)} }()
	k.pending = result
}

// runCheck checks the claim and waits for the result until ctx is done.
func (k *keeper) runCheck(ctx, base context.Context) error {
	if !k.expires {
		return k.lease.check(ctx)
	}

	k.startCheck(base)
	select {
	case r := <-k.pending:
		k.pending = nil
		return r.err
	case <-ctx.Done():
		return ctx.Err() //nolint:wrapcheck // renew adds the reason.
	}
}

// handleLoss records the loss, cancels the claim's context and frees the lease. If req is not nil,
// it is the verify request that detected the loss.
func (k *keeper) handleLoss(base context.Context, req *request, err error) {
	// Stop the owner's work before doing anything that could admit another writer.
	k.failure = &LostError{Key: k.key, Reason: err.Error()}
	k.log.Warn().Str("table", k.key.String()).Err(k.failure).Msg("claim lost")
	k.onLost(k.failure)
	if req != nil {
		req.reply <- reply{err: k.failure}
	}

	// A lost claim may still exist on the server. Keep blocking other writers if the owner may
	// still be committing or shutting down. A bakery claim that only lost its majority still has
	// a working session, so it is always released explicitly.
	revoked := errors.Is(err, errNotHeld)
	commitInFlight := errors.Is(err, errNoResponse) && k.now().Before(k.commitDeadline)
	hasGracePeriod := k.timing.Grace != 0
	lostMajority := errors.Is(err, errOutOfContact)
	mustLinger := commitInFlight || hasGracePeriod || lostMajority
	if revoked || !mustLinger {
		k.abandon()
		return
	}

	// After a pause the server's idle timeout is about to fire. Send a query to reset it.
	if errors.Is(err, errPaused) {
		k.startCheck(base)
	}
	k.retainLostClaim(base)
}

// retainLostClaim retains a lost claim until the grace period and the commit deadline have both passed.
// Otherwise the next writer could load a snapshot that an in-flight commit is about to replace. A
// release ends the wait early, because the owner releases only after its commit has returned.
func (k *keeper) retainLostClaim(base context.Context) {
	due := time.NewTimer(max(k.commitDeadline.Sub(k.now()), k.timing.Grace))
	defer due.Stop()

	for {
		select {
		case req := <-k.requests:
			if !req.release {
				req.reply <- reply{err: k.failure}
				continue
			}
			req.reply <- reply{err: k.releaseLease(base)}
		case <-due.C:
			if err := k.releaseLease(base); err != nil {
				k.log.Warn().Str("table", k.key.String()).Err(err).Msg("failed to release lost claim")
			}
		case <-base.Done():
			k.abandon()
		}
		return
	}
}

// abandon cancels any pending check and then abandons the lease.
func (k *keeper) abandon() {
	k.stop()
	if k.pending != nil {
		<-k.pending
	}
	k.lease.abandon()
}

// releaseLease releases the lease within Timing.Release. If a check is still pending, the
// connection is busy, so it abandons the lease instead.
func (k *keeper) releaseLease(base context.Context) error {
	if k.pending != nil {
		select {
		case <-k.pending:
			k.pending = nil
		default:
			k.abandon()
			return nil
		}
	}

	ctx, cancel := context.WithTimeout(base, k.timing.Release)
	defer cancel()
	return k.lease.release(ctx)
}

// errKeeperStopped means that the loop exited without replying.
var errKeeperStopped = errors.New("keeper has exited")

// send passes a request to the loop and returns the reply. It returns errKeeperStopped if the loop exits
// first, and context.Cause(ctx) if ctx is done first.
func (k *keeper) send(ctx context.Context, req request) (reply, error) {
	requests := k.requests
	for {
		select {
		case requests <- req:
			requests = nil // Send only once.
		case r := <-req.reply:
			return r, nil
		case <-k.finished:
			// The loop may have replied just before it exited.
			select {
			case r := <-req.reply:
				return r, nil
			default:
				return reply{}, errKeeperStopped
			}
		case <-ctx.Done():
			return reply{}, context.Cause(ctx)
		}
	}
}

// verify implements Claim.Verify.
func (k *keeper) verify(ctx context.Context) (time.Time, error) {
	if ctx.Err() != nil {
		return time.Time{}, fmt.Errorf("verify claim %s: %w", k.key, context.Cause(ctx))
	}

	r, err := k.send(ctx, request{reply: make(chan reply, 1)})
	switch {
	case err == nil:
		return r.deadline, r.err
	case !errors.Is(err, errKeeperStopped):
		return time.Time{}, fmt.Errorf("verify claim %s: %w", k.key, err)
	case k.failure != nil:
		return time.Time{}, k.failure
	}
	return time.Time{}, &LostError{Key: k.key, Reason: "it was released"}
}

// release asks the loop to release the claim. If the loop is stuck in a check for longer than
// Timing.Release, release closes the connection.
func (k *keeper) release(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), k.timing.Release)
	defer cancel()

	r, err := k.send(ctx, request{release: true, reply: make(chan reply, 1)})
	switch {
	case errors.Is(err, errKeeperStopped):
		return nil
	case err != nil:
		k.stop()
		<-k.finished
		return fmt.Errorf("release claim %s: no response within %s, connection closed: %w", k.key, k.timing.Release, err)
	}

	<-k.finished
	return r.err
}
