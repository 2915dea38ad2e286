package store

import (
	"context"

	"compactor/internal/parallel"
)

// partsPerWriter is how many parts of an upload a writer has in flight. It buffers one more.
const partsPerWriter = 3

type partSlotsKey struct{}

// WithSharedUploads returns a context whose uploads together have as many parts in flight as the given
// number of writers. An upload can then use the memory that the other writers leave unused.
func WithSharedUploads(ctx context.Context, writers int) context.Context {
	return context.WithValue(ctx, partSlotsKey{}, parallel.NewSemaphore(int64(max(1, writers))*partsPerWriter))
}

// PartSlots returns the limit on the parts in flight for a new upload. Only a request may hold a slot, so
// that an idle writer blocks no other.
func PartSlots(ctx context.Context) *parallel.Semaphore {
	if shared, ok := ctx.Value(partSlotsKey{}).(*parallel.Semaphore); ok {
		return shared
	}
	return parallel.NewSemaphore(partsPerWriter)
}
