package snapshot

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/parallel"
)

// concurrentLists is low because a snapshot does not record the size of its manifest list.
const concurrentLists = 8

// AddedDeletes returns the delete files that the given snapshots of tbl have added, and that may apply to the subset's
// data files. It omits deletion vectors, because a data file cannot have two.
func (s *Subset) AddedDeletes(ctx context.Context, tbl *table.Table, commits []*table.Snapshot) ([]*Entry, error) {
	added := make([][]*Entry, len(commits))
	err := parallel.ForEach(ctx, concurrentLists, commits, func(ctx context.Context, i int, commit *table.Snapshot) error {
		isNew := func(m iceberg.ManifestFile) bool { return m.SnapshotID() == commit.SnapshotID }
		deletes, err := s.liveDeletes(ctx, tbl, commit, isNew)
		added[i] = slices.DeleteFunc(deletes, func(e *Entry) bool { return e.SnapshotID != commit.SnapshotID || table.IsDeletionVector(e.File) })
		return err
	})
	return slices.Concat(added...), err
}

// AreLive reports whether the current snapshot of tbl has all of deletes, which AddedDeletes has returned.
func (s *Subset) AreLive(ctx context.Context, tbl *table.Table, deletes []*Entry) (bool, error) {
	if len(deletes) == 0 {
		return true, nil
	}
	live, err := s.liveDeletes(ctx, tbl, tbl.CurrentSnapshot(), func(iceberg.ManifestFile) bool { return true })
	if err != nil {
		return false, err
	}

	isLive := make(map[string]bool, len(live))
	for _, e := range live {
		isLive[e.Path()] = true
	}
	return !slices.ContainsFunc(deletes, func(e *Entry) bool { return !isLive[e.Path()] }), nil
}

// liveDeletes returns the delete files in the selected manifests of a snapshot that may apply to the subset's data files.
func (s *Subset) liveDeletes(ctx context.Context, tbl *table.Table, at *table.Snapshot, isSelected func(iceberg.ManifestFile) bool) (deletes []*Entry, _ error) {
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, at)
	if err != nil {
		return nil, err
	}
	for _, m := range manifests {
		if !manifest.HasDeletes(m) || !isSelected(m) {
			continue
		}
		err := visitManifest(ctx, tbl, reader, m, func(e *Entry, _ iceberg.DataFile) error {
			if s.needs(tbl.Metadata(), e) {
				deletes = append(deletes, e)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return deletes, nil
}

// LoadForRewrite is like Load for the current snapshot of tbl, but adds the given delete files of later snapshots. The
// result can be planned.
func (s *Subset) LoadForRewrite(ctx context.Context, tbl *table.Table, later []*Entry) (*Snapshot, error) {
	own, err := s.Load(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return nil, err
	}
	loaded, err := New(tbl.Metadata(), slices.Concat(own.Data, own.Deletes.All, later))
	if err != nil {
		return nil, err
	}

	loaded.ID = own.ID
	loaded.SequenceNumber = own.SequenceNumber
	loaded.Live = Count(loaded, 0)
	loaded.attributeDeletes()
	return loaded, loaded.readKeyBounds(ctx, tbl)
}
