package inspect

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Histories is the recent history of several tables.
type Histories struct {
	Since    time.Time `json:"since"` // the tables list no earlier commit or removal
	ExitCode int       `json:"exit_code"`
	Tables   []History `json:"tables"`
	Failed   []Failure `json:"failed,omitempty"`
}

// History lists the commits of compactor that a branch still has, and the removals that the trash still holds.
type History struct {
	Table   string   `json:"table"`
	Branch  string   `json:"branch,omitempty"` // empty for main
	Commits []Commit `json:"commits"`          // oldest first
	// Snapshots counts the branch's retained snapshots, including those of other writers.
	Snapshots int       `json:"snapshots"`
	Removals  []Removal `json:"removals"` // of the whole table, oldest first
	// LastChange is the time of the latest commit or removal, even if the lists start later.
	LastChange time.Time `json:"last_change,omitzero"`
	// RecordBegins is the time of the branch's oldest snapshot, if commits of the requested period may have expired before it.
	RecordBegins time.Time `json:"record_begins,omitzero"`
	// UndoTTL is the command that gets the rows of the last drop back. It is set if the drop can still be undone.
	UndoTTL string `json:"undo_ttl_command,omitempty"`
}

// Commit is a snapshot that compactor committed. Before and After are nil if they are unknown.
type Commit struct {
	At         time.Time `json:"at"`
	Step       string    `json:"step"`
	SnapshotID int64     `json:"snapshot"`
	RunID      string    `json:"run_id"`
	Before     *Size     `json:"before,omitempty"`
	After      *Size     `json:"after,omitempty"`
	// RecordsDropped counts the records of the data files that ttl or a repair has removed, including deleted rows.
	RecordsDropped int64 `json:"records_dropped,omitempty"`

	// ParentID is the snapshot to which a rollback of the commit returns, unless it has expired.
	ParentID         *int64 `json:"parent_snapshot,omitempty"`
	HasParentExpired bool   `json:"parent_expired,omitempty"`
}

// Size counts the live files of a snapshot.
type Size struct {
	DataFiles   int64 `json:"data_files"`
	DeleteFiles int64 `json:"delete_files"`
	Bytes       int64 `json:"bytes"` // of both kinds of file
}

// Files returns the number of data and delete files.
func (s Size) Files() int64 { return s.DataFiles + s.DeleteFiles }

// recordedSize returns the totals in a snapshot's summary, or nil. They are optional, and DuckDB records no bytes.
func recordedSize(s *table.Snapshot) *Size {
	if !history.HasCount(s, "total-data-files") || !history.HasCount(s, "total-files-size") {
		return nil
	}
	return &Size{history.Count(s, "total-data-files"), history.Count(s, "total-delete-files"), history.Count(s, "total-files-size")}
}

// sizeBefore returns the size of the parent of one of compactor's snapshots. The parent may have expired.
func sizeBefore(s *table.Snapshot, after Size) *Size {
	count := func(key string) int64 { return history.Count(s, key) }
	return &Size{
		DataFiles:   after.DataFiles - count("added-data-files") + count("deleted-data-files"),
		DeleteFiles: after.DeleteFiles - count("added-delete-files") + count("removed-delete-files"),
		Bytes:       after.Bytes - count("added-files-size") + count("removed-files-size"),
	}
}

// sizesOf returns the sizes of some ancestors of the current snapshot, by ID. After an error, some are absent.
func sizesOf(ctx context.Context, tbl *table.Table, snapshots []*table.Snapshot) (map[int64]*Size, error) {
	// A writer adds to the totals of the parent, so one summary without totals makes later ones unreliable.
	sizes := map[int64]*Size{}
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		sizes[s.SnapshotID] = recordedSize(s)
		if sizes[s.SnapshotID] == nil {
			return measureSizes(ctx, tbl, snapshots)
		}
	}
	return sizes, nil
}

// concurrentLists is the number of manifest lists that measureSizes holds in memory.
const concurrentLists = 8

// measureSizes is like sizesOf, but ignores the summaries. It reads each manifest once.
func measureSizes(ctx context.Context, tbl *table.Table, snapshots []*table.Snapshot) (map[int64]*Size, error) {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, err
	}

	sizes := map[int64]*Size{}
	byManifest := map[string]*Size{}
	for chunk := range slices.Chunk(snapshots, concurrentLists) {
		lists := make([][]iceberg.ManifestFile, len(chunk))
		err := parallel.ForEach(ctx, concurrentLists, chunk, func(_ context.Context, i int, s *table.Snapshot) (err error) {
			lists[i], err = reader.List(*s)
			return err
		})
		if err != nil {
			return sizes, err
		}

		var unread []iceberg.ManifestFile
		for _, m := range slices.Concat(lists...) {
			if byManifest[m.FilePath()] == nil {
				byManifest[m.FilePath()] = &Size{}
				unread = append(unread, m)
			}
		}
		err = reader.PathsOnly().All(ctx, unread, func(i int, e iceberg.ManifestEntry) {
			size := byManifest[unread[i].FilePath()]
			size.Bytes += manifest.ContentSize(e.DataFile())
			if e.DataFile().ContentType() == iceberg.EntryContentData {
				size.DataFiles++
			} else {
				size.DeleteFiles++
			}
		})
		if err != nil {
			return sizes, err
		}

		for i, s := range chunk {
			var total Size
			for _, m := range lists[i] {
				size := byManifest[m.FilePath()]
				total.DataFiles += size.DataFiles
				total.DeleteFiles += size.DeleteFiles
				total.Bytes += size.Bytes
			}
			sizes[s.SnapshotID] = &total
		}
	}
	return sizes, nil
}

// NewHistory returns the history of the current snapshot from the time since, which may be zero. It reads manifests only if
// a summary lacks totals. After an error, the history has all commits, but not all sizes or removals.
func NewHistory(ctx context.Context, tbl *table.Table, since time.Time) (History, error) {
	h := History{Commits: []Commit{}}
	isListed := func(at time.Time) bool {
		if at.After(h.LastChange) {
			h.LastChange = at
		}
		return !at.Before(since)
	}

	var ours []*table.Snapshot
	var oldest *table.Snapshot
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		h.Snapshots++
		oldest = s
		if history.StepOf(s) != "" && s.Summary.Properties[history.KeyGuard] == "" && isListed(time.UnixMilli(s.TimestampMs).UTC()) {
			ours = append(ours, s)
		}
	}

	// If the oldest ancestor names a parent, that parent has expired.
	if oldest != nil && oldest.ParentSnapshotID != nil && oldest.TimestampMs > since.UnixMilli() {
		h.RecordBegins = time.UnixMilli(oldest.TimestampMs).UTC()
	}

	sizes, err := sizesOf(ctx, tbl, ours)
	for _, s := range slices.Backward(ours) {
		c := Commit{At: time.UnixMilli(s.TimestampMs).UTC(), Step: history.StepOf(s), SnapshotID: s.SnapshotID, RunID: s.Summary.Properties[history.KeyRunID]}
		c.ParentID = s.ParentSnapshotID
		c.HasParentExpired = c.ParentID != nil && s == oldest
		c.After = sizes[s.SnapshotID]
		if c.After != nil {
			c.Before = sizeBefore(s, *c.After)
		}
		if history.DropsPartitions(s) {
			c.RecordsDropped = history.Count(s, "deleted-records")
		} else if c.Step == result.StepRepair {
			c.RecordsDropped = max(0, history.Count(s, "deleted-records")-history.Count(s, "added-records"))
		}
		h.Commits = append(h.Commits, c)
	}

	if branchview.Name(tbl) == table.MainBranch && history.CanUndoLastRun(tbl.Metadata()) {
		h.UndoTTL = textfmt.Command(ctx, "ttl --undo", tablename.Of(tbl))
	}

	removals, trashErr := listRemovals(ctx, tbl)
	h.Removals = slices.DeleteFunc(removals, func(r Removal) bool { return !isListed(r.At) })
	return h, errors.Join(err, trashErr)
}

// Effect returns the size after the last commit, and what it would be without the listed commits. The difference omits the
// commits of other writers. isKnown is false if there are no commits, or if a size is unknown.
func (h History) Effect() (before, after Size, isKnown bool) {
	for _, c := range h.Commits {
		if c.After == nil {
			return before, after, false
		}
		before.DataFiles += c.Before.DataFiles - after.DataFiles
		before.DeleteFiles += c.Before.DeleteFiles - after.DeleteFiles
		before.Bytes += c.Before.Bytes - after.Bytes
		after = *c.After
	}
	return before, after, len(h.Commits) > 0
}

// Point is the size of a table after a commit.
type Point struct {
	At           time.Time
	Files, Bytes int64
}

// maxPoints limits the size of a chart.
const maxPoints = 600

// HistoryPoints returns the sizes of the current snapshot and its ancestors, oldest first. Of a long history,
// it keeps the commits with the most and the fewest files in each interval.
func HistoryPoints(ctx context.Context, tbl *table.Table) (points []Point) {
	snapshots := slices.Collect(history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()))
	sizes, _ := sizesOf(ctx, tbl, snapshots) // An unreadable snapshot only shortens the plots.
	for _, s := range snapshots {
		if size := sizes[s.SnapshotID]; size != nil {
			points = append(points, Point{time.UnixMilli(s.TimestampMs).UTC(), size.Files(), size.Bytes})
		}
	}
	slices.Reverse(points)
	if len(points) <= maxPoints {
		return points
	}

	kept := []Point{points[0]}
	for interval := range slices.Chunk(points[1:len(points)-1], 2*len(points)/maxPoints+1) {
		fewest, most := 0, 0
		for i, p := range interval {
			if p.Files < interval[fewest].Files {
				fewest = i
			}
			if p.Files > interval[most].Files {
				most = i
			}
		}
		kept = append(kept, interval[min(fewest, most)], interval[max(fewest, most)])
	}
	return append(kept, points[len(points)-1])
}
