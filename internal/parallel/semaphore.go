package parallel

import (
	"context"
	"math"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// Semaphore is a weighted semaphore whose size can grow. It serves waiters in order, and is safe for concurrent use.
type Semaphore struct {
	weighted *semaphore.Weighted // holds all that exceeds size
	size     atomic.Int64
}

// NewSemaphore returns a Semaphore of the given size.
func NewSemaphore(size int64) *Semaphore {
	s := &Semaphore{weighted: semaphore.NewWeighted(math.MaxInt64)}
	s.weighted.TryAcquire(math.MaxInt64)
	s.Grow(size)
	return s
}

// Size returns the total weight that may be held at once.
func (s *Semaphore) Size() int64 { return s.size.Load() }

// Grow adds n, which must not be negative, to the size.
func (s *Semaphore) Grow(n int64) {
	s.size.Add(n)
	s.weighted.Release(n)
}

// Acquire waits for a weight of n. If ctx ends first, it acquires nothing and returns the cause.
func (s *Semaphore) Acquire(ctx context.Context, n int64) error {
	if s.weighted.Acquire(ctx, n) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// TryAcquire is like Acquire, but never waits. It reports whether it has succeeded.
func (s *Semaphore) TryAcquire(n int64) bool { return s.weighted.TryAcquire(n) }

// Release releases a weight of n.
func (s *Semaphore) Release(n int64) { s.weighted.Release(n) }
