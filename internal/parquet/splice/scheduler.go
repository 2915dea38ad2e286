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

// columnScheduler runs the same kind of task on all columns, repeatedly. It starts with the columns
// that took longest the last time, so that no worker is left with a large column at the end.
type columnScheduler struct {
	columns []schema.Column
	workers int
	order   []int
	elapsed []time.Duration
}

func newColumnScheduler(columns []schema.Column, workers int) *columnScheduler {
	s := &columnScheduler{columns: columns, workers: max(1, workers), elapsed: make([]time.Duration, len(columns))}
	for i := range columns {
		s.order = append(s.order, i)
	}
	return s
}

// run calls task for each column number, concurrently. The error names the column.
func (s *columnScheduler) run(ctx context.Context, task func(column int) error) error {
	slices.SortStableFunc(s.order, func(a, b int) int { return cmp.Compare(s.elapsed[b], s.elapsed[a]) })

	return parallel.ForEach(ctx, s.workers, s.order, func(_ context.Context, _, i int) error {
		start := time.Now()
		if err := task(i); err != nil {
			return inColumn(s.columns[i], err)
		}
		s.elapsed[i] = time.Since(start)
		return nil
	})
}

// inColumn adds the name of a column to an error, after that of the file if it has one.
func inColumn(c schema.Column, err error) error {
	if inFile, ok := errors.AsType[*parquet.FileError](err); ok {
		return &parquet.FileError{Path: inFile.Path, Err: inColumn(c, inFile.Err)}
	}
	return fmt.Errorf("column %s: %w", c.Name(), err)
}
