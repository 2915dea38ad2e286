package survivor

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/store/tableio"
)

// Survivors are the live rows that lost deletes have missed, as [Find] has found them. They are not
// safe for concurrent use.
type Survivors struct {
	Lost []engine.LostDelete // the deletes that have missed the rows

	search *search
	subset *snapshot.Subset   // the marked and the replaced files
	head   *snapshot.Snapshot // the files of subset in the snapshot on which the rows can be deleted

	written map[string]engine.RowDeletes // by data file path
}

// Rows returns the number of rows to delete. It is 0 if other commits have deleted them all.
func (s *Survivors) Rows() (n int64) {
	for _, m := range s.search.marked {
		n += m.survivors.Count
	}
	return n
}

// Rebase adapts s to the current snapshot of tbl. It reads only new manifests and new deletes. The error wraps
// engine.ErrChanged if the search must be repeated: after a rollback, after a commit that resolves lost deletes, or if a
// survivor or an equal row was deleted or moved.
func (s *Survivors) Rebase(ctx context.Context, tbl *table.Table) error {
	search := s.search
	if err := search.open(ctx, tbl); err != nil {
		return err
	}
	searched := slices.IndexFunc(search.line, func(snap *table.Snapshot) bool { return snap.SnapshotID == s.head.ID })
	resolves := func(snap *table.Snapshot) bool { return len(history.ResolvedDeletes(snap)) > 0 }
	if searched < 0 || slices.ContainsFunc(search.line[searched+1:], resolves) {
		return fmt.Errorf("%w: the lost deletes were rolled back or resolved", engine.ErrChanged)
	}

	head, gone, err := search.findGoneRows(ctx, s.subset, tbl.CurrentSnapshot())
	if err != nil {
		return err
	}
	if gone.count() > 0 {
		return fmt.Errorf("%w: surviving rows were deleted, updated or moved", engine.ErrChanged)
	}
	s.head = head
	return search.adoptDeletes(head)
}

// Changes writes deletes for the survivors, and returns the changes that commit them on tbl, which must be the version
// that s was found in or last rebased on. A repeated call reuses the files that are still valid.
func (s *Survivors) Changes(ctx context.Context, tbl *table.Table, files *tableio.Files) (manifest.FileChanges, error) {
	changes := manifest.FileChanges{SnapshotID: s.head.ID, Remove: engine.LostVectors(s.head, s.Lost)}
	storage, err := files.Open(ctx, tbl)
	if err != nil {
		return changes, err
	}

	// One file at a time, because positions take far more memory than the marks.
	target := engine.DeleteTarget{Table: tbl, Head: s.head, Storage: storage}
	for _, path := range slices.Sorted(maps.Keys(s.search.marked)) {
		m, w := s.search.marked[path], s.written[path]
		if m.survivors.Count == 0 {
			continue
		}
		if err := w.Write(ctx, target, m.File, m.survivors); err != nil {
			return changes, err
		}
		s.written[path] = w
		changes.Operation = w.Changes.Operation
		changes.Add = append(changes.Add, w.Changes.Add...)
		changes.Remove = append(changes.Remove, w.Changes.Remove...)
	}
	return changes, nil
}
