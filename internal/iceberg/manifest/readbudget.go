package manifest

import (
	"context"
	"runtime/debug"

	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/semaphore"

	"compactor/internal/parallel"
)

const (
	// openFileBytes is the memory for reading an Avro file, apart from its contents.
	openFileBytes = 256 << 10
	// listedManifestBytes is the memory of one decoded record of a manifest list.
	listedManifestBytes = 512
	// unknownSizeReads is the number of files of unknown size that are read concurrently.
	unknownSizeReads = 8
)

// readBudget returns the memory for the files that one loop has open. It follows the runtime's
// memory limit, which the command derives from --memory.
func readBudget() int64 {
	return min(max(debug.SetMemoryLimit(-1)/8, 24<<20), 128<<20)
}

// ForEach is parallel.ForEach with a limit on memory instead of a fixed number of calls.
//
// Snapshots and small manifests get parallel.Requests calls at a time, and large manifests as many
// as fit in memory. An item of another type can report its size with a Length method.
func ForEach[T any](ctx context.Context, list []T, do func(ctx context.Context, i int, item T) error) error {
	unknown := readBudget() / unknownSizeReads
	return forEachSized(ctx, list, func(item T) int64 {
		switch item := any(item).(type) {
		case interface{ Length() int64 }:
			return openFileBytes + item.Length()
		case table.Snapshot, *table.Snapshot:
			return openFileBytes
		default:
			return unknown
		}
	}, do)
}

// forEachSized is like ForEach, given the memory that an item needs. It calls size just before the
// item's turn. Two items may always run together, because very large files are streamed.
func forEachSized[T any](ctx context.Context, list []T, size func(T) int64, do func(ctx context.Context, i int, item T) error) error {
	budget := readBudget()
	memory := semaphore.NewWeighted(budget)
	turn := make(chan struct{}, 1)
	return parallel.ForEach(ctx, parallel.Requests, list, func(ctx context.Context, i int, item T) error {
		turn <- struct{}{}
		n := min(max(size(item), openFileBytes), budget/2)
		err := memory.Acquire(ctx, n)
		<-turn
		if err != nil {
			return context.Cause(ctx)
		}

		defer memory.Release(n)
		return do(ctx, i, item)
	})
}
