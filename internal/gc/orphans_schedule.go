package gc

import (
	"context"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/records"
	"compactor/internal/tableio"
)

// A search for orphans reads a table's whole history and lists all of its files. Scheduled runs therefore space
// their searches, using the modification time of an empty file. That file can only postpone a search.

const (
	// searchesPerMinimumAge bounds how much longer than its minimum age an orphan stays.
	searchesPerMinimumAge = 3
	// maxSearchInterval is less than a day, so that every run of a nightly job searches.
	maxSearchInterval = 20 * time.Hour
	// maxCheapFiles is the number of files that about ten requests can list.
	maxCheapFiles = 10_000
)

// IsSearchExpensive reports whether a table is large enough for its searches for orphans to be spaced.
func IsSearchExpensive(tbl *table.Table) bool {
	head := tbl.CurrentSnapshot()
	hasManyFiles := head != nil && history.Count(head, "total-data-files") > maxCheapFiles
	return hasManyFiles || history.IsLong(tbl.Metadata())
}

// NextSearch returns when a scheduled run should next search tbl for orphans of the given minimum age. It
// returns the zero time if a search is due, which includes every case in which the record is unusable.
func NextSearch(ctx context.Context, tbl *table.Table, minAge time.Duration) time.Time {
	if !IsSearchExpensive(tbl) {
		return time.Time{}
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return time.Time{}
	}
	searched, err := records.Open(files, tbl.Location(), records.LastOrphanSearch).ModTime(ctx)
	if err != nil {
		return time.Time{}
	}

	// A record from the future must not postpone searches forever.
	interval := min(minAge/searchesPerMinimumAge, maxSearchInterval)
	if time.Since(searched).Abs() >= interval {
		return time.Time{}
	}
	return searched.Add(interval).UTC()
}

// RecordSearch records for NextSearch that a search of tbl has just left no orphan behind.
func RecordSearch(ctx context.Context, tbl *table.Table) error {
	files, err := tableio.Open(ctx, tbl)
	if err == nil {
		err = records.Open(files, tbl.Location(), records.LastOrphanSearch).Touch(ctx)
	}
	if err != nil {
		return fmt.Errorf("record the search for orphans: %w", err)
	}
	return nil
}
