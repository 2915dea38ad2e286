package engine

import (
	"sync"

	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

// Choosing encodings and compression levels takes trials, which cost a small group as much as its output does. Small groups
// therefore inherit the results of an earlier group. Which group that is depends only on their order, and not on which
// happens to finish first, so outputs are independent of timing.

// maxInheritingBytes limits the inputs of a group that takes part. A larger group repays its own trials, and would keep
// its heir waiting.
const maxInheritingBytes = 32 << 20

// trialLanes deals small groups out to lanes, in which each inherits from its predecessor. It is safe for concurrent use.
type trialLanes struct {
	mu sync.Mutex
	// last has the newest group of each lane, starting with the lane whose turn it is. A lane starts with nil.
	last []*groupTrials
}

// newTrialLanes returns enough lanes that a group rarely waits, if the given number of groups run concurrently.
func newTrialLanes(concurrent int) *trialLanes {
	return &trialLanes{last: make([]*groupTrials, 2*concurrent)}
}

// groupTrials passes the decisions of one group to its heir.
type groupTrials struct {
	predecessor *groupTrials
	done        chan struct{}
	decisions   splice.Decisions // valid once done is closed
}

// join returns the trials of a group that is about to start. The caller must call inherit, and finally bequeath.
func (l *trialLanes) join(g planner.Group) *groupTrials {
	t := &groupTrials{done: make(chan struct{})}
	if g.Bytes > maxInheritingBytes {
		return t
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	t.predecessor = l.last[0]
	l.last = append(l.last[1:], t)
	return t
}

// inherit waits for the decisions of the predecessor, which has started earlier. It returns nil if there is none. The group
// must not hold memory yet.
func (t *groupTrials) inherit() splice.Decisions {
	predecessor := t.predecessor
	if predecessor == nil {
		return nil
	}
	t.predecessor = nil // The lane must not retain all of its groups.
	<-predecessor.done
	return predecessor.decisions
}

// bequeath passes decisions to the heir. They must not be modified afterward.
func (t *groupTrials) bequeath(decisions splice.Decisions) {
	t.decisions = decisions
	close(t.done)
}
