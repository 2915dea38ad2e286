package splice

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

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

	return forEach(ctx, s.workers, len(s.order), func(n int) error {
		i, start := s.order[n], time.Now()
		if err := task(i); err != nil {
			return fmt.Errorf("column %s: %w", strings.Join(s.columns[i].Path, "."), err)
		}
		s.elapsed[i] = time.Since(start)
		return nil
	})
}

// forEach calls task with 0 to n-1 on a limited number of goroutines, until one call fails.
func forEach(ctx context.Context, workers, n int, task func(int) error) error {
	var next atomic.Int64
	work, ctx := errgroup.WithContext(ctx)
	for range min(workers, n) {
		work.Go(func() error {
			for i := next.Add(1) - 1; i < int64(n) && ctx.Err() == nil; i = next.Add(1) - 1 {
				if err := task(int(i)); err != nil {
					return err
				}
			}
			return context.Cause(ctx)
		})
	}
	return work.Wait() //nolint:wrapcheck // The tasks wrap their errors.
}
