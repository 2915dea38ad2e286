package gc

import (
	"cmp"
	"context"
	"path"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
)

// Measure is like Find, and also adds up how the table's storage is used, by live data, history, metadata, trash and
// orphans. Counts returns the sums as Usage. head is the snapshot whose files count as live data, or nil. If deletes
// are forbidden, Measure still lists the table, and then returns that error.
func (o *Orphans) Measure(ctx context.Context, tbl *table.Table, head *table.Snapshot) (err error) {
	forbidden := o.openForDelete(ctx, tbl)
	if o.storage, err = tableio.Open(ctx, tbl); err == nil {
		o.usage, err = newUsageTally(ctx, o.storage, tbl, head)
	}
	if err == nil {
		err = o.search(ctx, tbl)
	}

	if u := o.rep.Usage; u != nil {
		if err != nil {
			u.Orphans = 0 // The unreferenced files may be in use.
		}
		u.Orphans += u.Expiring
		if dropped := o.rep.DroppedTables; dropped != nil {
			u.DroppedTables = dropped.Bytes
		}
		u.Other = u.Total - u.LiveData - u.History - u.Metadata - u.Trash - u.Orphans - u.DroppedTables
	}
	return cmp.Or(forbidden, err)
}

// usageTally adds up the sizes of listed objects by kind, such as live data, history, metadata and trash. Orphans are
// added after the listing, by Orphans.countOrphans.
type usageTally struct {
	result.Usage

	live, statistics result.PathHashes // the files of the current snapshot, and all statistics files
	recordsDir       tablepath.Path    // the table's _compactor directory
}

// newUsageTally returns an empty tally for tbl. It reads the manifests of head, whose files count as live data. head
// may be nil.
func newUsageTally(ctx context.Context, files *store.FS, tbl *table.Table, head *table.Snapshot) (*usageTally, error) {
	u := &usageTally{live: result.PathHashes{}, statistics: result.PathHashes{}, recordsDir: tablepath.ParseDir(records.Dir(tbl.Location()))}
	for _, f := range history.StatisticsFiles(tbl.Metadata()) {
		u.statistics[candidateKey(f.Path)] = true
	}
	if head == nil {
		return u, nil
	}

	var mu sync.Mutex
	return u, visitEntries(ctx, manifest.Reader{Storage: files, IgnoreMissing: true}, []table.Snapshot{*head}, func(e iceberg.ManifestEntry) {
		key := candidateKey(e.DataFile().FilePath())
		mu.Lock()
		defer mu.Unlock()
		u.live[key] = true
	})
}

// add adds the size of the listed object o to the total, and to the sum for its kind. An unreferenced file usually
// counts only toward the total, because it is not yet known to be an orphan.
func (u *usageTally) add(l *listing, o store.Object, isTrash bool) {
	p := tablepath.Parse(o.Path)
	key := candidateKey(o.Path)
	isReferenced := l.refs.contains(o.Path)
	isTableMetadata := isVersionHint(path.Base(o.Path)) || p.IsUnder(u.recordsDir)
	if metadatafile.IsName(o.Path) {
		isTableMetadata = isReferenced
	}

	u.Total += o.Size
	switch {
	case isTrash:
		u.Trash += o.Size
	case isTableMetadata:
		u.Metadata += o.Size
		u.TableMetadata += o.Size
	case !isReferenced:
		if l.isExpiring(o) {
			u.Expiring += o.Size
		}
	case l.refs.visited[p.Hash()] || u.statistics[key]:
		u.Metadata += o.Size
	case u.live[key]:
		u.LiveData += o.Size
	default:
		u.History += o.Size
	}
}

// countOrphans adds the orphans of any age to the storage usage: the files that are queued for deletion, and the files
// that are still too young to be deleted. It omits the files under otherTrees, which are the directories of other
// tables. It also omits the files that are kept for predecessors, the earlier tables in this location.
func (o *Orphans) countOrphans(l *listing, otherTrees []string, predecessors []*ownership.Predecessor) {
	add := func(bytes int64) {
		o.usage.OrphanFiles++
		o.usage.Orphans += bytes
	}
	for f := range o.orphans.all {
		if !metadatafile.IsName(f.Path) {
			add(f.Bytes)
		}
	}
	isIcebergFile := icebergFiles(o.tbl, o.opts.Locations)
	for f := range l.recent.all {
		if isIcebergFile(f.Path) && !tablepath.IsUnderAny(f.Path, otherTrees) {
			add(f.Bytes)
		}
	}

	// The listing has the unreferenced metadata files of all ages and all tables.
	ofDroppedTable := map[string]bool{}
	for _, p := range predecessors {
		isKept := o.rep.DroppedTables != nil && slices.Contains(o.rep.DroppedTables.UUIDs, p.UUID)
		for _, file := range p.Metadata {
			ofDroppedTable[file.Path] = isKept
		}
	}
	for _, objects := range l.metadata {
		for _, file := range objects {
			if !ofDroppedTable[file.Path] && !tablepath.IsUnderAny(file.Path, otherTrees) {
				add(file.Size)
			}
		}
	}
}
