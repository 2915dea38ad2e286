package history

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go/table"
)

// Keys in the summary of a snapshot that undoes a drop, or a part of it.
const (
	// keyUndoneDrop is the ID of the drop's snapshot.
	keyUndoneDrop = "compactor.undone-drop"
	// keyUndoneFiles lists the drop's data files whose rows are back, as inclusive ranges of positions, such as
	// "0-41,43-43". The positions count the drop's DELETED data entries from 0, in the order of its manifest list.
	keyUndoneFiles = "compactor.undone-files"
)

// UndoesDrop reports whether s is a snapshot in which compactor has added the rows of dropped partitions again.
func UndoesDrop(s *table.Snapshot) bool { return StepOf(s) == stepUndo }

// span is an inclusive range of positions.
type span struct{ first, last int }

// SetUndone records in a summary that its snapshot restores the files of a drop at the given positions; see Drop.IsRestored.
func SetUndone(summary map[string]string, dropID int64, positions []int) {
	var spans []span
	for _, position := range positions {
		spans = append(spans, span{position, position})
	}

	var ranges []string
	for _, s := range merge(spans) {
		ranges = append(ranges, fmt.Sprintf("%d-%d", s.first, s.last))
	}
	summary[keyUndoneDrop] = strconv.FormatInt(dropID, 10)
	summary[keyUndoneFiles] = strings.Join(ranges, ",")
}

// readUndone returns what SetUndone has recorded.
func readUndone(s *table.Snapshot) (dropID int64, spans []span, err error) {
	summary := Summary(s).Properties
	if dropID, err = strconv.ParseInt(summary[keyUndoneDrop], 10, 64); err != nil {
		return 0, nil, fmt.Errorf("snapshot %d has an invalid %s", s.SnapshotID, keyUndoneDrop)
	}
	for text := range strings.SplitSeq(summary[keyUndoneFiles], ",") {
		var next span
		if _, err := fmt.Sscanf(text, "%d-%d", &next.first, &next.last); err != nil || next.first < 0 || next.last < next.first {
			return 0, nil, fmt.Errorf("snapshot %d has an invalid %s", s.SnapshotID, keyUndoneFiles)
		}
		spans = append(spans, next)
	}
	return dropID, spans, nil
}

// merge sorts spans, and joins those that touch or overlap.
func merge(spans []span) (merged []span) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	for _, s := range spans {
		if n := len(merged); n > 0 && s.first-1 <= merged[n-1].last {
			merged[n-1].last = max(merged[n-1].last, s.last)
			continue
		}
		merged = append(merged, s)
	}
	return merged
}

// Drop is a snapshot for which DropsPartitions holds, with the part of it that later snapshots have undone.
type Drop struct {
	Snapshot *table.Snapshot
	// Parent is the last snapshot that has the dropped rows. It is nil if it has expired.
	Parent *table.Snapshot
	Files  int // the number of data files that were dropped

	restored []span // sorted and disjoint
}

// Drops returns the drops among the current snapshot and its retained ancestors, oldest first.
//
// Every snapshot between such a drop and the current one is retained, so no undo of it can be missed. That does not hold
// for a drop that only a tag or another branch keeps. Drops fails if it cannot tell what an undo has restored.
func Drops(meta table.Metadata) (drops []Drop, _ error) {
	restored := map[int64][]span{}
	for s := range Ancestry(meta, meta.CurrentSnapshot()) {
		if UndoesDrop(s) {
			id, spans, err := readUndone(s)
			if err != nil {
				return nil, err
			}
			restored[id] = append(restored[id], spans...)
		}
		if DropsPartitions(s) {
			d := Drop{Snapshot: s, Files: int(Count(s, "deleted-data-files")), restored: merge(restored[s.SnapshotID])}
			if s.ParentSnapshotID != nil {
				d.Parent = meta.SnapshotByID(*s.ParentSnapshotID)
			}
			drops = append(drops, d)
		}
	}
	slices.Reverse(drops)
	return drops, nil
}

// OfLastRun returns those of the result of Drops that the same run has committed as the last.
func OfLastRun(drops []Drop) []Drop {
	runOf := func(d Drop) string { return d.Snapshot.Summary.Properties[KeyRunID] }
	return slices.DeleteFunc(slices.Clone(drops), func(d Drop) bool { return runOf(d) != runOf(drops[len(drops)-1]) })
}

// CanUndoLastRun reports whether the last run that dropped partitions has a drop that can be undone, and has not been.
func CanUndoLastRun(meta table.Metadata) bool {
	drops, _ := Drops(meta) // After an error, no drop can be undone.
	return slices.ContainsFunc(OfLastRun(drops), func(d Drop) bool { return d.Parent != nil && !d.IsUndone() })
}

// IsFirstOfRun reports whether d is the first round of its run.
func (d Drop) IsFirstOfRun() bool { return d.Snapshot.Summary.Properties[KeyRound] == stepTTL }

// IsRestored reports whether the rows of a dropped file are back. position counts the DELETED data entries of the drop
// from 0, in the order of its manifest list.
func (d Drop) IsRestored(position int) bool {
	i, _ := slices.BinarySearchFunc(d.restored, position, func(s span, position int) int { return cmp.Compare(s.last, position) })
	return i < len(d.restored) && d.restored[i].first <= position
}

// HasRestoredFiles reports whether any part of the drop has been undone.
func (d Drop) HasRestoredFiles() bool { return len(d.restored) > 0 }

// IsUndone reports whether the rows of all dropped files are back.
func (d Drop) IsUndone() bool { return slices.Equal(d.restored, []span{{0, d.Files - 1}}) }
