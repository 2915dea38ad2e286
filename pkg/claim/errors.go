package claim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

var (
	// ErrHeld means that Acquire timed out, usually because another writer holds the claim. The wait may also have been
	// for an unresponsive node, or for the claims from before a failover to expire. It is safe to retry. Test for it
	// with errors.Is.
	ErrHeld = errors.New("claim is held by another writer")
	// ErrLost means that an acquired claim is no longer held. Work done under it must not be
	// committed. Test for it with errors.Is.
	ErrLost = errors.New("claim is lost")

	// errReleased is the cancellation cause of a released claim's context.
	errReleased = errors.New("claim was released")
	// errNotHeld means that a check reached PostgreSQL and did not find the claim.
	errNotHeld = errors.New("PostgreSQL reports that this session does not hold the claim")
	// errOutOfContact means that this node has not heard from a majority of the bakery's nodes for half a window. The
	// claim still exists but is unsafe to use, because the other nodes may soon continue without this node.
	errOutOfContact = errors.New("this node was out of contact with a majority")
	// errPaused means that the claim may have expired unnoticed, as when the process was paused: the claim was not
	// renewed in time, or a statement timed out during a wait in bakery mode.
	errPaused = errors.New("this process was paused")
)

// HeldError reports that the claim was not granted in time. It matches ErrHeld.
type HeldError struct {
	Key Key
	// Reference is ColdFront's name for the table in coldfront mode, where that name is locked instead of Key.String.
	// It is empty in the other modes.
	Reference string
	// Holder describes the holder for display, such as by its name and server process. It is empty if unknown.
	Holder string
	// HeldFor is how long the claim has been held, or zero if unknown. It is a lower bound if the
	// holder does not report its grant time.
	HeldFor time.Duration
	// Waited is how long the caller waited.
	Waited time.Duration
	// Detail is an optional human-readable note, such as which peer has not responded.
	Detail string
}

// Error names the table, the holder and both durations.
func (e *HeldError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "acquire claim %s: not granted within %s", cmp.Or(e.Reference, e.Key.String()), roundDuration(e.Waited))
	switch {
	case e.Holder == "":
		b.WriteString(", holder unknown")
	case e.HeldFor > 0:
		fmt.Fprintf(&b, ", held by %s for %s", e.Holder, roundDuration(e.HeldFor))
	default:
		fmt.Fprintf(&b, ", held by %s", e.Holder)
	}
	if e.Detail != "" {
		fmt.Fprintf(&b, " (%s)", e.Detail)
	}
	return b.String()
}

// Is makes errors.Is(err, ErrHeld) true.
func (e *HeldError) Is(target error) bool { return target == ErrHeld }

// LostError reports why a claim was lost. It matches ErrLost. It deliberately does not unwrap to
// the underlying network or context error, which callers might mistake for a retryable failure.
type LostError struct {
	Key    Key
	Reason string
}

// Error names the table and the reason.
func (e *LostError) Error() string {
	return fmt.Sprintf("claim %s lost: %s", e.Key, e.Reason)
}

// Is makes errors.Is(err, ErrLost) true.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// SetupError is a configuration problem that an operator must fix. Retrying does not help.
type SetupError struct {
	// What describes the problem.
	What string
	// Where is the affected database, directory or setting. It never contains a password.
	Where string
	// Advice describes the fix.
	Advice string
	// Err is the underlying error, if any.
	Err error
}

// Error joins the problem, location, cause and advice into one message.
func (e *SetupError) Error() string {
	var b strings.Builder
	b.WriteString(e.What)
	if e.Where != "" {
		b.WriteString(" at " + e.Where)
	}
	if e.Err != nil {
		b.WriteString(": " + e.Err.Error())
	}
	if e.Advice != "" {
		b.WriteString("; " + e.Advice)
	}
	return b.String()
}

// Unwrap returns the underlying error.
func (e *SetupError) Unwrap() error { return e.Err }

// GraceError reports that Timing.Grace is longer than a lost claim can keep other writers blocked. Open returns it
// wrapped in a *SetupError.
type GraceError struct {
	// Max is the largest valid value of Timing.Grace.
	Max time.Duration
}

// Error names the limit.
func (e *GraceError) Error() string {
	return fmt.Sprintf("a lost claim blocks the next writer for only %s", e.Max)
}

// roundDuration rounds d for display.
func roundDuration(d time.Duration) time.Duration {
	if d >= time.Second {
		return d.Round(100 * time.Millisecond)
	}
	return d.Round(time.Millisecond)
}

// acquireError turns err, the failure of a wait, into the error that Acquire returns. If ctx is done, it reports the
// cancellation instead of the network error that resulted from it. A session that expired becomes a *LostError, and a
// *SetupError is always returned unchanged.
func acquireError(ctx context.Context, key Key, err error) error {
	if _, ok := errors.AsType[*SetupError](err); ok {
		return err
	}

	// The socket deadline can fire just before the context's own timer.
	deadline, hasDeadline := ctx.Deadline()
	deadlineJustPassed := ctx.Err() == nil && hasDeadline && !time.Now().Before(deadline)
	if deadlineJustPassed {
		return fmt.Errorf("acquire claim %s: %w", key, context.DeadlineExceeded)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("acquire claim %s: %w", key, context.Cause(ctx))
	}
	return classifyExpired(key, err)
}

// classifyExpired converts an error of Acquire into a *LostError if the session hit its idle timeout, or if the first
// check of the granted claim timed out. Both happen if the process is paused when its turn comes. It returns other
// errors, and nil, unchanged.
func classifyExpired(key Key, err error) error {
	const idleSessionTimeout, idleInTransactionTimeout = "57P05", "25P03"

	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	idleTimedOut := ok && (pgErr.Code == idleSessionTimeout || pgErr.Code == idleInTransactionTimeout)
	if idleTimedOut || errors.Is(err, errNoResponse) {
		return &LostError{Key: key, Reason: err.Error()}
	}
	return err
}
