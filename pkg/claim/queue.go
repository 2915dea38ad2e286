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
	// block runs the blocking statement.
	block func(ctx context.Context) error
	// observe reads the state of the wait over the monitoring connection.
	observe func(ctx context.Context, conn *pgx.Conn) (waitState, error)
}

// waitState is a wait as seen from the monitoring connection.
type waitState struct {
	Waiting
	// queued is true once our session appears in the queue. Earlier states are not reported.
	queued bool
	// missing is true if our session is neither a waiter nor the holder. Only modes that can safely
	// restart a wait set it.
	missing bool
}

// errSessionMissing means that the server has no record of the wait. Either the session is on a
// server that has failed, or it was terminated without the client being notified.
var errSessionMissing = errors.New("the waiting session no longer exists in PostgreSQL")

// sessionMissingTimeout is how long a session may take to appear in the queue.
const sessionMissingTimeout = 3 * time.Second

func (state waitState) heldError(key Key, waited time.Duration) error {
	return &HeldError{Key: key, Holder: state.Holder, HeldFor: state.HeldFor, Detail: state.Detail, Waited: waited}
}

// run blocks until the claim is granted. After an error the caller must discard the session,
// because a grant may have raced with the cancellation.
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

// await waits for the statement. It sets gaveUp if the timeout expires or ctx is done first.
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

// waitForStatementExit waits for the statement to end, and closes its connection after Timing.Release.
func (w *pgWait) waitForStatementExit(done <-chan error, abort func()) error {
	select {
	case err := <-done:
		return err
	case <-time.After(w.server.cfg.Timing.Release):
		abort()
		return <-done
	}
}

// cancelStatement interrupts the blocked statement and waits for it to end.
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
