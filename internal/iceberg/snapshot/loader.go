package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/sortorder"
)

// ErrTooLarge means that a snapshot has more entries than LoadOptions.MaxEntries. It needs a Survey.
var ErrTooLarge = errors.New("the snapshot does not fit in one batch")

// Loader reads successive snapshots of a table, or of one batch of it. It reads each manifest only once, so
// that its snapshots share entries. It is not safe for concurrent use.
type Loader struct {
	cache *manifestCache
	batch *batch // nil if the loader covers the whole table

	// These are set only for a partial loader.
	cold       *Cold
	maxEntries int
}

// NewLoader returns a Loader that holds all live files in memory. For tables of any size, use a Survey.
func NewLoader() *Loader { return &Loader{cache: newManifestCache()} }

// LoadOptions configures Loader.Load.
type LoadOptions struct {
	// SmallBytes is the size below which Totals counts a file as small. A batch uses that of its Survey.
	SmallBytes int64
	// MaxEntries, if positive, makes a larger snapshot fail with ErrTooLarge. It does not apply to a batch.
	MaxEntries int
	// UpsertsSince is the time of the oldest upsert that counts for Snapshot.UpsertsUse. If it is nil, none does.
	UpsertsSince *time.Time
}

// Load reads the live files of the current snapshot of tbl. It returns nil if the table has no snapshot.
func (l *Loader) Load(ctx context.Context, tbl *table.Table, o LoadOptions) (s *Snapshot, err error) {
	head := tbl.CurrentSnapshot()
	if head == nil {
		return nil, nil //nolint:nilnil // A table without a snapshot is valid.
	}
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, head)
	if err != nil {
		return nil, err
	}

	switch {
	case l.batch != nil:
		s, err = l.loadBatch(ctx, tbl, reader, manifests)
	case l.cold != nil:
		s, err = l.loadPartial(ctx, tbl, reader, manifests, o)
	case o.MaxEntries > 0 && manifest.CountEntries(manifests...) > o.MaxEntries:
		err = ErrTooLarge
	default:
		s, err = l.loadAll(ctx, tbl, reader, manifests, o)
	}
	if err == nil && l.batch == nil && !s.IsPartial() { // A survey has read these files, and more.
		err = s.findAbandonedDeletes(ctx, reader.Storage, l.cache)
	}
	if err == nil && o.UpsertsSince != nil {
		s.upserts, err = findUpsertSpecs(ctx, tbl, reader, manifests, *o.UpsertsSince)
	}
	if err == nil {
		s.Malformed, err = l.cache.checked.findMalformed(ctx, tbl, manifests)
	}
	if err == nil {
		s.oldestListedDelete = oldestListedDelete(manifests)
		err = s.findUnused(tbl)
	}
	if err != nil {
		return nil, fmt.Errorf("plan snapshot %d: %w", head.SnapshotID, err)
	}

	s.attributeDeletes()
	s.ID = head.SnapshotID
	s.SequenceNumber = head.SequenceNumber
	s.loader = l
	return s, nil
}

// loadAll reads the live files of a snapshot, in the order of its manifests.
func (l *Loader) loadAll(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile, o LoadOptions) (*Snapshot, error) {
	// If a rewrite needs only NaN counts, reading them now saves ReadMetrics another pass.
	metrics := newMetricsReader(tbl, sortorder.Sorting{})
	reader.NaNCounts = metrics.needed && len(metrics.beyondLimit) == 0

	cache := l.cache
	parsed := make([][]*Entry, len(manifests))
	err := manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) (err error) {
		parsed[i], err = loadCached(cache, cache.parsed, cacheKey(m), func() (entries []*Entry, err error) {
			err = visitManifest(ctx, tbl, reader, m, func(e *Entry, df iceberg.DataFile) error {
				if reader.NaNCounts {
					metrics.read(e, df)
				}
				entries = append(entries, e)
				return nil
			})
			return entries, err
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	cache.keepOnly(manifests)

	s, err := New(tbl.Metadata(), slices.Concat(parsed...))
	if err != nil {
		return nil, err
	}
	s.Live = Count(s, o.SmallBytes)
	if err := s.readKeyBounds(ctx, tbl); err != nil {
		return nil, err
	}
	return s, s.findCrossPartitionDeletes(ctx, reader.Storage, cache)
}

// loadBatch reads the files of the batch, and the totals of the table.
func (l *Loader) loadBatch(ctx context.Context, tbl *table.Table, reader manifest.Reader, all []iceberg.ManifestFile) (*Snapshot, error) {
	manifests := l.batch.index.withoutPruned(all)
	selections, err := l.selectBatch(ctx, tbl, reader, manifests)
	if err != nil {
		return nil, err
	}

	var entries []*Entry
	var deletes []indexedEntry
	live := Totals{PrunedFiles: manifest.CountEntries(all...) - manifest.CountEntries(manifests...)}
	outside := newOutsideData()
	for i, s := range selections {
		indexed := l.batch.index.manifests[cacheKey(manifests[i])]
		live.add(indexed.totals)
		entries = append(entries, indexed.anchors...)
		outside.inTable = min(outside.inTable, s.outside.inTable)
		for position, sequence := range s.outside.inPartition {
			outside.addToPartition(position, sequence)
		}
		for _, e := range s.entries {
			entries = append(entries, e.entry)
			if e.kind != kindData {
				deletes = append(deletes, e)
			}
		}
	}

	s, err := New(tbl.Metadata(), entries)
	if err != nil {
		return nil, err
	}
	s.Live = live
	s.manifests = manifests
	l.batch.classifyDeletes(s, deletes, outside)
	return s, nil
}

func (l *Loader) selectBatch(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile) ([]*selection, error) {
	if err := l.batch.index.update(ctx, tbl, reader, manifests); err != nil {
		return nil, err
	}
	return l.batch.selectAll(ctx, tbl.CurrentSnapshot().SequenceNumber, manifests)
}

// Prefetch reads what a batch needs from the manifests of tbl. A Load that follows, for example under a
// claim, reads only the manifests that were committed in between.
func (l *Loader) Prefetch(ctx context.Context, tbl *table.Table) error {
	if l.batch == nil || tbl.CurrentSnapshot() == nil {
		return nil
	}
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err == nil {
		_, err = l.selectBatch(ctx, tbl, reader, l.batch.index.withoutPruned(manifests))
	}
	return err
}

// Watch makes later calls of Load include data files that are not part of the batch, so that
// Snapshot.ByPath tells whether they are live.
func (l *Loader) Watch(files []iceberg.DataFile) {
	if l.batch == nil {
		return
	}
	for _, df := range files {
		if path := manifest.HashPath(df.FilePath()); !l.batch.watches(path) {
			l.batch.watch(path, 0)
			l.batch.selections = nil
		}
	}
}

// IsBatch reports whether the snapshots hold only a part of the table.
func (l *Loader) IsBatch() bool { return l.batch != nil }
