package splice

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sort"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

// RuleTooManyRuns applies to a sort that is too large for a single merge pass.
const RuleTooManyRuns parquet.Rule = "too many rows to sort within the memory limit"

const (
	// blocksPerWindow is the number of blocks per run that fit in memory during the merge. About one
	// of them is read twice.
	blocksPerWindow = 4
	// blockIndexBytes is the approximate memory for describing a block.
	blockIndexBytes = 128
	// maxBlockBytes limits a block, apart from its dictionaries. Writing a block takes several copies of it.
	maxBlockBytes = 8 << 20
	// minConcurrentBlockBytes is the size to which blocks shrink so that each worker can write one.
	minConcurrentBlockBytes = 2 << 20
)

// rowKey orders rows by sort key and then by input position, so no two rows are equal.
type rowKey struct {
	key    []byte
	number int64
}

func (k rowKey) compare(other rowKey) int {
	return cmp.Or(bytes.Compare(k.key, other.key), cmp.Compare(k.number, other.number))
}

// rowKey returns the key of a buffered row. It aliases the buffer.
func (b *sortBuffer) rowKey(row int) rowKey { return rowKey{b.keys.At(row), b.numbers[row]} }

// spillRun sorts the buffered rows and moves them to the spill file.
func (s *Sorter) spillRun(ctx context.Context) error {
	if s.buffer.rows() == 0 {
		return nil
	}

	// The number of runs is forecast for each run, because the size of rows can change.
	runs := int64(s.Spilled().Runs) + max(0, s.sort.Rows-s.rows)/s.buffer.rows() + 2
	maxRuns := int64(math.Sqrt(float64(s.sort.totalMemory() / 100 * batchPercent / (blockIndexBytes * blocksPerWindow))))
	if s.spill == nil {
		if runs > maxRuns {
			return &parquet.UnsupportedError{Rule: RuleTooManyRuns, Detail: fmt.Sprintf("%d runs", runs)}
		}
		file, err := s.sort.CreateSpillFile()
		if err != nil {
			return spillError(err)
		}
		s.spill = newSpillFile(file, s.schema.Columns(), s.opts)
	}

	rows, err := s.buffer.sortedRows(ctx)
	if err != nil {
		return err
	}

	memory, workers := s.buffer.batchBytes+s.sort.extraMemory()/2, int64(s.opts.workers())
	blockBytes := min(max(memory/workers, minConcurrentBlockBytes), maxBlockBytes) + 4*s.buffer.sharedBytes()
	blockBytes = max(1, min(blockBytes, s.sort.windowBytes()/(min(runs, maxRuns)*blocksPerWindow), s.buffer.batchBytes))
	writers := min(workers, memory/blockBytes, s.buffer.size()/blockBytes)
	if err := s.spill.writeRun(ctx, s.buffer, rows, blockBytes, int(writers)); err != nil {
		return err
	}
	s.buffer.reset()
	return nil
}

// merge outputs the spilled rows in order, using the in-memory sort. It loads a window of the
// blocks with the smallest first rows. No row outside the window precedes the first row of the next
// block, so all rows before that bound are final. At most one block per run has rows left, and
// stays in the window.
func (s *Sorter) merge(ctx context.Context, out *emitter) error {
	queue := slices.SortedFunc(slices.Values(s.spill.blocks), func(a, b *block) int { return a.first.compare(b.first) })

	s.buffer.limit = s.sort.windowBytes()
	s.buffer.reset()

	var window []*block
	for len(queue) > 0 {
		n := s.blocksThatFit(window, queue)
		window = append(window, queue[:n]...)
		queue = queue[n:]

		var bound *rowKey
		if len(queue) > 0 {
			bound = &queue[0].first
		}
		final, err := s.loadWindow(ctx, window, bound)
		if err != nil {
			return err
		}
		if err := out.emit(ctx, final); err != nil {
			return err
		}

		s.buffer.reset()
		window = slices.DeleteFunc(window, func(b *block) bool { return b.merged == b.rows })
	}
	return nil
}

// blocksThatFit returns how many blocks of the queue to add to the window. It is at least 1.
func (s *Sorter) blocksThatFit(window, queue []*block) int {
	// An entry of a vector takes at least 4 bytes.
	room := min(s.buffer.limit, 4*column.MaxEntries)
	for _, b := range window {
		room -= b.memory
	}

	n := 0
	for ; n < len(queue) && queue[n].memory <= room; n++ {
		room -= queue[n].memory
	}
	return max(1, n)
}

// loadWindow buffers the blocks, marks their rows before bound as merged, and returns the number of
// those rows. A nil bound includes all rows.
func (s *Sorter) loadWindow(ctx context.Context, window []*block, bound *rowKey) (final int, err error) {
	// In this order, rows with equal keys are in input order. That keeps the sort stable.
	slices.SortFunc(window, func(a, b *block) int { return cmp.Or(cmp.Compare(a.run, b.run), a.first.compare(b.first)) })

	var total int64
	for _, b := range window {
		total += b.memory
	}
	if total > s.sort.totalMemory()/100*outputPercent {
		return 0, column.ErrTooLarge
	}

	// The first block shows how to allocate the buffer. The others are read in batches.
	batchBytes := min(s.buffer.batchBytes, 2*maxBlockBytes*int64(s.opts.workers()))
	for rest, loaded := window, int64(0); len(rest) > 0; {
		n, size := 1, rest[0].memory
		for ; loaded > 0 && n < len(rest) && size+rest[n].memory <= batchBytes; n++ {
			size += rest[n].memory
		}
		s.buffer.reserve(loaded, size, total-loaded)
		if err := s.spill.read(ctx, rest[:n], s.buffer); err != nil {
			return 0, err
		}
		if err := s.buffer.computeKeys(ctx, size); err != nil {
			return 0, err
		}
		loaded += size
		rest = rest[n:]
	}

	start := 0
	for _, b := range window {
		rows := int(b.rows - b.merged)
		n := sort.Search(rows, func(i int) bool { return bound != nil && s.buffer.rowKey(start+i).compare(*bound) > 0 })
		b.merged += int64(n)
		final += n
		start += rows
	}
	return final, nil
}
