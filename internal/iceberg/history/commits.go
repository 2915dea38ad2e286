package history

import (
	"iter"
	"slices"

	"github.com/apache/iceberg-go/table"
)

// Commits tells which snapshots of a table became visible together. A transaction can add several, and readers
// never see those before its last: the first snapshot of PyIceberg's overwrite has no rows at all. Publishing a
// branch has the same effect on main.
//
// Metadata does not record commits, so Commits infers them from the snapshot log and the metadata log.
type Commits struct {
	versionTimes []int64         // of the logged versions and the current one, ascending, in Unix milliseconds
	passedOver   map[int64]int64 // from each ancestor of main that was never current to its child
}

// NewCommits returns the commits of a table.
func NewCommits(meta table.Metadata) Commits {
	c := Commits{versionTimes: []int64{meta.LastUpdatedMillis()}, passedOver: map[int64]int64{}}
	for version := range meta.PreviousFiles() {
		c.versionTimes = append(c.versionTimes, version.TimestampMs)
	}
	slices.Sort(c.versionTimes)

	wasCurrent := map[int64]bool{}
	for entry := range meta.SnapshotLogs() {
		wasCurrent[entry.SnapshotID] = true
	}

	// Expiration truncates the log, so it proves something only between two of its entries.
	ancestry := slices.Collect(Ancestry(meta, meta.CurrentSnapshot()))
	newer := len(ancestry)
	for i, s := range ancestry {
		if !wasCurrent[s.SnapshotID] {
			continue
		}
		for between := newer + 1; between < i; between++ {
			c.passedOver[ancestry[between].SnapshotID] = ancestry[between-1].SnapshotID
		}
		newer = i
	}
	return c
}

// Continues reports whether child belongs to the same commit as its parent.
func (c Commits) Continues(parent, child *table.Snapshot) bool {
	// Iceberg Java and the catalog servers log only the last snapshot of a commit. PyIceberg logs all.
	if next, found := c.passedOver[parent.SnapshotID]; found && next == child.SnapshotID {
		return true
	}

	// Most writers give a version the time of its last snapshot, and the others a slightly later time.
	afterParent, parentEndsVersion := slices.BinarySearch(c.versionTimes, parent.TimestampMs)
	afterChild, childEndsVersion := slices.BinarySearch(c.versionTimes, child.TimestampMs)
	isLogged := afterParent > 0
	switch {
	case parentEndsVersion || child.TimestampMs <= parent.TimestampMs:
		return false
	case isLogged && afterParent == afterChild:
		return true
	case isLogged && !childEndsVersion:
		return false
	}

	// The log has dropped these versions, or the version between them may come from another writer. Two
	// commits that are taken for one lose less than the opposite, so assume the usual form of an overwrite.
	return hasOperation(parent, table.OpDelete, table.OpOverwrite) && hasOperation(child, table.OpAppend)
}

// maxPauseMs is the longest pause between the snapshots of a transaction that MayContinue allows for.
const maxPauseMs = 10 * 60 * 1000

// MayContinue is like Continues, but is also true where neither log tells. That happens to the snapshots of writers
// other than Iceberg Java, once the metadata log has dropped their versions.
func (c Commits) MayContinue(parent, child *table.Snapshot) bool {
	isUnlogged := parent.TimestampMs < c.versionTimes[0] && child.TimestampMs-parent.TimestampMs <= maxPauseMs
	mayBePart := func(s *table.Snapshot) bool {
		return hasOperation(s, table.OpAppend, table.OpDelete, table.OpOverwrite) && s.Summary.Properties["iceberg-version"] == ""
	}
	return c.Continues(parent, child) || (isUnlogged && mayBePart(parent) && mayBePart(child))
}

// Complete returns the IDs of the selected snapshots, and of the others that may belong to the same commits.
func (c Commits) Complete(snapshots []table.Snapshot, isSelected func(*table.Snapshot) bool) map[int64]bool {
	byID := ByID(snapshots)
	var pending []int64
	neighbors := map[int64][]int64{}
	for id, s := range byID {
		if isSelected(s) {
			pending = append(pending, id)
		}
		if parent := s.ParentSnapshotID; parent != nil && byID[*parent] != nil && c.MayContinue(byID[*parent], s) {
			neighbors[id] = append(neighbors[id], *parent)
			neighbors[*parent] = append(neighbors[*parent], id)
		}
	}
	return reachable(pending, neighbors)
}

// CommittedAncestry is like Ancestry, but yields only the last snapshot of each commit. These are the states
// to which a branch can be rolled back.
func CommittedAncestry(meta table.Metadata, head *table.Snapshot) iter.Seq[*table.Snapshot] {
	return func(yield func(*table.Snapshot) bool) {
		commits := NewCommits(meta)
		var child *table.Snapshot
		for s := range Ancestry(meta, head) {
			if endsCommit := child == nil || !commits.Continues(s, child); endsCommit && !yield(s) {
				return
			}
			child = s
		}
	}
}

func hasOperation(s *table.Snapshot, operations ...table.Operation) bool {
	return s.Summary != nil && slices.Contains(operations, s.Summary.Operation)
}
