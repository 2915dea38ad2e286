package engine

import (
	"context"
	"runtime"

	"compactor/internal/parallel"
)

const (
	// A worker that scans row groups is justified by minScannerBytes, and has no use for more than maxScannerBytes.
	minScannerBytes = 48 << 20
	maxScannerBytes = 256 << 20
	// minScanners lets one worker decode while another waits for the object store.
	minScanners = 2
)

// withScanPool reserves memory for a group, and calls scan with the pool that decodes its row groups. held is the memory
// that scan needs for other purposes, and least is the minimum for decoding.
func (r *Rewriter) withScanPool(ctx context.Context, held, least int64, scan func(*parallel.Pool) error) error {
	cpus := int64(runtime.GOMAXPROCS(0))
	live, release, err := r.reserve(ctx, held+max(least, min(r.groupShare()-held, cpus*maxScannerBytes)))
	if err != nil {
		return err
	}
	defer release()

	// The other half is for open files, for buffers that await reuse, and for the task that may exceed the limit.
	live -= held
	return scan(parallel.NewPool(int(max(minScanners, min(cpus+minScanners, live/minScannerBytes))), live/2))
}
