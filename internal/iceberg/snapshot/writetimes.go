package snapshot

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// AddedAt returns a function that tells when a file was added to tbl, by a writer or by a compaction. Expired
// snapshots and format version 1 are treated as in [Snapshot.LastWrites].
func AddedAt(tbl *table.Table) func(*Entry) time.Time {
	times := commitTimes(tbl, func(table.Snapshot) bool { return true })
	return func(e *Entry) time.Time { return time.UnixMilli(times(e.fileSequence)) }
}

// writeTimes is like commitTimes, but does not count compactions.
func writeTimes(tbl *table.Table) func(fileSequence int64) int64 {
	return commitTimes(tbl, func(s table.Snapshot) bool { return s.Summary == nil || s.Summary.Operation != table.OpReplace })
}

// commitTimes returns a function that maps a file sequence number to a time in Unix milliseconds. The time
// is 0 for a snapshot that does not count.
func commitTimes(tbl *table.Table, counts func(table.Snapshot) bool) func(fileSequence int64) int64 {
	snapshots := tbl.Metadata().Snapshots()
	if tbl.Metadata().Version() == 1 { // Without sequence numbers, writes to other branches would count.
		snapshots = history.Current(tbl.Metadata())
	}
	snapshots = slices.SortedFunc(slices.Values(snapshots), func(a, b table.Snapshot) int {
		return cmp.Compare(a.SequenceNumber, b.SequenceNumber)
	})
	times := make(map[int64]int64)
	for _, s := range snapshots {
		var writtenAt int64
		// Without sequence numbers, a snapshot also stands for its expired ancestors.
		hidesAncestors := s.SequenceNumber == 0 && s.ParentSnapshotID != nil && tbl.SnapshotByID(*s.ParentSnapshotID) == nil
		if counts(s) || hidesAncestors {
			writtenAt = s.TimestampMs
		}
		times[s.SequenceNumber] = max(times[s.SequenceNumber], writtenAt)
	}

	return func(fileSequence int64) int64 {
		at, kept := times[fileSequence]
		if !kept {
			next := sort.Search(len(snapshots), func(i int) bool { return snapshots[i].SequenceNumber > fileSequence })
			if next < len(snapshots) {
				at = snapshots[next].TimestampMs
			}
		}
		return at
	}
}
