package maintenance

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/parallel"
)

const (
	// catalogSearchLimit is how many tables of a namespace, or of the whole catalog, are compared.
	catalogSearchLimit = 1000

	// catalogSearchConcurrency is how many tables are loaded concurrently. Each holds its metadata in memory.
	catalogSearchConcurrency = 4
)

// tableLister is implemented by catalogs that can be searched for tables that share files.
type tableLister interface {
	ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error]
	Walk(ctx context.Context, within func(namespace table.Identifier) bool) iter.Seq2[table.Identifier, error]
}

// CatalogIndex caches the UUIDs and locations of a catalog's tables, so that a run over many tables
// loads each of them once. It never refreshes, so use one per run. The zero value is ready to use,
// and it is safe for concurrent use.
type CatalogIndex struct {
	mu      sync.Mutex
	names   map[string][]table.Identifier // by namespace; "" is the whole catalog
	entries map[string]*catalogEntry      // by table name; nil if the table could not be loaded
}

// catalogEntry records where a table of the catalog stores its files.
type catalogEntry struct {
	name         string
	uuid         uuid.UUID
	directories  []string // the location and the configured write paths
	metadataDirs []string // the directories of the current and the logged metadata files
}

func newCatalogEntry(tbl *table.Table) *catalogEntry {
	entry := &catalogEntry{name: tableName(tbl), uuid: tbl.Metadata().TableUUID(), directories: append(configuredWritePaths(tbl), tbl.Location())}
	for _, location := range append(previousMetadataFiles(tbl.Metadata()), tbl.MetadataLocation()) {
		if dir := parentDir(location); dir != "" && !slices.Contains(entry.metadataDirs, dir) {
			entry.metadataDirs = append(entry.metadataDirs, dir)
		}
	}
	return entry
}

// catalogEntries returns the other tables of tbl's namespace and, with allNamespaces, of the rest of
// the catalog. Tables that cannot be listed or loaded are logged and skipped: a job often has
// permissions on its own tables only.
func (m *Maintainer) catalogEntries(ctx context.Context, tbl *table.Table, allNamespaces bool) ([]*catalogEntry, error) {
	lister, ok := m.Catalog.(tableLister)
	if !ok {
		return nil, nil
	}

	index := m.CatalogIndex
	if index == nil {
		index = &CatalogIndex{}
	}
	index.mu.Lock()
	defer index.mu.Unlock()
	if index.names == nil {
		index.names, index.entries = map[string][]table.Identifier{}, map[string]*catalogEntry{}
	}

	namespace := tbl.Identifier()[:len(tbl.Identifier())-1]
	idents := m.cachedTableNames(ctx, index, identString(namespace), lister.ListTables(ctx, namespace))
	if allNamespaces {
		idents = slices.Concat(idents, m.cachedTableNames(ctx, index, "", lister.Walk(ctx, func(table.Identifier) bool { return true })))
	}

	// A catalog that ignores case may list this table under another spelling.
	idents = slices.DeleteFunc(slices.Clone(idents), func(id table.Identifier) bool { return strings.EqualFold(identString(id), tableName(tbl)) })
	slices.SortFunc(idents, slices.Compare)
	idents = slices.CompactFunc(idents, slices.Equal)

	entries := make([]*catalogEntry, len(idents))
	err := parallel.ForEach(ctx, catalogSearchConcurrency, idents, func(ctx context.Context, i int, id table.Identifier) error {
		if entry, cached := index.entries[identString(id)]; cached {
			entries[i] = entry
			return nil
		}
		other, err := m.Catalog.LoadTable(ctx, id)
		if err != nil {
			m.Log.Info().Err(err).Str("table", tableName(tbl)).Msg("cannot check another table for shared files")
			return context.Cause(ctx)
		}
		entries[i] = newCatalogEntry(other)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("search the catalog for tables that share files with %s: %w", tableName(tbl), err)
	}

	for i, id := range idents {
		index.entries[identString(id)] = entries[i]
	}
	return slices.DeleteFunc(entries, func(e *catalogEntry) bool { return e == nil }), nil
}

// cachedTableNames returns the cached table names of a scope, consuming tables on first use. The caller
// holds the index's lock.
func (m *Maintainer) cachedTableNames(ctx context.Context, index *CatalogIndex, scope string, tables iter.Seq2[table.Identifier, error]) []table.Identifier {
	idents, cached := index.names[scope]
	if cached {
		return idents
	}

	for id, err := range tables {
		if err != nil {
			m.Log.Info().Err(err).Msg("cannot check a namespace for shared files")
			continue
		}
		if len(idents) == catalogSearchLimit {
			m.Log.Warn().Int("limit", catalogSearchLimit).Msg("too many tables to check all of them for shared files")
			break
		}
		idents = append(idents, id)
	}

	if ctx.Err() == nil {
		index.names[scope] = idents
	}
	return idents
}

// rejectDuplicateRegistration returns ErrSkipped if tbl is also registered as one of the others. The UUID alone
// is not enough: a copy of a table in another location keeps it.
func rejectDuplicateRegistration(tbl *table.Table, others []*catalogEntry) error {
	own := newCatalogEntry(tbl)
	ownDirs := slices.Concat(own.directories, own.metadataDirs)
	for _, other := range others {
		if other.uuid != own.uuid {
			continue
		}
		if slices.ContainsFunc(slices.Concat(other.directories, other.metadataDirs), func(dir string) bool { return isUnderAny(dir, ownDirs) }) {
			return fmt.Errorf("%s is also registered as %s (uuid %s), and deleting files through one name would corrupt the other table; "+
				"remove the stale name from the catalog without purging its files: %w", own.name, other.name, own.uuid, ErrSkipped)
		}
	}
	return nil
}

// rejectSharedDirectory returns ErrSkipped if an orphan is in a listed directory that another table
// writes to. The listing alone does not reveal a table that stores its metadata elsewhere.
func rejectSharedDirectory(orphans *fileQueue, roots []string, others []*catalogEntry) error {
	for _, other := range others {
		for _, dir := range other.directories {
			if !isUnderAny(dir, roots) {
				continue
			}
			for orphan := range orphans.all {
				if isUnderAny(orphan.Path, []string{dir}) {
					return fmt.Errorf("shared location: table %s also stores files in %s, where they cannot be distinguished from orphans; "+
						"move one of the tables: %w", other.name, dir, ErrSkipped)
				}
			}
		}
	}
	return nil
}
