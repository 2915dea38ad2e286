package snapshot

import (
	"cmp"
	"slices"
	"sort"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// writeTimes returns a function that maps a file sequence number to a time in Unix milliseconds.
func writeTimes(tbl *table.Table) func(fileSequence int64) int64 {
	snapshots := tbl.Metadata().Snapshots()
	if tbl.Metadata().Version() == 1 { // Without sequence numbers, writes to other branches would count.
		snapshots = history.Current(tbl.Metadata())
	}
	snapshots = slices.SortedFunc(slices.Values(snapshots), func(a, b table.Snapshot) int {
		return cmp.Compare(a.SequenceNumber, b.SequenceNumber)
	})
	times := make(map[int64]int64)
	for _, s := range snapshots {
		var writtenAt int64 // Compactions do not count as writes.
		if s.Summary == nil || s.Summary.Operation != table.OpReplace {
			writtenAt = s.TimestampMs
		}
		times[s.SequenceNumber] = max(times[s.SequenceNumber], writtenAt)
	}

	return func(fileSequence int64) int64 {
		at, kept := times[fileSequence]
		if !kept {
			next := sort.Search(len(snapshots), func(i int) bool { return snapshots[i].SequenceNumber > fileSequence })
			if next > 0 && next < len(snapshots) {
				at = snapshots[next].TimestampMs
			}
		}
		return at
	}
}
