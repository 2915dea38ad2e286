package snapshot

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// ErrNotScreened means that Screen cannot describe a snapshot. It needs a Survey.
var ErrNotScreened = errors.New("the snapshot cannot be screened")

// Screen reads the current snapshot of tbl in one pass, and returns it with only the data files that keep selects.
// Live describes all files. The result can show that a table has no work, and must not be used for a commit.
//
// Calls of keep are serialized, and an error from it ends the pass. Screen returns ErrNotScreened if the snapshot
// has delete files or malformed manifests, or if more than o.MaxEntries files are selected.
func Screen(ctx context.Context, tbl *table.Table, o LoadOptions, keep func(*Entry) (bool, error)) (*Snapshot, error) {
	head := tbl.CurrentSnapshot()
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, head)
	if err != nil {
		return nil, err
	}
	malformed, err := manifest.FindMalformed(ctx, tbl, manifests)
	if err != nil {
		return nil, err
	}
	hasDeletes := func(m iceberg.ManifestFile) bool { return manifest.HasDeletes(m) && manifest.CountEntries(m) > 0 }
	if len(malformed) > 0 || slices.ContainsFunc(manifests, hasDeletes) {
		return nil, ErrNotScreened
	}

	var mu sync.Mutex
	var live Totals
	kept := make([][]*Entry, len(manifests))
	count := 0
	err = manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) error {
		return visitManifest(ctx, tbl, reader, m, func(e *Entry, _ iceberg.DataFile) error {
			mu.Lock()
			defer mu.Unlock()
			live.count(e.File, o.SmallBytes)
			isKept, err := keep(e)
			if isKept {
				kept[i] = append(kept[i], e)
				count++
			}
			if count > o.MaxEntries {
				return ErrNotScreened
			}
			return err
		})
	})
	if err != nil {
		return nil, err
	}

	s, err := New(tbl.Metadata(), kept...)
	if err == nil && o.UpsertsSince != nil {
		s.upserts, err = findUpsertSpecs(ctx, tbl, reader, manifests, *o.UpsertsSince)
	}
	if err != nil {
		return nil, err
	}
	s.ID = head.SnapshotID
	s.SequenceNumber = head.SequenceNumber
	s.Live = live
	return s, nil
}
