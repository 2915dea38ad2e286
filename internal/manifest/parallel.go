package manifest

import (
	"context"

	"compactor/internal/parallel"
)

// readConcurrency is the number of metadata files that are read concurrently.
const readConcurrency = 8

// ForEach calls do concurrently with every item of list and its index. The first error cancels the
// context of the other calls and is returned.
func ForEach[T any](ctx context.Context, list []T, do func(ctx context.Context, i int, item T) error) error {
	return parallel.ForEach(ctx, readConcurrency, list, do)
}
