package snapshot

import (
	"cmp"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// AddedAt returns a function that estimates when a file was added to tbl, by a writer or by a compaction. Format
// version 1 is treated as in [Snapshot.LastWrites].
//
// Expired commits are assumed to have arrived at the rate of the retained ones, for up to two days or ten times
// as long as those span. Otherwise no file could be older than the table's retention.
func AddedAt(tbl *table.Table) func(*Entry) time.Time {
	times := commitTimes(tbl, func(table.Snapshot) bool { return true })
	var oldest table.Snapshot
	var span, interval float64 // in milliseconds
	if retained := history.Current(tbl.Metadata()); len(retained) > 1 {
		newest := retained[0]
		oldest = retained[len(retained)-1]
		span = float64(max(0, newest.TimestampMs-oldest.TimestampMs))
		interval = span / float64(max(1, newest.SequenceNumber-oldest.SequenceNumber))
	}

	return func(e *Entry) time.Time {
		const day = 24 * 60 * 60 * 1000
		at := times(e.fileSequence)
		if expired := oldest.SequenceNumber - e.fileSequence; expired > 0 {
			at = min(at, oldest.TimestampMs-int64(min(max(2*day, 10*span), interval*float64(expired))))
		}
		return time.UnixMilli(at)
	}
}

// AddedBy returns a function that gives the latest time at which a file can have been added to tbl. Unlike the estimate
// of [AddedAt], it never makes a file seem older than it is.
//
// The time is exact if the snapshot that added the file is retained. Otherwise it is that of the first retained snapshot
// with a higher sequence number, or the zero time if there is none.
func AddedBy(tbl *table.Table) func(*Entry) (latest time.Time, isExact bool) {
	// Most plans never ask, because few files have enough deletes for their age to matter.
	meta := tbl.Metadata()
	index := sync.OnceValues(func() ([]table.Snapshot, map[int64]*table.Snapshot) {
		snapshots := bySequence(meta.Snapshots())
		return snapshots, history.ByID(snapshots)
	})
	return func(e *Entry) (time.Time, bool) {
		snapshots, byID := index()
		if added := byID[e.SnapshotID]; added != nil {
			return time.UnixMilli(added.TimestampMs), true
		}
		if next := firstAfter(snapshots, max(e.fileSequence, e.Sequence)); next != nil {
			return time.UnixMilli(next.TimestampMs), false
		}
		return time.Time{}, false
	}
}

// HasEqualityDeletesSince reports whether a retained snapshot may have added an equality delete of s to the branch
// after the given time.
func (s *Snapshot) HasEqualityDeletesSince(tbl *table.Table, since time.Time) bool {
	var newest int64
	for _, d := range s.Deletes.All {
		if d.File.ContentType() == iceberg.EntryContentEqDeletes {
			newest = max(newest, d.Sequence, d.fileSequence)
		}
	}

	// A fast-forward adds snapshots to main long after they were written. The log has the time for the last of them.
	loggedAt := make(map[int64]int64)
	for entry := range tbl.Metadata().SnapshotLogs() {
		loggedAt[entry.SnapshotID] = entry.TimestampMs
	}
	var publishedAt int64
	for ancestor := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		publishedAt = cmp.Or(loggedAt[ancestor.SnapshotID], publishedAt)
		if ancestor.SequenceNumber <= newest {
			return max(publishedAt, ancestor.TimestampMs) > since.UnixMilli()
		}
	}
	return false
}

// writeTimes is like commitTimes, but does not count compactions.
func writeTimes(tbl *table.Table) func(fileSequence int64) int64 {
	return commitTimes(tbl, func(s table.Snapshot) bool { return s.Summary == nil || !history.PreservesRows(s.Summary) })
}

// commitTimes returns a function that maps a file sequence number to a time in Unix milliseconds. The time
// is 0 for a snapshot that does not count.
func commitTimes(tbl *table.Table, counts func(table.Snapshot) bool) func(fileSequence int64) int64 {
	snapshots := tbl.Metadata().Snapshots()
	if tbl.Metadata().Version() == 1 { // Without sequence numbers, writes to other branches would count.
		snapshots = history.Current(tbl.Metadata())
	}
	snapshots = bySequence(snapshots)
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
		if at, kept := times[fileSequence]; kept {
			return at
		}
		if next := firstAfter(snapshots, fileSequence); next != nil {
			return next.TimestampMs
		}
		return 0
	}
}

// bySequence returns a copy of snapshots in ascending order of their sequence numbers.
func bySequence(snapshots []table.Snapshot) []table.Snapshot {
	return slices.SortedFunc(slices.Values(snapshots), func(a, b table.Snapshot) int {
		return cmp.Compare(a.SequenceNumber, b.SequenceNumber)
	})
}

// firstAfter returns the first snapshot with a higher sequence number than the given one, or nil. sorted is a result of bySequence.
func firstAfter(sorted []table.Snapshot, sequence int64) *table.Snapshot {
	i := sort.Search(len(sorted), func(i int) bool { return sorted[i].SequenceNumber > sequence })
	if i == len(sorted) {
		return nil
	}
	return &sorted[i]
}
