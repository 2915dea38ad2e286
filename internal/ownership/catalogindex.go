package ownership

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/tablename"
	"compactor/internal/tablepath"
	"compactor/internal/textfmt"
)

// catalogSearchConcurrency is how many tables are loaded concurrently. Each holds its metadata in memory.
const catalogSearchConcurrency = 4

// Index caches the UUIDs and locations of a catalog's tables, so that a run over many tables
// loads each of them once. It never refreshes, so use one per run. The zero value is ready to use,
// and it is safe for concurrent use.
type Index struct {
	mu      sync.Mutex
	names   map[string][]table.Identifier // by namespace; "" is the whole catalog
	entries map[string]*Neighbor          // by table name
}

// Neighbor records where a table of the catalog stores its files.
type Neighbor struct {
	Name         string
	uuid         uuid.UUID
	Directories  []string // the location, the default data directory and the configured write paths
	metadataDirs []string // the directories of the current and the logged metadata files
	loadErr      error    // if not nil, only name is set
}

func newCatalogEntry(tbl *table.Table) *Neighbor {
	entry := &Neighbor{Name: tablename.Of(tbl), uuid: tbl.Metadata().TableUUID()}
	entry.Directories = append(tablepath.WritePaths(tbl), tbl.Location(), strings.TrimRight(tbl.Location(), "/")+"/data")
	for _, location := range append(history.MetadataLog(tbl.Metadata()), tbl.MetadataLocation()) {
		if dir := tablepath.Parent(location); dir != "" && !slices.Contains(entry.metadataDirs, dir) {
			entry.metadataDirs = append(entry.metadataDirs, dir)
		}
	}
	return entry
}

// catalogEntries returns the other tables of the whole catalog, or only those of tbl's namespace.
//
// A table that the job can never load has an entry with loadErr, because a job often has permissions
// on its own tables only. Any other failure is an error: that table may share files.
func (o *Checker) catalogEntries(ctx context.Context, tbl *table.Table, allNamespaces bool) ([]*Neighbor, error) {

	index := o.opts.Index
	if index == nil {
		index = &Index{}
	}
	index.mu.Lock()
	defer index.mu.Unlock()
	if index.names == nil {
		index.names, index.entries = map[string][]table.Identifier{}, map[string]*Neighbor{}
	}

	// The namespace is listed on its own, because the job may not be allowed to list namespaces.
	namespace := tbl.Identifier()[:len(tbl.Identifier())-1]
	siblings, err := o.cachedTableNames(ctx, index, tablename.String(namespace), o.opts.Catalog.ListTables(ctx, namespace))
	var all []table.Identifier
	if err == nil && allNamespaces {
		all, err = o.cachedTableNames(ctx, index, "", o.opts.Catalog.Walk(ctx, func(table.Identifier) bool { return true }))
	}

	var entries []*Neighbor
	if err == nil {
		idents := slices.Concat(withoutTable(siblings, tbl.Identifier()), withoutTable(all, tbl.Identifier()))
		slices.SortFunc(idents, slices.Compare)
		entries, err = o.cachedEntries(ctx, index, tbl, slices.CompactFunc(idents, slices.Equal))
	}
	if err != nil { // The error is not wrapped, because its class says nothing about tbl.
		return nil, fmt.Errorf("cannot rule out that another table uses the files of %s, so none was deleted; "+
			"run the command again, and fix or drop the other table if it keeps failing: %s", tablename.Of(tbl), outcome.OneLine(err))
	}
	return entries, nil
}

// withoutTable returns a listing without the entry for ident. A catalog that ignores case may list
// the table under another spelling. In any other catalog, such a name is another entry.
func withoutTable(listed []table.Identifier, ident table.Identifier) []table.Identifier {
	i := slices.IndexFunc(listed, func(id table.Identifier) bool { return slices.Equal(id, ident) })
	if i < 0 {
		i = slices.IndexFunc(listed, func(id table.Identifier) bool { return slices.EqualFunc(id, ident, strings.EqualFold) })
	}
	if i < 0 {
		return listed
	}
	return slices.Concat(listed[:i], listed[i+1:])
}

// cachedTableNames returns the cached table names of a scope, consuming tables on first use. The caller
// holds the index's lock.
func (o *Checker) cachedTableNames(
	ctx context.Context, index *Index, scope string, tables iter.Seq2[table.Identifier, error],
) ([]table.Identifier, error) {
	idents, cached := index.names[scope]
	if cached {
		return idents, nil
	}

	for id, err := range tables {
		switch {
		case err == nil:
			idents = append(idents, id)
		case catalog.IsLastingError(err):
			o.opts.Log.Info().Err(err).Msg("cannot check a namespace for shared files")
		default:
			return nil, err
		}
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	index.names[scope] = idents
	return idents, nil
}

// cachedEntries returns the entries of the tables, loading each on first use. The caller holds the
// index's lock.
func (o *Checker) cachedEntries(ctx context.Context, index *Index, tbl *table.Table, idents []table.Identifier) ([]*Neighbor, error) {
	isTolerated := func(err error) bool { return catalog.IsLastingError(err) || isOnOtherService(err, tbl) }

	entries := make([]*Neighbor, len(idents))
	for i, id := range idents {
		entries[i] = index.entries[tablename.String(id)]
	}
	err := parallel.ForEach(catalog.WithoutWarnings(ctx), catalogSearchConcurrency, idents, func(ctx context.Context, i int, id table.Identifier) error {
		if cached := entries[i]; cached != nil && (cached.loadErr == nil || isTolerated(cached.loadErr)) {
			return nil
		}
		switch other, err := o.opts.Catalog.LoadTable(ctx, id); {
		case err == nil:
			entries[i] = newCatalogEntry(other)
		case ctx.Err() == nil && isTolerated(err):
			o.opts.Log.Info().Err(err).Msg("cannot check another table for shared files")
			entries[i] = &Neighbor{Name: tablename.String(id), loadErr: err}
		default:
			return err
		}
		return nil
	})

	for i, id := range idents {
		index.entries[tablename.String(id)] = entries[i]
	}
	return entries, err
}

// isOnOtherService reports whether err is about a file on another kind of storage than that of tbl,
// such as S3 for a local table. The job need not have access to it.
func isOnOtherService(err error, tbl *table.Table) bool {
	scheme := func(location string) string {
		scheme, _, _ := strings.Cut(tablepath.Parse(location).Store, ":")
		return scheme
	}
	failed, ok := errors.AsType[*fs.PathError](err)
	return ok && scheme(failed.Path) != scheme(tbl.Location())
}

// uncheckedNote returns a note about the entries that could not be loaded, or "".
func uncheckedNote(entries []*Neighbor) string {
	unchecked := slices.DeleteFunc(slices.Clone(entries), func(e *Neighbor) bool { return e.loadErr == nil })
	if len(unchecked) == 0 {
		return ""
	}
	return fmt.Sprintf("%s could not be loaded to check for shared files, such as %s",
		textfmt.Count(len(unchecked), "other table"), unchecked[0].Name)
}

// rejectDuplicateRegistration returns ErrSkipped if tbl is also registered as one of the others. The UUID alone
// is not enough: a copy of a table in another location keeps it.
func rejectDuplicateRegistration(tbl *table.Table, others []*Neighbor) error {
	own := newCatalogEntry(tbl)
	ownDirs := slices.Concat(own.Directories, own.metadataDirs)
	for _, other := range others {
		if other.uuid != own.uuid {
			continue
		}
		if slices.ContainsFunc(slices.Concat(other.Directories, other.metadataDirs), func(dir string) bool { return tablepath.IsUnderAny(dir, ownDirs) }) {
			return fmt.Errorf("%s is also registered as %s (uuid %s), and deleting files through one name would corrupt the other table; "+
				"remove the stale name from the catalog without purging its files: %w", own.Name, other.Name, own.uuid, outcome.ErrSkipped)
		}
	}
	return nil
}
