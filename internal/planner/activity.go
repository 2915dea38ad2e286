package planner

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
)

// isActive reports whether g's partition was written to too recently to be compacted.
//
// A file's age is that of the snapshot with its file sequence number, or of the next snapshot if that
// one has expired. A file older than all snapshots counts as idle. Format version 1 has no sequence
// numbers, so any append makes all partitions active.
func (p *Plan) isActive(tbl *table.Table, g *Group) bool {
	if p.options.MinPartitionIdle == 0 {
		return false
	}

	if p.lastWrite == nil {
		p.lastWrite = make(map[string]int64)
		writtenAt := writeTimes(tbl)
		for _, e := range p.Snapshot.Data {
			at := writtenAt(e.fileSequence)
			if p.batch != nil { // The partition's newest file may be outside the batch.
				at = p.batch.lastWrite(e, p.SnapshotID)
			}
			name := fmt.Sprintf("%d/%s", e.Spec(), e.key)
			p.lastWrite[name] = max(p.lastWrite[name], at)
		}
	}

	var last int64
	small := 0
	for _, f := range g.Files {
		last = max(last, p.lastWrite[fmt.Sprintf("%d/%s", g.SpecID, f.Entry.key)])
		small += boolToInt(f.small)
	}
	return p.options.Now.Sub(time.UnixMilli(last)) < p.options.MinPartitionIdle && (p.options.ActivePartitionThreshold == 0 || small < p.options.ActivePartitionThreshold)
}

// writeTimes returns a function that maps a file sequence number to a time in Unix milliseconds.
func writeTimes(tbl *table.Table) func(fileSequence int64) int64 {
	snapshots := tbl.Metadata().Snapshots()
	if tbl.Metadata().Version() == 1 { // Without sequence numbers, writes to other branches would count.
		snapshots = branchview.History(tbl.Metadata())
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
