package parallel_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"

	"compactor/internal/parallel"
)

func TestPool_LimitsConcurrentCalls(t *testing.T) {
	for name, c := range map[string]struct{ bytes, least, most int64 }{
		"workers":         {bytes: 1, least: 6, most: 6},
		"memory":          {bytes: 40, least: 2, most: 3}, // The oldest task may be the last to reserve.
		"oversized tasks": {bytes: 500, least: 1, most: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			pool := parallel.NewPool(6, 100)
			proceed := make(chan struct{})
			var admitted atomic.Int64
			var calls sync.WaitGroup
			for range 2 {
				calls.Go(func() {
					assert.NoError(t, pool.Run(t.Context(), 10, func(_ context.Context, _ int, task *parallel.Task) error {
						task.Reserve(c.bytes)
						admitted.Add(1)
						<-proceed
						task.Reserve(c.bytes) // With a plain semaphore, this would deadlock.
						task.Release(c.bytes)
						return nil
					}))
				})
			}

			synctest.Wait()
			assert.GreaterOrEqual(t, admitted.Load(), c.least, name)
			assert.LessOrEqual(t, admitted.Load(), c.most, name)
			close(proceed)
			calls.Wait()
			assert.EqualValues(t, 20, admitted.Load(), name)
		})
	}
}

func TestPool_FailedTasksReleaseMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := parallel.NewPool(2, 100)
		failure := errors.New("failure")
		assert.ErrorIs(t, pool.Run(t.Context(), 5, func(_ context.Context, _ int, task *parallel.Task) error {
			task.Reserve(80)
			return failure
		}), failure)

		var both sync.WaitGroup
		both.Add(2)
		assert.NoError(t, pool.Run(t.Context(), 2, func(_ context.Context, _ int, task *parallel.Task) error {
			task.Reserve(50)
			both.Done()
			both.Wait()
			return nil
		}))
	})
}
