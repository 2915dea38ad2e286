package snapshot

import (
	"context"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// Subset follows a few data files through the snapshots of a table. Its memory does not depend on the table's other
// files, and it reads each manifest only once. It is not safe for concurrent use.
type Subset struct {
	paths  map[string]bool
	scopes map[string]bool // see Entry.Scope
	cache  *manifestCache
}

// NewSubset returns the Subset of the given data files.
func NewSubset(data []*Entry) *Subset {
	s := &Subset{paths: map[string]bool{}, scopes: map[string]bool{}, cache: newManifestCache()}
	for _, e := range data {
		s.paths[e.Path()] = true
		s.scopes[e.Scope()] = true
	}
	return s
}

// Load returns those of the subset's files that are live in a snapshot of tbl, with the deletes that may apply to any
// of its files. Besides the fields that [New] sets, the result has only ID and SequenceNumber.
func (s *Subset) Load(ctx context.Context, tbl *table.Table, at *table.Snapshot) (*Snapshot, error) {
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, at)
	if err != nil {
		return nil, err
	}

	selected := make([][]*Entry, len(manifests))
	err = manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) (err error) {
		selected[i], err = loadCached(s.cache, s.cache.parsed, cacheKey(m), func() (entries []*Entry, err error) {
			err = visitManifest(ctx, tbl, reader, m, func(e *Entry, _ iceberg.DataFile) error {
				if s.needs(tbl.Metadata(), e) {
					entries = append(entries, e)
				}
				return nil
			})
			return entries, err
		})
		return err
	})
	if err != nil {
		return nil, err
	}

	loaded, err := New(tbl.Metadata(), slices.Concat(selected...))
	if err != nil {
		return nil, err
	}
	loaded.ID = at.SnapshotID
	loaded.SequenceNumber = at.SequenceNumber
	return loaded, nil
}

// needs reports whether e is one of the subset's data files, or a delete file that may apply to one.
func (s *Subset) needs(meta table.Metadata, e *Entry) bool {
	switch content := e.File.ContentType(); {
	case content == iceberg.EntryContentData:
		return s.paths[e.Path()]
	case content == iceberg.EntryContentEqDeletes:
		return s.scopes[e.Scope()] || meta.PartitionSpecByID(e.Spec()).IsUnpartitioned()
	case e.File.ReferencedDataFile() != nil:
		return s.paths[*e.File.ReferencedDataFile()]
	default:
		return s.scopes[e.Scope()] || s.paths[e.lowPath]
	}
}

// ChangedData returns the data files that a snapshot of tbl has removed and added, according to the DELETED and ADDED
// entries of the manifests that it wrote. The entries are those of [NewEntry]. Like Snapshot.Data, they include no anchors.
func ChangedData(ctx context.Context, tbl *table.Table, s *table.Snapshot) (removed, added []*Entry, err error) {
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, s)
	if err != nil {
		return nil, nil, err
	}
	reader.Deleted = true
	manifests = slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool {
		return manifest.HasDeletes(m) || m.SnapshotID() != s.SnapshotID
	})

	var mu sync.Mutex
	err = reader.All(ctx, manifests, func(_ int, me iceberg.ManifestEntry) {
		if me.Status() == iceberg.EntryStatusEXISTING || me.SnapshotID() != s.SnapshotID || manifest.IsAnchor(me.DataFile()) {
			return
		}
		e := NewEntry(tbl, manifest.WithoutStatistics(me.DataFile(), me.DataFile().Partition()), me.SequenceNum())
		mu.Lock()
		defer mu.Unlock()
		if me.Status() == iceberg.EntryStatusDELETED {
			removed = append(removed, e)
		} else {
			added = append(added, e)
		}
	})
	return removed, added, err
}
