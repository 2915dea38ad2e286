// Package backoff lets the holder of a claim learn that work under the claim is waiting to try again.
// Retry loops are deep in the clients of the catalog and the object store, so the observer travels in
// the context.
package backoff

import (
	"context"
	"time"
)

type observerKey struct{}

// WithObserver returns a context in which every backoff calls observe. observe must not block.
func WithObserver(ctx context.Context, observe func()) context.Context {
	return context.WithValue(ctx, observerKey{}, observe)
}

// Announce reports a backoff for which a library sleeps.
func Announce(ctx context.Context) {
	if observe, ok := ctx.Value(observerKey{}).(func()); ok {
		observe()
	}
}

// Wait announces a backoff and sleeps for d. It returns the cause if ctx ends first.
func Wait(ctx context.Context, d time.Duration) error {
	Announce(ctx)
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
