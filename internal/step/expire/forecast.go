package expire

import (
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
)

// Forecast predicts which snapshots an expiration by age would remove. It uses only the metadata file, so it is cheap
// enough for reports on storage, but it omits the safety checks that can stop a real expiration.
type Forecast struct {
	Expiring   map[int64]bool // IDs of the snapshots that would expire
	ForStreams map[int64]bool // IDs of the snapshots that are old enough, but stay for streaming writers
	// BlockedBy names the setting that prevents an expiration from deleting any file, such as "gc.enabled", or is
	// InvalidRetention. The maps are then empty. It is "" if nothing prevents that.
	BlockedBy string

	meta table.Metadata
}

// InvalidRetention is the Forecast.BlockedBy of a table whose retention settings are invalid.
const InvalidRetention = "invalid retention"

// NewForecast predicts which snapshots of tbl an expiration by age would remove at the time now. It sends no request.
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

// EstimateBytesFreed estimates the size of the data and delete files that the expiration would delete. It uses only
// snapshot summaries. The result is a lower bound, unless removed files were added again or are outside the table's
// location.
//
// For example, main has the snapshots S1 to S4, and S1 and S2 expire. The commit of S2 has removed 3 GB of files, and
// that of S3 has removed 2 GB. Only S1 and S2 have those files, so 5 GB are freed. If a tag retains S1, whose files
// total 4 GB, then any of those files may be among the removed ones, and the estimate is 1 GB.
func (f Forecast) EstimateBytesFreed() (bytes int64) {
	if len(f.Expiring) == 0 {
		return 0
	}

	// Add the files that commits to main have removed, up to the oldest snapshot of its unbroken retained history. That
	// history, the recent snapshots, no longer has them.
	isRecent := true
	recent := map[int64]bool{}
	for s := range history.Ancestry(f.meta, f.meta.CurrentSnapshot()) {
		isRecent = isRecent && !f.Expiring[s.SnapshotID]
		recent[s.SnapshotID] = isRecent
		if parent := s.ParentSnapshotID; parent != nil && (f.Expiring[*parent] || (!isRecent && f.meta.SnapshotByID(*parent) != nil)) {
			bytes += history.Count(s, "removed-files-size")
		}
	}

	// Any other retained snapshot, such as a tagged one, may still have those files, so subtract all of its files. If
	// its parent is retained too, subtract only the files that its own commit has added.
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
