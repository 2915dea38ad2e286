package claim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// waitOptions holds the options and the start time of a call to Acquire.
type waitOptions struct {
	AcquireOptions
	started time.Time
}

// pgWait is one wait for a claim. A statement blocks in PostgreSQL's lock queue while a second
// connection monitors the holder.
type pgWait struct {
	server *pgServer
	key    Key
	conn   *pgx.Conn
	opts   waitOptions
	// block runs the statement that waits for the lock on conn, and returns nil once the lock is granted.
	block func(ctx context.Context) error
	// observe looks up the holder and the queue. It is passed a second connection, because conn is blocked.
	observe func(ctx context.Context, conn *pgx.Conn) (waitState, error)
}

// waitState describes a writer's wait for a claim: who holds the claim, and whether the writer's session is queued.
type waitState struct {
	Waiting
	// queued is true once the waiting session appears in PostgreSQL's queue for the lock. Until then, the wait is not
	// reported to AcquireOptions.OnWait.
	queued bool
	// missing is true if the waiting session is neither in the queue nor the holder, so the server may have lost it.
	// Only the advisory and bakery modes set it, because they can safely restart a wait.
	missing bool
}

// errSessionMissing means that the server has no record of the wait. Either the session is on a
// server that has failed, or it was terminated without the client being notified.
var errSessionMissing = errors.New("the waiting session no longer exists in PostgreSQL")

// sessionMissingTimeout is how long a waiting session may be absent from the server's lock queue before the writer
// concludes that the session is gone, and queues again.
const sessionMissingTimeout = 3 * time.Second

// heldError returns the *HeldError for a wait that timed out in this state.
func (state waitState) heldError(key Key, waited time.Duration) error {
	return &HeldError{Key: key, Holder: state.Holder, HeldFor: state.HeldFor, Detail: state.Detail, Waited: waited}
}

// run blocks until the lock is granted, and reports progress to OnWait during the wait. It returns a *HeldError if the
// timeout expires, and errSessionMissing if the server has lost the session. After any error the caller must discard
// the session, because a grant may have raced with the cancellation.
func (w *pgWait) run(ctx context.Context) error {
	// Detach the statement from ctx. On cancellation pgx would only close the connection, and the
	// session would stay in the queue until the server noticed.
	blockCtx, abortWait := context.WithCancelCause(context.WithoutCancel(ctx))
	abort := func() { abortWait(nil) }
	defer abort()
	done := make(chan error, 1)
	go func() {
		err := w.block(blockCtx)
		if err != nil && errors.Is(context.Cause(blockCtx), errSessionMissing) {
			err = errSessionMissing
		}
		done <- err
	}()

	mon := startMonitor(ctx, w, abortWait)
	defer mon.stop()

	gaveUp, err := w.await(ctx, done)
	if !gaveUp {
		return err
	}

	// On a timeout, identify the holder for the error before leaving the queue.
	var found waitState
	if ctx.Err() == nil {
		found = mon.latest(ctx)
	}
	w.cancelStatement(ctx, done, abort)

	if ctx.Err() != nil {
		return fmt.Errorf("acquire claim %s: %w", w.key, context.Cause(ctx))
	}
	return found.heldError(w.key, w.server.cfg.Now().Sub(w.opts.started))
}

// await waits for the statement that requests the lock, whose result arrives on done, and returns its error. If the
// timeout expires or ctx is done first, gaveUp is true. The statement is then still running, and the caller must cancel
// it.
func (w *pgWait) await(ctx context.Context, done <-chan error) (gaveUp bool, err error) {
	var timeout <-chan time.Time
	if w.opts.Timeout > 0 {
		timeout = time.After(w.opts.Timeout - w.server.cfg.Now().Sub(w.opts.started))
	}
	select {
	case err := <-done:
		if err != nil {
			return false, fmt.Errorf("acquire claim %s: %w", w.key, err)
		}
		return false, nil
	case <-ctx.Done():
		return true, nil
	case <-timeout:
		return true, nil
	}
}

// waitForStatementExit waits for a canceled lock statement to return its result on done. If that takes longer than
// Timing.Release, it calls abort, which closes the statement's connection.
func (w *pgWait) waitForStatementExit(done <-chan error, abort func()) error {
	select {
	case err := <-done:
		return err
	case <-time.After(w.server.cfg.Timing.Release):
		abort()
		return <-done
	}
}

// cancelStatement leaves the lock queue: it asks the server to cancel the statement that waits for the lock, and waits
// for the statement's result on done. If the statement does not end, it calls abort, which closes the connection.
func (w *pgWait) cancelStatement(ctx context.Context, done <-chan error, abort func()) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), w.server.cfg.Timing.Connect)
	defer stop()

	// If the cancel request is lost, waitForStatementExit times out and closes the connection.
	if err := w.conn.PgConn().CancelRequest(ctx); err != nil {
		w.server.cfg.Logger.Debug().Err(err).Msg("cancel request did not arrive")
	}
	if err := w.waitForStatementExit(done, abort); err != nil {
		w.server.cfg.Logger.Debug().Err(err).Str("table", w.key.String()).Msg("wait for the claim ended")
	}
}
