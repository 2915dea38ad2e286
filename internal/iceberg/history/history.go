// Package history reads what table metadata says about a table's snapshots: their ancestry, who wrote
// them, and which of them changed rows. It performs no I/O. [Ancestry] is the only walk along parents.
//
// A follower is a published branch that points at the head of main, and that moves with main if a commit changes no rows.
package history

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
)

// MaxJobDuration is how long another engine may take from reading a table to publishing its result. It exceeds the three
// days that Iceberg's orphan removal assumes, and is far from the period of any common job.
const MaxJobDuration = 79 * time.Hour

// Ancestry yields start and its retained ancestors, newest first. start may be nil, or a snapshot that
// is not committed yet. Each snapshot is yielded once, even if the parents of corrupt metadata form a
// cycle. Unlike with table.AncestorsOf, a caller that stops early does not pay for the whole history.
func Ancestry(meta table.Metadata, start *table.Snapshot) iter.Seq[*table.Snapshot] {
	return func(yield func(*table.Snapshot) bool) {
		seen := map[int64]bool{}
		for s := start; s != nil && !seen[s.SnapshotID]; s = meta.SnapshotByID(*s.ParentSnapshotID) {
			seen[s.SnapshotID] = true
			if !yield(s) || s.ParentSnapshotID == nil {
				return
			}
		}
	}
}

// Current returns the current snapshot and its retained ancestors, newest first.
func Current(meta table.Metadata) (snapshots []table.Snapshot) {
	for s := range Ancestry(meta, meta.CurrentSnapshot()) {
		snapshots = append(snapshots, *s)
	}
	return snapshots
}

// WithDescendants returns the IDs of the selected snapshots, and of all snapshots that have one of them in their Ancestry.
func WithDescendants(meta table.Metadata, isSelected func(*table.Snapshot) bool) map[int64]bool {
	var selected []int64
	children := map[int64][]int64{}
	for _, s := range meta.Snapshots() {
		if s.ParentSnapshotID != nil {
			children[*s.ParentSnapshotID] = append(children[*s.ParentSnapshotID], s.SnapshotID)
		}
		if isSelected(&s) {
			selected = append(selected, s.SnapshotID)
		}
	}
	return reachable(selected, children)
}

// reachable returns the IDs in pending, and all IDs to which edges lead from them.
func reachable(pending []int64, edges map[int64][]int64) map[int64]bool {
	ids := map[int64]bool{}
	for ; len(pending) > 0; pending = pending[1:] {
		if id := pending[0]; !ids[id] {
			ids[id] = true
			pending = append(pending, edges[id]...)
		}
	}
	return ids
}

// longHistory is the number of snapshots above which reading all of them takes over a hundred requests.
const longHistory = 50

// IsLong reports whether a table has too many snapshots to read in every scheduled run.
func IsLong(meta table.Metadata) bool { return len(meta.Snapshots()) > longHistory }

// Head returns the ID of the current snapshot, or nil if the table has no snapshot.
func Head(tbl *table.Table) *int64 {
	if s := tbl.CurrentSnapshot(); s != nil {
		return &s.SnapshotID
	}
	return nil
}

// Heads returns the snapshots to which the branches and tags point, without the refs named in except.
func Heads(meta table.Metadata, except ...string) (heads []table.Snapshot) {
	for name, ref := range meta.Refs() {
		if head := meta.SnapshotByID(ref.SnapshotID); head != nil && !slices.Contains(except, name) {
			heads = append(heads, *head)
		}
	}
	return heads
}

// HeadString returns the ID of the current snapshot, or "empty" if the table has no snapshot.
func HeadString(tbl *table.Table) string {
	if id := Head(tbl); id != nil {
		return fmt.Sprint(*id)
	}
	return "empty"
}

// Describe formats a snapshot's ID, operation and writer for an operator.
func Describe(s *table.Snapshot) string {
	if s == nil {
		return "no snapshot"
	}
	out := fmt.Sprintf("snapshot %d", s.SnapshotID)
	if s.Summary == nil {
		return out
	}
	out += fmt.Sprintf(" (operation %s", s.Summary.Operation)
	for _, key := range []string{"engine-name", "app-id", "spark.app.id", "added-data-files", "added-records"} {
		if v := s.Summary.Properties[key]; v != "" {
			out += fmt.Sprintf(", %s %s", key, v)
		}
	}
	return out + ")"
}

// IDs returns the IDs of snapshots, in order.
func IDs(snapshots []table.Snapshot) []int64 {
	ids := make([]int64, len(snapshots))
	for i, s := range snapshots {
		ids[i] = s.SnapshotID
	}
	return ids
}

// Without returns a copy of list without the snapshots that have one of the IDs.
func Without(list []table.Snapshot, ids []int64) []table.Snapshot {
	excluded := IDSet(ids)
	return slices.DeleteFunc(slices.Clone(list), func(s table.Snapshot) bool { return excluded[s.SnapshotID] })
}

// IDSet returns snapshot IDs as a set.
func IDSet(ids []int64) map[int64]bool {
	set := make(map[int64]bool, len(ids))
	for _, id := range ids {
		set[id] = true
	}
	return set
}

// ByID indexes snapshots by their IDs. The values point into the slice.
func ByID(snapshots []table.Snapshot) map[int64]*table.Snapshot {
	byID := make(map[int64]*table.Snapshot, len(snapshots))
	for i := range snapshots {
		byID[snapshots[i].SnapshotID] = &snapshots[i]
	}
	return byID
}

// Set maps snapshot IDs to their manifest lists.
type Set map[int64]string

// NewSet returns the set of snapshots.
func NewSet(snapshots []table.Snapshot) Set {
	set := make(Set, len(snapshots))
	for _, s := range snapshots {
		set[s.SnapshotID] = s.ManifestList
	}
	return set
}

// Missing returns the snapshots that are not in the set.
func (set Set) Missing(snapshots []table.Snapshot) []table.Snapshot {
	return slices.DeleteFunc(slices.Clone(snapshots), func(s table.Snapshot) bool {
		list, found := set[s.SnapshotID]
		return found && list == s.ManifestList
	})
}

// MetadataLog returns the locations in the metadata log, oldest first.
func MetadataLog(meta table.Metadata) []string {
	var log []string
	for e := range meta.PreviousFiles() {
		log = append(log, e.MetadataFile)
	}
	return log
}
