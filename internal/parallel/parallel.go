// Package parallel runs a function concurrently for the items of a slice.
package parallel

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Requests is the number of concurrent small requests that hides the latency of an object store. It
// does not depend on the number of CPUs. Callers need not coordinate, because package store limits the
// requests of the whole process. Each caller must still bound the memory of its responses.
const Requests = 64

// ForEach calls do with every item and its index. It starts the calls in order, on at most limit goroutines.
// The first error cancels the context of the other calls and is returned. Once ctx has ended, no further
// call starts.
func ForEach[T any](ctx context.Context, limit int, items []T, do func(ctx context.Context, i int, item T) error) error {
	var next atomic.Int64
	workers, ctx := errgroup.WithContext(ctx)
	for range min(max(1, limit), len(items)) {
		workers.Go(func() error {
			for {
				i := int(next.Add(1) - 1)
				if i >= len(items) {
					return nil
				}
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				if err := do(ctx, i, items[i]); err != nil {
					return err
				}
			}
		})
	}
	return workers.Wait() //nolint:wrapcheck // The callback adds the context.
}
