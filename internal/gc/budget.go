package gc

import "sync/atomic"

// Budget limits how many files expiration, orphan removal and purges of the trash delete in one run, across all tables.
// A delete that fails counts too. The cleanup after a commit attempt (DeleteUncommitted, DeleteOldMetadata) does not
// count. A nil Budget is unlimited. A Budget is safe for concurrent use.
type Budget struct {
	limit     int
	remaining atomic.Int64
}

// NewBudget returns a budget of limit deletes.
func NewBudget(limit int) *Budget {
	b := &Budget{limit: limit}
	b.remaining.Store(int64(limit))
	return b
}

// available returns how many of n deletes the budget allows, without reserving them.
func (b *Budget) available(n int) int {
	if b == nil {
		return n
	}
	return min(n, int(b.remaining.Load()))
}

// Reserve deducts up to n deletes from the budget, and returns how many the caller may now attempt. The result is less
// than n if the budget runs out.
func (b *Budget) Reserve(n int) int {
	if b == nil {
		return n
	}
	for {
		remaining := b.remaining.Load()
		n = min(n, int(remaining))
		if b.remaining.CompareAndSwap(remaining, remaining-int64(n)) {
			return n
		}
	}
}

// IsExhausted reports whether the budget allows no more deletes.
func (b *Budget) IsExhausted() bool { return b.available(1) == 0 }

// Limit returns the number of deletes that the budget started with, or 0 if there is no limit.
func (b *Budget) Limit() int {
	if b == nil {
		return 0
	}
	return b.limit
}

// refund gives n reserved deletes back to the budget, because they were interrupted or never sent. A later attempt
// reserves them again.
func (b *Budget) refund(n int) {
	if b != nil {
		b.remaining.Add(int64(n))
	}
}
