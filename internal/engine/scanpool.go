package engine

import (
	"context"
	"runtime"

	"compactor/internal/parallel"
)

const (
	// minScannerBytes is the memory that each worker needs to decode files for verifying or for matching equality
	// deletes, so it limits the number of workers. maxScannerBytes is the most memory per CPU that such work reserves,
	// because a worker has no use for more.
	minScannerBytes = 48 << 20
	maxScannerBytes = 256 << 20
	// minScanners is the least number of workers that decode files for verifying or for matching equality deletes. It
	// lets one worker decode while another waits for the object store.
	minScanners = 2
)

// withScanPool reserves memory for reading a group's files without writing any, as matching equality deletes and
// verifying do. It calls scan with a pool of workers that decode row groups within that memory, and then releases the
// memory. held is the number of bytes that scan needs for other purposes, such as deleted keys. least is the minimum
// number of bytes to reserve for decoding.
func (r *Rewriter) withScanPool(ctx context.Context, held, least int64, scan func(*parallel.Pool) error) error {
	cpus := int64(runtime.GOMAXPROCS(0))
	live, release, err := r.reserve(ctx, held+max(least, min(r.groupShare()-held, cpus*maxScannerBytes)))
	if err != nil {
		return err
	}
	defer release()

	// The pool gets half of the memory for decoding. The other half is for open files, for buffers that await reuse,
	// and for the oldest task, which may exceed the pool's limit.
	live -= held
	return scan(parallel.NewPool(int(max(minScanners, min(cpus+minScanners, live/minScannerBytes))), live/2))
}
