package parquet

import "sync"

// FreeList holds objects for reuse. Unlike a sync.Pool, it is not emptied by the garbage collector.
// Use it for a few expensive objects, and discard it when the work is done. The zero value is
// empty. It is safe for concurrent use.
type FreeList[T any] struct {
	mu   sync.Mutex
	free []T
}

// Take removes and returns an item. It returns false if the list is empty.
func (s *FreeList[T]) Take() (item T, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.free)
	if n == 0 {
		return item, false
	}
	item = s.free[n-1]
	s.free = s.free[:n-1]
	return item, true
}

// Put adds an item, which the caller must no longer use.
func (s *FreeList[T]) Put(item T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free = append(s.free, item)
}
