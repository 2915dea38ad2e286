package claim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rs/zerolog"
)

// lease is the mode-specific part of a held claim: the PostgreSQL session or the locked files. Only the keeper, the
// goroutine that maintains the claim, calls it, one method at a time.
type lease interface {
	// check returns nil if PostgreSQL or the lock file confirms that the claim is still held. After any error,
	// including cancellation, the claim counts as lost. errOutOfContact means that the claim still blocks other writers
	// but is unsafe to use.
	check(ctx context.Context) error
	// idle watches the claim between two checks. It blocks until ctx is done and returns nil. It returns an error early
	// if it detects a loss, such as a closed connection.
	idle(ctx context.Context) error
	// release releases the claim. It frees local resources even if it fails.
	release(ctx context.Context) error
	// abandon closes the connection or the files of a lost claim, without sending a request to PostgreSQL.
	abandon()
}

// keeperConfig holds the settings of the keeper, the goroutine that maintains one held claim.
type keeperConfig struct {
	key    Key
	timing Timing
	now    func() time.Time
	log    zerolog.Logger
	// term is how long the claim may be used after a successful check, measured from when the check was sent.
	term time.Duration
	// expires is true if the claim can be revoked when it is not renewed in time, as in the PostgreSQL modes. It is
	// false in the file and none modes.
	expires bool
	// onLost is called once, with a *LostError, when the claim is lost. It cancels the claim's context.
	onLost func(error)
}

// keeper maintains a held claim: it renews the claim periodically, serves Claim.Verify and Claim.Release, and cancels
// the claim's context if the claim is lost. A single goroutine does all of that, so the connection is never used
// concurrently.
//
// The keeper must give up a claim before the server can grant it to another writer. For example, take advisory mode
// with the defaults: a check is valid for 30s (the term), a periodic check (a probe) follows 5s after each check, and
// Timing.Grace is zero.
//
//	0s     A probe succeeds. The claim is valid until 30s.
//	2s     Verify succeeds. The claim is valid until 32s, which is also the deadline for the commit.
//	3s     The network starts to drop all packets.
//	7s     The next probe is sent. Its timeout is the remaining 25s minus 5% of the term, or 23.5s.
//	30.5s  The probe times out. The claim is lost, and its context is canceled. The connection stays
//	       open, because the commit may still be in flight.
//	32s    The deadline passes, and the keeper closes the connection.
//	later  The server terminates the session, 30s after it responded to the check that was sent at 2s.
//	       Only now can another writer acquire the claim.
//
// If the process is instead paused from 3s to 40s, the last check is 38s old when it resumes. That exceeds the term, so
// the claim is lost without a further query.
type keeper struct {
	keeperConfig
	lease    lease
	requests chan request  // calls of Verify and Release, for the loop to serve
	finished chan struct{} // closed when the loop has exited
	// stop interrupts the goroutine that maintains the claim (keeper.loop), and cancels a query that it has started.
	stop context.CancelFunc

	// The loop owns the remaining fields.

	// renewedAt is when the last successful check was sent.
	renewedAt time.Time
	// commitDeadline is the latest deadline that Claim.Verify has returned, or zero. A commit may be in flight until
	// then.
	commitDeadline time.Time
	// pending receives the result of the check in progress. It is nil if there is none.
	pending chan reply
	// failure is why the claim was lost. Other goroutines may read it once finished is closed.
	failure error
}

// request is a call of Claim.Verify or Claim.Release that is passed to the goroutine that maintains the claim.
type request struct {
	// release is true for a call of Claim.Release, and false for a call of Claim.Verify.
	release bool
	reply   chan reply // buffered, so that the keeper never waits for a caller that has given up
}

// reply is the result of checking or releasing a claim. Only a successful Verify sets deadline, the time by which a
// commit must finish.
type reply struct {
	deadline time.Time
	err      error
}

// startKeeper confirms that a newly granted claim is held, and starts the goroutine that renews it. renewedAt is when
// the claim was last known to be valid. If the confirmation fails, startKeeper closes the lease's connection or files
// and returns the error. Canceling ctx does not stop the keeper.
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

// loop is the goroutine that maintains a held claim. It checks the claim periodically and for each call of Verify,
// until the claim is released or lost. base is canceled only by keeper.stop.
func (k *keeper) loop(base context.Context) {
	defer close(k.finished)
	defer k.stop()

	for {
		req, err := k.idle(base)
		if err != nil {
			k.handleLoss(base, req, err)
			return
		}
		if req != nil && req.release {
			req.reply <- reply{err: k.releaseLease(base)}
			return
		}

		// A periodic check may take as long as the claim is still valid. A call to Verify has its own timeout.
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

// idle waits between two checks of the claim. It returns the next call of Verify or Release, or nil once Timing.Probe
// has passed and a periodic check is due. It returns an error if the claim is lost during the wait, along with a call
// of Verify that has just arrived, if any.
func (k *keeper) idle(base context.Context) (*request, error) {
	ctx, stop := context.WithTimeout(base, k.timing.Probe)
	defer stop()

	ended := make(chan error, 1)
	go func() { ended <- k.lease.idle(ctx) }()
	select {
	case req := <-k.requests:
		stop()
		// Wait for lease.idle to return before using the lease again. If it detected a loss, a
		// verify request fails, and a release request proceeds anyway.
		err := <-ended
		if err != nil && !req.release {
			return &req, err
		}
		return &req, nil
	case err := <-ended:
		return nil, err
	}
}

// errNoResponse means that a query about a claim timed out, because of the network or a process pause.
var errNoResponse = errors.New("no response")

// renew checks that the claim is still held, waiting at most limit, and returns the time until which the claim is now
// valid. Any error means that the claim is lost.
//
// The new validity is counted from just before the check is sent. It therefore always ends before the server's own idle
// timeout, whatever the network latency. base is the context of the keeper's goroutine, under which the query continues
// after a timeout.
func (k *keeper) renew(base context.Context, limit time.Duration) (time.Time, error) {
	sent := k.now()
	// After a whole term without a check, another writer may have held the table, whatever a query returns now.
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

// startCheck starts checking the claim in the background; k.pending receives the result. The check has no timeout, and
// only base can cancel it. Canceling a query closes its connection, which would free the table while a commit may be in
// flight.
func (k *keeper) startCheck(base context.Context) {
	result := make(chan reply, 1)
	go func() { result <- reply{err: k.lease.check(base)} }()
	k.pending = result
}

// runCheck checks the claim once, and returns nil if it is held. It gives up waiting when ctx is done. If the claim is
// held by a PostgreSQL session, the query then keeps running under base, so that the session and its lock survive the
// timeout.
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

// handleLoss ends a claim that was lost because of err. It cancels the claim's context with a *LostError, and then
// frees the lock. Before freeing the lock, it gives the holder Timing.Grace to stop, and waits for the deadline of a
// commit that may be in flight. It does not wait if PostgreSQL reports that the claim is gone. req is the call of
// Verify that detected the loss and receives the error, or nil.
func (k *keeper) handleLoss(base context.Context, req *request, err error) {
	// Stop the owner's work before doing anything that could admit another writer.
	k.failure = &LostError{Key: k.key, Reason: err.Error()}
	k.log.Warn().Str("table", k.key.String()).Err(k.failure).Msg("claim lost")
	k.onLost(k.failure)
	if req != nil {
		req.reply <- reply{err: k.failure}
	}

	// A lost claim may still exist on the server: a session and its lock survive a timeout, and also a SQL error such
	// as a canceled query. Keep blocking other writers while the holder uses Timing.Grace to stop, or may still be
	// committing. If the session has ended, the wait blocks nobody. A bakery claim that only lost its majority still
	// has a working session, so it is always released explicitly.
	revoked := errors.Is(err, errNotHeld)
	commitInFlight := k.now().Before(k.commitDeadline)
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

	// If the check itself failed and only the commit delays the end, skip the release statement. It would probably fail
	// too, and make Release report the loss a second time.
	sendsRelease := hasGracePeriod || lostMajority || errors.Is(err, errNoResponse)
	k.retainLostClaim(base, sendsRelease)
}

// retainLostClaim keeps the lock of a lost claim until Timing.Grace and the last deadline that Verify returned have
// both passed, and then releases it. Otherwise the next writer could load a snapshot that an in-flight commit is about
// to replace. A call of Release ends the wait early, because the holder releases only after its commit has returned.
// Calls of Verify fail during the wait. If sendsRelease is false, the lock is freed by closing the connection or files.
func (k *keeper) retainLostClaim(base context.Context, sendsRelease bool) {
	free := func() error {
		if sendsRelease {
			return k.releaseLease(base)
		}
		k.abandon()
		return nil
	}
	due := time.NewTimer(max(k.commitDeadline.Sub(k.now()), k.timing.Grace))
	defer due.Stop()

	for {
		select {
		case req := <-k.requests:
			if !req.release {
				req.reply <- reply{err: k.failure}
				continue
			}
			req.reply <- reply{err: free()}
			return
		case <-due.C:
			if err := free(); err != nil {
				k.log.Warn().Str("table", k.key.String()).Err(err).Msg("failed to release lost claim")
			}
			return
		case <-base.Done():
			k.abandon()
			return
		}
	}
}

// abandon closes the claim's connection or files without a release statement. It first cancels a check that is still
// running, and waits for it to return.
func (k *keeper) abandon() {
	k.stop()
	if k.pending != nil {
		<-k.pending
	}
	k.lease.abandon()
}

// releaseLease releases the claim's locks within Timing.Release. If a check is still running, the connection is busy,
// so releaseLease closes the connection instead and returns nil.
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

// errKeeperStopped means that the goroutine that maintains a claim exited without replying to a call of Verify or
// Release, because the claim was already released or lost.
var errKeeperStopped = errors.New("keeper has exited")

// send passes a call of Verify or Release to the keeper's goroutine and waits for the reply. It returns
// errKeeperStopped if the goroutine exits first, and context.Cause(ctx) if ctx is done first.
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

// verify implements [Claim.Verify]. It has the keeper's goroutine check the claim now, and returns the deadline for a
// commit. It returns a *LostError if the claim is lost or released.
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

// release has the keeper's goroutine release the claim, and waits for that goroutine to exit, even if ctx is done. It
// returns nil if the goroutine has exited already. If the goroutine is stuck in a check for longer than Timing.Release,
// release closes the connection and returns an error.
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
