// Package parallel runs a function concurrently for the items of a slice.
package parallel

import (
	"context"

	"golang.org/x/sync/errgroup"
)

// Requests is the number of concurrent small requests that hides the latency of an object store. It
// does not depend on the number of CPUs. Callers need not coordinate, because package store limits the
// requests of the whole process. Each caller must still bound the memory of its responses.
const Requests = 64

// ForEach calls do with every item and its index, at most limit calls at a time. The first error
// cancels the context of the other calls and is returned.
func ForEach[T any](ctx context.Context, limit int, items []T, do func(ctx context.Context, i int, item T) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(limit)
	for i, item := range items {
		group.Go(func() error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			return do(ctx, i, item)
		})
	}
	return group.Wait() //nolint:wrapcheck // The callback adds the context.
}
