package inspect

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store/tableio"
	"compactor/internal/trash"
)

// Removal counts the files that one step has moved to the trash, and that the trash still holds.
type Removal struct {
	At    time.Time `json:"at"`
	Kind  string    `json:"kind"` // expired, orphans or metadata
	Run   string    `json:"run"`  // for restore --run
	Files int64     `json:"files"`
	Bytes int64     `json:"bytes"`
	Due   time.Time `json:"due,omitzero"` // when the grace period ends
}

// Values of Removal.Kind.
const (
	RemovedExpired  = "expired" // the files of expired snapshots
	removedOrphans  = "orphans"
	removedMetadata = "metadata" // only old or discarded metadata.json files
)

// listRemovals returns the runs of the table's trash, oldest first. After an error, the list is incomplete.
func listRemovals(ctx context.Context, tbl *table.Table) ([]Removal, error) {
	removals := []Removal{}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return removals, err
	}
	bin := trash.New(files, tbl)
	orphanRuns, err := bin.OrphanRuns(ctx)
	if err != nil {
		return removals, err
	}

	byRun := map[string]*Removal{}
	for f, listErr := range bin.Files(ctx) {
		if listErr != nil {
			err = listErr
			continue
		}
		r := byRun[f.Run]
		if r == nil {
			r = &Removal{At: f.TrashedAt, Kind: removedMetadata, Run: f.Run, Due: f.Due}
			if slices.Contains(orphanRuns, f.Run) {
				r.Kind = removedOrphans
			}
			byRun[f.Run] = r
		}
		if r.Kind == removedMetadata && !metadatafile.IsName(f.Path) {
			r.Kind = RemovedExpired
		}
		r.Files++
		r.Bytes += f.Bytes
	}

	for _, run := range slices.Sorted(maps.Keys(byRun)) {
		removals = append(removals, *byRun[run])
	}
	return removals, err
}
