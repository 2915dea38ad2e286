package splice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
)

// Numbers of column ranges for each worker. More ranges balance the load better.
const (
	fineRanges = 32
	// coarseRanges is for tasks that have a high fixed cost for each range.
	coarseRanges = 4
)

// columnScheduler runs the same kind of task on all columns, repeatedly. It divides them into ranges, so that its
// overhead does not grow with their number. It starts with the ranges that took longest the last time, so that no
// worker is left with a large one at the end.
type columnScheduler struct {
	columns []schema.Column
	opts    *Options
	ranges  []columnRange // in the order of execution
}

// columnRange is the columns [from, to).
type columnRange struct {
	number   int // position in the order of the columns
	from, to int
	elapsed  time.Duration
}

func newColumnScheduler(columns []schema.Column, o *Options, rangesPerWorker int) *columnScheduler {
	s := &columnScheduler{columns: columns, opts: o}
	n := min(len(columns), rangesPerWorker*o.workers())
	for i := range n {
		s.ranges = append(s.ranges, columnRange{number: i, from: i * len(columns) / n, to: (i + 1) * len(columns) / n})
	}
	return s
}

// run calls task for each column number, concurrently. The error names the column.
func (s *columnScheduler) run(ctx context.Context, task func(column int) error) error {
	return s.runRanges(ctx, func(r columnRange) error {
		for i := r.from; i < r.to; i++ {
			if err := task(i); err != nil {
				return inColumn(s.columns[i], err)
			}
		}
		return nil
	})
}

// runRanges calls task for each range, concurrently.
func (s *columnScheduler) runRanges(ctx context.Context, task func(columnRange) error) error {
	slices.SortStableFunc(s.ranges, func(a, b columnRange) int { return cmp.Compare(b.elapsed, a.elapsed) })

	return parallel.ForEach(ctx, s.opts.workers(), s.ranges, func(ctx context.Context, i int, r columnRange) error {
		return s.opts.withWorker(ctx, func() error {
			start := time.Now()
			err := task(r)
			s.ranges[i].elapsed = time.Since(start)
			return err
		})
	})
}

// inColumn adds the name of a column to an error, after that of the file if it has one.
func inColumn(c schema.Column, err error) error {
	if inFile, ok := errors.AsType[*parquet.FileError](err); ok {
		return &parquet.FileError{Path: inFile.Path, Err: inColumn(c, inFile.Err)}
	}
	return fmt.Errorf("column %s: %w", c.Name(), err)
}
