package engine

import (
	"context"
	"fmt"
	"runtime"

	"compactor/internal/parquet"
	"compactor/internal/planner"
)

const (
	// spliceRowGroupBytes is the maximum compressed size of an output row group.
	spliceRowGroupBytes = 64 << 20
	// minSpliceMemory is the smallest budget that the splice engine accepts.
	minSpliceMemory = 64 << 20
	// defaultSpliceMemory is a group's budget if the Rewriter has no limit.
	defaultSpliceMemory = 2 << 30
	// rowGroupsInMemory counts the row group being assembled, its encoded pages, and the
	// prefetched input.
	rowGroupsInMemory = 3
	// memoryPerWorker is the part of a budget that justifies one column worker.
	memoryPerWorker = 24 << 20
	// pageCopies counts a worker's copies of a page: decompressed, as pending rows, and being encoded.
	pageCopies = 3
	// fetchReserveBytes is room for files that are being fetched.
	fetchReserveBytes = 3 * maxWholeFetchBytes
	// rowGroupMetadataBytes and chunkMetadataBytes estimate the parsed metadata of an input row group
	// and of each of its columns.
	rowGroupMetadataBytes = 2 << 10
	chunkMetadataBytes    = 512
)

// spliceMemory divides the memory of a group. All sizes are in bytes.
type spliceMemory struct {
	rowGroup int64 // the largest input row group that can be loaded
	page     int64 // the largest input page, decompressed
	reader   int64 // all loaded inputs
	sort     int64 // the sorter; 0 if the group is not sorted
	workers  int   // columns that are processed concurrently
}

// reserveSpliceMemory waits for the memory to splice g. The caller must call release.
func (r *Rewriter) reserveSpliceMemory(ctx context.Context, g planner.Group) (m spliceMemory, release func(), err error) {
	var largest int64
	for _, f := range g.Files {
		largest = max(largest, planner.LargestRowGroup(f.Data))
	}

	largest += largest / 8 // Split offsets do not cover columns that are stored out of place.

	live := int64(defaultSpliceMemory)
	if r.memory != nil {
		live = r.opts.Memory / int64(r.opts.Parallel)
	}
	if live < minSpliceMemory {
		return m, nil, &parquet.UnsupportedError{Rule: ruleMemory, Detail: fmt.Sprintf("%d bytes for a group", live)}
	}

	share := live * planner.LivePercent / 100

	// A sort uses all that it can get without delaying other groups. Bin-packing needs little.
	sorted := len(g.Sorting.Keys) > 0
	if sorted {
		live = max(minSpliceMemory, share)
	} else {
		live = min(live, rowGroupsInMemory*max(spliceRowGroupBytes, largest)+fetchReserveBytes)
	}
	// Waiting for other groups is faster than leaving large row groups to the general engine.
	live = max(live, rowGroupsInMemory*largest+fetchReserveBytes)

	release = func() {}
	if r.memory != nil {
		reserved := min(r.opts.Memory, planner.WithGCHeadroom(live))
		if err := r.memory.Acquire(ctx, reserved); err != nil {
			return m, nil, fmt.Errorf("wait for memory: %w", err)
		}
		live, release = reserved*planner.LivePercent/100, func() { r.memory.Release(reserved) }
	}

	// Concurrent groups already occupy the CPUs, and each worker has its own buffers.
	cpus := runtime.GOMAXPROCS(0)
	m.workers = min(cpus, max(2, min(2*cpus/r.opts.Parallel, int(live/memoryPerWorker))))
	m.page = max(live, share) / int64(pageCopies*m.workers)

	m.rowGroup = (live - fetchReserveBytes) / rowGroupsInMemory
	m.reader = 2*m.rowGroup + fetchReserveBytes
	if sorted {
		// A file that is fetched whole must fit even if its split offsets are wrong.
		m.rowGroup = min(m.rowGroup, max(largest, maxWholeFetchBytes))
		m.reader = m.rowGroup + fetchReserveBytes
		m.sort = live - m.reader
	}
	return m, release, nil
}
