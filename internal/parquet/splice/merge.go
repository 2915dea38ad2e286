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

	rows := s.buffer.sortedRows()
	blockBytes := min(s.sort.windowBytes()/(min(runs, maxRuns)*blocksPerWindow), s.buffer.batchBytes, maxBlockBytes+4*s.buffer.sharedBytes())
	for len(rows) > 0 {
		batch, err := s.buffer.take(ctx, rows[:s.buffer.leadingKeys(rows, blockBytes)], blockBytes)
		if err != nil {
			return err
		}

		first := s.buffer.rowKey(int(rows[0]))
		first.key = bytes.Clone(first.key)
		var keyBytes int64
		for _, row := range rows[:batch.Rows()] {
			keyBytes += int64(len(s.buffer.keys.At(int(row))))
		}
		if err := s.spill.write(ctx, batch, first, keyBytes); err != nil {
			return err
		}
		rows = rows[batch.Rows():]
	}

	s.spill.runs++
	s.buffer.reset()
	return nil
}

// merge outputs the spilled rows in order, using the in-memory sort. It loads a window of the
// blocks with the smallest first rows. No row outside the window precedes the first row of the next
// block, so all rows before that bound are final. At most one block per run has rows left, and
// stays in the window.
func (s *Sorter) merge(ctx context.Context, emit func(rows []uint32) error) error {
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
		if err := emit(s.buffer.sortedRows()[:final]); err != nil {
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
	// In file order, rows with equal keys are in input order. That keeps the sort stable.
	slices.SortFunc(window, func(a, b *block) int { return cmp.Compare(a.offset, b.offset) })

	var remaining int64
	for _, b := range window {
		remaining += b.memory
	}
	if remaining > s.sort.totalMemory()/100*outputPercent {
		return 0, column.ErrTooLarge
	}

	var loaded int64
	for _, b := range window {
		start := int(s.buffer.rows())
		rows := b.rows - b.merged
		s.buffer.reserve(loaded, b.memory, remaining)
		loaded += b.memory
		remaining -= b.memory
		if err := s.spill.read(ctx, b, s.buffer); err != nil {
			return 0, err
		}

		n := sort.Search(int(rows), func(i int) bool { return bound != nil && s.buffer.rowKey(start+i).compare(*bound) > 0 })
		b.merged += int64(n)
		final += n
	}
	return final, nil
}
