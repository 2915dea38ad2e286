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
func (l *FreeList[T]) Take() (item T, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.free)
	if n == 0 {
		return item, false
	}
	item = l.free[n-1]
	clear(l.free[n-1:]) // An item that is never put back must be collectable.
	l.free = l.free[:n-1]
	return item, true
}

// Put adds an item, which the caller must no longer use.
func (l *FreeList[T]) Put(item T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free = append(l.free, item)
}
