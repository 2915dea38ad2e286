package engine

import (
	"context"
	"errors"
	"fmt"

	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/splice"
)

// The sorter receives small row groups in batches, so that its workers have enough to do. A batch
// ends at either limit.
const (
	sortInputRows  = 64 << 10
	sortInputBytes = 4 << 20
)

// sortRowGroups reads all input row groups and then writes their rows in the group's sort order.
func (s *spliceRun) sortRowGroups(ctx context.Context, rowGroups <-chan inputRowGroup, res *Result) error {
	first, ok := <-rowGroups
	if !ok {
		return nil
	}

	// The first row group has determined the output schema.
	sorter, err := splice.NewSorter(s.reader.columns, s.opts, splice.SortOptions{
		Order: s.order, Rows: s.splitter.rowsTotal, Memory: s.memory.sort, CreateSpillFile: rowsort.TempFiles(s.rewriter.opts.TempDir),
	})
	if err != nil {
		return err
	}
	defer s.rewriter.closeSorter(s.group, sorter)

	if err = s.fillSorter(ctx, sorter, first, rowGroups); err == nil {
		s.splitter.rowsTotal = sorter.Rows()
		err = sorter.Sort(ctx, s.sortedRowGroupRows, func(batch *splice.Batch) error { return s.writeSorted(ctx, batch, res) })
	}

	switch {
	case errors.Is(err, splice.ErrMisordered):
		return fmt.Errorf("%w: %w", outcome.ErrIntegrity, err)
	case errors.Is(err, splice.ErrSpill):
		return s.rewriter.sortError(err)
	default:
		return err
	}
}

// fillSorter adds all row groups to the sorter, releasing their memory as it goes.
func (s *spliceRun) fillSorter(ctx context.Context, sorter *splice.Sorter, first inputRowGroup, rest <-chan inputRowGroup) error {
	add := func(rowGroups []splice.RowGroup) error { return sorter.Add(ctx, rowGroups) }
	for rg, ok := first, true; ok; rg, ok = <-rest {
		s.pending.add(rg)
		if s.pending.rows < sortInputRows && s.pending.cost < sortInputBytes {
			continue
		}
		if err := s.consumePending(add); err != nil {
			return err
		}
		s.rewriter.reportProgress(s.group, sorter.Rows()/2, s.splitter.rowsTotal)
	}

	if err := context.Cause(ctx); err != nil {
		return err // The reader failed, or the caller canceled.
	}
	return s.consumePending(add)
}

// sortedRowGroupRows returns the length of the next row group, given the number of sorted rows that
// are ready. It divides the rest of the open file evenly.
func (s *spliceRun) sortedRowGroupRows(ready int64) int64 {
	limit := s.maxSortedRowGroupRows()
	rows := min(ready, max(s.splitter.rowsLeftInFile(), limit/8, 1))
	return divideRoundingUp(rows, divideRoundingUp(rows, limit))
}

func (s *spliceRun) maxSortedRowGroupRows() int64 {
	limit := min(s.rowLimit, s.splitter.rowsIn(min(s.rowGroupBytes, s.group.Target().Size/2)))
	if s.autoRowGroups {
		limit = min(limit, max(targetRowGroupRows, s.splitter.rowsIn(targetRowGroupBytes)))
	}
	return limit
}

// writeSorted writes a batch as one row group, and closes the file if that fills it.
func (s *spliceRun) writeSorted(ctx context.Context, batch *splice.Batch, res *Result) error {
	if err := s.openOutput(); err != nil {
		return err
	}
	s.permutation.record(batch.InputRows)
	if hook := s.rewriter.faults.BeforeSortedBatch; hook != nil {
		batch = hook(batch)
	}
	if err := s.open.writer.WriteBatch(ctx, batch); err != nil {
		return fmt.Errorf("output %s: %w", s.open.path, err)
	}

	s.splitter.add(batch.Rows())
	s.splitter.observe(s.open.writer.BytesWritten(), 0)
	s.rewriter.reportProgress(s.group, (s.splitter.rowsTotal+s.splitter.rowsDone+s.splitter.rows)/2, s.splitter.rowsTotal)
	if s.splitter.isFull(max(1, s.maxSortedRowGroupRows()/4)) {
		return s.closeOutput(ctx, res)
	}
	return nil
}

// divideRoundingUp does not overflow, even if b is a table property set to the largest integer.
func divideRoundingUp(a, b int64) int64 { return a/b + min(1, a%b) }
