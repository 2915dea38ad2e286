package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

const (
	// minGroupMemory is the least memory that a group reserves before it starts, not counting the garbage collector's
	// headroom. The group gets less only if Options.Memory is too low for that.
	minGroupMemory = 64 << 20
	// defaultGroupMemory is the memory that each group plans with if Options.Memory sets no limit. It includes the
	// garbage collector's headroom.
	defaultGroupMemory = 2 << 30
	// rowGroupsInMemory is the memory that bin-packing needs, as a multiple of the size of a row group. It holds three
	// things of that size at once: the inputs of the row group being assembled, its encoded pages, and the inputs that
	// are read ahead.
	rowGroupsInMemory = 3
	// sortWorkerBytes is the memory that a sort sets aside for the buffers of each worker beyond the second. A sort
	// fills all the memory that it gets, so those buffers would otherwise exceed the memory that the group has
	// reserved.
	sortWorkerBytes = 8 << 20
	// fetchReserveBytes is the part of a group's memory that is set aside for input files that are being downloaded.
	fetchReserveBytes = 3 * maxWholeFetchBytes
	// retryMemoryFactor multiplies the memory of a group whenever it starts again because it had too little.
	retryMemoryFactor = 4
	// aheadDivisor limits the memory for reading ahead to a sixth of what a group has left after its largest input row
	// group.
	aheadDivisor = 6
	// sortHashesDivisor gives the most of a sort's memory that is set aside for the hashes of its pending inputs.
	sortHashesDivisor = 64
	// minWorkBytes is the least memory that a large input row group must leave for assembling an output row group, or
	// for sorting.
	minWorkBytes = 8 << 20
	// rowGroupMetadataBytes and chunkMetadataBytes estimate the memory for the parsed footer metadata of an input row
	// group and of each of its column chunks.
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

// groupMemory holds the memory limits for the stages of rewriting one group. reserveGroupMemory computes them, and has
// an example. All sizes are bytes of live memory, which excludes the garbage collector's headroom. The limits overlap,
// so they do not add up to total.
type groupMemory struct {
	ahead int64 // for input files that are opened before their rows are needed
	// fragments is the memory for small output row groups that are buffered to be merged with each other.
	fragments int64
	hashes    int64 // for the hashes of input rows that are not written yet
	input     int64 // the largest input row group that can be loaded
	output    int64 // for the inputs of the output row group being assembled
	page      int64 // the largest input page that can be decoded, by its size in memory
	reader    int64 // for all loaded inputs together
	sort      int64 // for the sorter; 0 if the group is not sorted
	total     int64 // what the group has reserved
	workers   int   // column chunks that are processed concurrently
}

// reserve waits until enough of Options.Memory is free, and takes it. live is the number of bytes that the caller wants
// to use, and reserve adds headroom for the garbage collector. If the sum exceeds the whole limit, it takes the whole
// limit. got is the number of bytes that the caller may use, without the headroom. The caller must call release.
// Without a limit, reserve grants live at once.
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

// largestRowGroup estimates the compressed size of the largest row group in the files of g, from the split offsets in
// their manifest entries. It adds an eighth as a margin.
func largestRowGroup(g planner.Group) (largest int64) {
	for _, f := range g.Files {
		largest = max(largest, planner.LargestRowGroup(f.Data))
	}
	return largest + largest/8 // Split offsets do not cover columns that are stored out of place.
}

// maxGroupMemory returns the most memory that one group can get: all of Options.Memory except the garbage collector's
// headroom, or a fixed amount if there is no limit. A group that has too little memory is retried with more, up to this
// amount.
func (r *Rewriter) maxGroupMemory() int64 {
	return cmp.Or(r.opts.Memory, retryMemoryFactor*defaultGroupMemory) * planner.LivePercent / 100
}

// rowGroupSizeError means that an input row group exceeds groupMemory.input. It wraps a parquet.UnsupportedError with
// column.RuleMemory.
type rowGroupSizeError struct{ bytes int64 }

func (e *rowGroupSizeError) Error() string { return e.Unwrap().Error() }

func (e *rowGroupSizeError) Unwrap() error {
	return &parquet.UnsupportedError{Rule: column.RuleMemory, Detail: fmt.Sprintf("%d bytes", e.bytes)}
}

// withNeededMemory completes the advice "raise --memory" at the end of a SkippedFile's error, if a page or a row group of
// a known size is the cause. It inverts the limits that reserveGroupMemory computes. Other errors are returned as they are.
func (r *Rewriter) withNeededMemory(err error) error {
	var live int64
	if page, ok := errors.AsType[*column.PageSizeError](err); ok {
		live = column.PageCopies * page.Bytes
	} else if rowGroup, ok := errors.AsType[*rowGroupSizeError](err); ok {
		live = rowGroup.bytes + fetchReserveBytes + minWorkBytes
	} else {
		return err
	}
	return fmt.Errorf("%w to at least %dMiB", err, (r.opts.Reserved+planner.WithGCHeadroom(live))>>20+1)
}

// reserveGroupMemory waits for the memory to rewrite g, and divides it among the stages of the rewrite. least is the
// minimum to reserve, which a retry raises, or 0. Like all sizes in the result, it excludes the garbage collector's
// headroom. The caller must call release.
//
// For example, four groups run on 8 CPUs with an Options.Memory of 2,000 MiB. Each has a share of 500 MiB, of which it
// may use 70% or 350 MiB, and four workers. The table has the default settings, and its largest input row group has 32
// MiB, which largestRowGroup raises to 36. In MiB, the group gets:
//
//	         Bin-packing           Sorting
//	total    3 * 64 + 24 = 216     the whole share = 350
//	input    (216 - 24) / 3 = 64   36
//	ahead    24                    24 + 2 * 4 = 32
//	reader   216 - 64 = 152        36 + 32 = 68
//	sort     0                     350 - 68 - 2 * 8 - 4 = 262
//	hashes   0                     266 / 64 = 4
//	output   (216 - 24) / 3 = 64   262 + 4 + 68 = 334
//
// Bin-packing reserves three row groups of the table's limit, 64 MiB, and fetchReserveBytes. resourceShare.grow then
// adds a part of the rest of the share, if that is free. A sort reserves the whole share. Its third and fourth worker
// each need 4 MiB of input and 8 MiB of buffers.
//
// An input row group of 200 MiB, raised to 225, would make either group wait for 3 * 225 + 24 = 699 MiB. That is about
// two shares, so fewer groups would run concurrently.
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

	// Divide what was granted, which may be less than was asked for.
	p := r.parallelismFor(live)
	m.workers = int(p.workers)
	m.fragments = live / (2 * rowGroupsInMemory) // Merging makes a second copy.
	m.total = live
	m.page = p.workerBytes / column.PageCopies

	// Make room for the largest input row group first. One that needs more than a third of the memory is loaded alone,
	// and written in parts. A file that is fetched whole must fit even if its split offsets are wrong.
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
		m.hashes = min(m.sort/sortHashesDivisor, m.reader)
		m.sort -= m.hashes
		return m, release, nil
	}

	// In bin-packing, the row group being assembled gets a third, or less if a large input row group needs the room.
	m.input = max(m.input, free/rowGroupsInMemory)
	m.output = min(free/rowGroupsInMemory, rest-m.ahead)
	m.reader = free + fetchReserveBytes - m.output
	return m, release, nil
}
