package expire

import (
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
)

// Forecast is what an expiration by age would do with a table's snapshots. It rests on the metadata file alone.
type Forecast struct {
	Expiring   map[int64]bool
	ForStreams map[int64]bool // old enough to expire, but needed by streaming writers
	// BlockedBy names the setting because of which no file would be deleted, or is empty.
	BlockedBy string

	meta table.Metadata
}

// InvalidRetention is the Forecast.BlockedBy of a table whose retention settings are invalid.
const InvalidRetention = "invalid retention"

// NewForecast plans an expiration of tbl at the time now.
func NewForecast(tbl *table.Table, o Options, now time.Time) Forecast {
	switch {
	case ownership.MayDelete(tbl.Properties()) != nil:
		return Forecast{BlockedBy: "gc.enabled"}
	case o.KeepFiles:
		return Forecast{BlockedBy: "expire.keep_files"}
	}

	f := Forecast{meta: tbl.Metadata()}
	plan, err := planByAge(f.meta, o, now)
	oldIDs := plan.ids()
	if err == nil {
		plan, err = protectStreams(f.meta, plan, o, now)
	}
	if err != nil {
		return Forecast{BlockedBy: InvalidRetention}
	}

	f.Expiring = history.IDSet(plan.ids())
	f.ForStreams = history.IDSet(oldIDs)
	for id := range f.Expiring {
		delete(f.ForStreams, id)
	}
	return f
}

// EstimateBytesFreed estimates the size of the files that the expiration would delete from the summaries of
// the snapshots. The result is too low, unless removed files were added again or are outside the table's location.
func (f Forecast) EstimateBytesFreed() (bytes int64) {
	if len(f.Expiring) == 0 {
		return 0
	}

	// The files that were removed before the retained history of main are freed, unless another snapshot has them.
	isRecent := true
	recent := map[int64]bool{}
	for s := range history.Ancestry(f.meta, f.meta.CurrentSnapshot()) {
		isRecent = isRecent && !f.Expiring[s.SnapshotID]
		recent[s.SnapshotID] = isRecent
		if parent := s.ParentSnapshotID; parent != nil && (f.Expiring[*parent] || (!isRecent && f.meta.SnapshotByID(*parent) != nil)) {
			bytes += history.Count(s, "removed-files-size")
		}
	}

	// Such a snapshot adds to its retained parent only the files of its own commit.
	for _, s := range f.meta.Snapshots() {
		switch parent := s.ParentSnapshotID; {
		case recent[s.SnapshotID] || f.Expiring[s.SnapshotID]:
		case !history.HasCount(&s, "total-files-size"):
			return 0 // It may have all of the files.
		case parent != nil && f.meta.SnapshotByID(*parent) != nil && !f.Expiring[*parent]:
			bytes -= history.Count(&s, "added-files-size")
		default:
			bytes -= history.Count(&s, "total-files-size")
		}
	}
	return max(bytes, 0)
}
