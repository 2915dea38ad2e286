package history

import (
	"slices"

	"github.com/apache/iceberg-go/table"
)

// Mainline relates branches to the history of main. It walks that history once, so that a question about a branch costs
// only the commits that main lacks. A table can have thousands of old branches.
type Mainline struct {
	meta   table.Metadata
	line   []*table.Snapshot // the current snapshot and its retained ancestors, newest first
	depths map[int64]int     // indexes into line, by snapshot ID
}

// NewMainline reads the history of main.
func NewMainline(meta table.Metadata) Mainline {
	m := Mainline{meta: meta, line: slices.Collect(Ancestry(meta, meta.CurrentSnapshot())), depths: map[int64]int{}}
	for depth, s := range m.line {
		m.depths[s.SnapshotID] = depth
	}
	return m
}

// Split divides the Ancestry of head, which may be nil, into the snapshots that main lacks and those that main has too.
// Both are newest first. The caller must not modify shared.
func (m Mainline) Split(head *table.Snapshot) (own, shared []*table.Snapshot) {
	for s := range Ancestry(m.meta, head) {
		if depth, isOnMain := m.depths[s.SnapshotID]; isOnMain {
			return own, m.line[depth:]
		}
		own = append(own, s)
	}
	return own, nil
}

// Ahead returns the snapshots that lead from the current snapshot to head, oldest first. It reports false if the current
// snapshot is neither head nor one of its retained ancestors, so that main cannot be fast-forwarded to head.
func (m Mainline) Ahead(head *table.Snapshot) (ahead []*table.Snapshot, containsMain bool) {
	own, shared := m.Split(head)
	if len(shared) == 0 || len(shared) < len(m.line) {
		return nil, false
	}
	slices.Reverse(own)
	return own, true
}
