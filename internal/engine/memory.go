package engine

import (
	"cmp"
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

const (
	// minGroupMemory is the least that a group waits for, unless the Rewriter's whole limit is lower.
	minGroupMemory = 64 << 20
	// defaultGroupMemory is a group's budget if the Rewriter has no limit.
	defaultGroupMemory = 2 << 30
	// rowGroupsInMemory counts the row group being assembled, its encoded pages, and the
	// prefetched input.
	rowGroupsInMemory = 3
	// sortWorkerBytes is what a sort, which fills its share, leaves for the buffers of each worker beyond the second.
	sortWorkerBytes = 8 << 20
	// fetchReserveBytes is room for files that are being fetched.
	fetchReserveBytes = 3 * maxWholeFetchBytes
	// retryMemoryFactor is how much more memory a group gets after each attempt that had too little.
	retryMemoryFactor = 4
	// aheadDivisor limits that room to a part of what the largest row group leaves.
	aheadDivisor = 6
	// minWorkBytes is the least for the row group being assembled, and for a sort.
	minWorkBytes = 8 << 20
	// rowGroupMetadataBytes and chunkMetadataBytes estimate the parsed metadata of an input row group
	// and of each of its columns.
	rowGroupMetadataBytes = 2 << 10
	chunkMetadataBytes    = 512
)

// rowGroupMetadataSize estimates the memory for the parsed metadata of one row group of a file.
func rowGroupMetadataSize(file *splice.File) int64 {
	if len(file.Footer.RowGroups) == 0 {
		return 0
	}
	return rowGroupMetadataBytes + chunkMetadataBytes*int64(len(file.Footer.RowGroups[0].Columns))
}

// groupMemory divides the memory of a group. All sizes are in bytes.
type groupMemory struct {
	ahead     int64 // files that are opened before their turn
	fragments int64 // small row groups that wait to be merged, in place of a large one being encoded
	input     int64 // the largest input row group that can be loaded
	output    int64 // the inputs of the row group being assembled
	page      int64 // the largest input page, decompressed; it leaves no room for another large one
	reader    int64 // all loaded inputs
	sort      int64 // the sorter; 0 if the group is not sorted
	total     int64
	workers   int // see parallelism
}

// reserve waits for the given live memory, or for all of the Rewriter's if that is less, and returns how
// much it got. The caller must call release.
func (r *Rewriter) reserve(ctx context.Context, live int64) (got int64, release func(), err error) {
	if r.memory == nil {
		return live, func() {}, nil
	}
	reserved := min(r.opts.Memory, planner.WithGCHeadroom(live))
	if err := r.memory.Acquire(ctx, reserved); err != nil {
		return 0, nil, fmt.Errorf("wait for memory: %w", err)
	}
	return reserved * planner.LivePercent / 100, func() { r.memory.Release(reserved) }, nil
}

// largestRowGroup estimates the size of the largest input row group.
func largestRowGroup(g planner.Group) (largest int64) {
	for _, f := range g.Files {
		largest = max(largest, planner.LargestRowGroup(f.Data))
	}
	return largest + largest/8 // Split offsets do not cover columns that are stored out of place.
}

// maxGroupMemory returns the live memory of a group that has the Rewriter to itself.
func (r *Rewriter) maxGroupMemory() int64 {
	return cmp.Or(r.opts.Memory, retryMemoryFactor*defaultGroupMemory) * planner.LivePercent / 100
}

// reserveGroupMemory waits for the memory to rewrite g, and for at least the given live bytes. The caller must
// call release.
func (r *Rewriter) reserveGroupMemory(
	ctx context.Context, tbl *table.Table, g planner.Group, isSorted bool, least int64,
) (m groupMemory, release func(), err error) {
	// A sort uses all that it can get without delaying other groups. Bin-packing needs little.
	largest := largestRowGroup(g)
	want := r.groupShare()
	if !isSorted {
		rowGroup := max(defaultMaxRowGroupBytes, min(want, maxRowGroupBytes(tbl.Properties(), g.Target())))
		want = min(want, rowGroupsInMemory*rowGroup+fetchReserveBytes)
	}
	live, release, err := r.reserve(ctx, max(want, least, minGroupMemory, rowGroupsInMemory*largest+fetchReserveBytes))
	if err != nil {
		return m, nil, err
	}

	p := r.parallelismFor(live)
	m.workers = int(p.workers)
	m.fragments = live / (2 * rowGroupsInMemory) // Merging makes a second copy.
	m.total = live
	m.page = p.workerBytes / column.PageCopies

	// A row group that needs more than its third is loaded alone, and written in parts. A file that is
	// fetched whole must fit even if its split offsets are wrong.
	free := max(live-fetchReserveBytes, rowGroupsInMemory*minWorkBytes)
	m.input = max(min(largest, free-minWorkBytes), fetchCopies*maxWholeFetchBytes)

	// Reading ahead gives way to large row groups, which are decoded once for each of their parts.
	rest := free + fetchReserveBytes - m.input
	m.ahead = max(min(rest/aheadDivisor, fetchReserveBytes), sortInputBytes)
	if isSorted {
		moreWorkers := max(0, min(int64(m.workers), rest/memoryPerWorker)-2)
		m.ahead += moreWorkers * sortInputBytes
		m.reader = m.input + m.ahead
		m.sort = rest - m.ahead - moreWorkers*sortWorkerBytes
		m.output = m.sort + m.reader // The inputs are gone by then.
		return m, release, nil
	}

	m.input = max(m.input, free/rowGroupsInMemory)
	m.output = min(free/rowGroupsInMemory, rest-m.ahead)
	m.reader = free + fetchReserveBytes - m.output
	return m, release, nil
}
