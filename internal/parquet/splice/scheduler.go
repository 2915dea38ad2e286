package splice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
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
	for i, r := range parallel.Divide(len(columns), rangesPerWorker*o.workers()) {
		s.ranges = append(s.ranges, columnRange{number: i, from: r.From, to: r.To})
	}
	return s
}

// clone returns a scheduler with the same ranges, for another goroutine.
func (s *columnScheduler) clone() *columnScheduler {
	return &columnScheduler{columns: s.columns, opts: s.opts, ranges: slices.Clone(s.ranges)}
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

// divideWorkers returns how many workers each of several concurrent tasks should use, given their sizes. A task that
// dominates the others takes the workers that they leave idle. Every task gets at least one.
func divideWorkers(workers int, sizes []int64) []int {
	total := 1.0
	for _, size := range sizes {
		total += float64(max(0, size))
	}
	parts := make([]int, len(sizes))
	for i, size := range sizes {
		parts[i] = max(1, int(math.Round(float64(workers)*float64(size)/total)))
	}
	return parts
}

// inColumn adds the name of a column to an error, after that of the file if it has one.
func inColumn(c schema.Column, err error) error {
	if inFile, ok := errors.AsType[*parquet.FileError](err); ok {
		return &parquet.FileError{Path: inFile.Path, Err: inColumn(c, inFile.Err)}
	}
	return fmt.Errorf("column %s: %w", c.Name(), err)
}
