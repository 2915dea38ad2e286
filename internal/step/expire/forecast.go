package expire

import (
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
)

// Forecast is what an expiration by age would do with a table's snapshots. It rests on the metadata file alone.
type Forecast struct {
	Expiring   map[int64]bool
	ForStreams map[int64]bool // old enough to expire, but needed by streaming writers

	meta table.Metadata
}

// NewForecast plans an expiration of tbl at the time now. If the table rules expiration out, nothing expires.
func NewForecast(tbl *table.Table, o Options, now time.Time) Forecast {
	f := Forecast{meta: tbl.Metadata()}
	old, err := planByAge(f.meta, o, now)
	if err != nil || gc.MayDelete(tbl.Properties()) != nil {
		return f
	}
	oldIDs := old.ids()
	plan, err := protectStreams(f.meta, old, o, now)
	if err != nil {
		return f
	}

	f.Expiring, f.ForStreams = history.IDSet(plan.ids()), history.IDSet(oldIDs)
	for id := range f.Expiring {
		delete(f.ForStreams, id)
	}
	return f
}

// MinBytesFreed returns a lower bound on the size of the files that the expiration would delete, according
// to the summaries of the snapshots.
func (f Forecast) MinBytesFreed() (bytes int64) {
	if len(f.Expiring) == 0 {
		return 0
	}

	// A file that a commit removed is freed with the commit's parent, unless a snapshot outside the unbroken
	// recent history of main still has the file.
	isRecent, recent := true, map[int64]bool{}
	for s := range history.Ancestry(f.meta, f.meta.CurrentSnapshot()) {
		isRecent = isRecent && !f.Expiring[s.SnapshotID]
		recent[s.SnapshotID] = isRecent
		if s.ParentSnapshotID != nil && f.Expiring[*s.ParentSnapshotID] {
			bytes += history.Count(s, "removed-files-size")
		}
	}

	// Such a snapshot adds to its retained parent only the files of its own commit.
	for _, s := range f.meta.Snapshots() {
		switch parent := s.ParentSnapshotID; {
		case recent[s.SnapshotID] || f.Expiring[s.SnapshotID]:
		case parent != nil && f.meta.SnapshotByID(*parent) != nil && !f.Expiring[*parent]:
			bytes -= history.Count(&s, "added-files-size")
		default:
			bytes -= history.Count(&s, "total-files-size")
		}
	}
	return max(bytes, 0)
}
