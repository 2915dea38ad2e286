package catalog

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// timeoutError is the cause with which a context from withTimeout expires.
type timeoutError struct{ limit time.Duration }

func (e *timeoutError) Error() string {
	return fmt.Sprintf("no response within %s, including the wait for a token", e.limit)
}

// Is reports whether target is context.DeadlineExceeded.
func (e *timeoutError) Is(target error) bool { return target == context.DeadlineExceeded }

// withTimeout limits the duration of one call to a catalog server. For REST, the per-request timeout
// is not enough: a call may have to fetch a token first, and concurrent calls queue for that token.
func (c *Catalog) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if database, ok := c.metastore.(sqlMetastore); ok {
		return database.withTimeout(ctx)
	}
	if c.settings.Type != TypeREST {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, c.settings.Timeout, &timeoutError{c.settings.Timeout})
}

// runCancelable returns the result of f, or the cause of ctx as soon as ctx is done. The REST client
// ignores the caller's context when it fetches a token, so a hung token server would block the call
// for a minute. If f succeeds after the cancellation, its result is passed to discard, unless nil.
func runCancelable[T any](ctx context.Context, f func() (T, error), discard func(T)) (T, error) {
	var value, zero T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		value, err = f()
	}()

	select {
	case <-done:
		if cause := context.Cause(ctx); err != nil && cause != nil && !errors.Is(err, cause) {
			err = fmt.Errorf("%w (%w)", cause, err) // The cancellation caused the failure.
		}
		return value, err
	case <-ctx.Done():
		if discard != nil {
			go func() {
				if <-done; err == nil {
					discard(value)
				}
			}()
		}
		return zero, context.Cause(ctx)
	}
}
