package ownership

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
)

// Limits of a search of the catalog for tables that share files, if its scope is Nearest. The number of requests is
// estimated, because the catalog client hides pages and retries.
//
// For example, if the listings take 40 of the 240 requests, 200 are left. They cover 200 tables of a REST catalog, or
// 100 of a metastore, where a table takes two requests. If 150 tables are still to be loaded, the search loads all of
// them from the REST catalog, but from the metastore only the 80 that are most likely to share files.
const (
	searchRequests  = 240 // for listing and loading tables
	listingRequests = 140 // the part of searchRequests that listings may use
	nearestTables   = 80  // how many tables are loaded if searchRequests cannot cover all
	namesPerPage    = 100 // names per listing request, as in Glue and Lakekeeper

	// searchTimeout limits the time for the listings. It then applies again to the loads: no table starts loading after
	// it.
	searchTimeout = 30 * time.Second
	// loadTimeout limits the loading of one table, in any scope.
	loadTimeout = 15 * time.Second

	// searchConcurrency is how many tables are loaded concurrently. Each buffers up to 8 MiB.
	searchConcurrency = 4
)

// Index caches the names of a catalog's tables and where each stores its files, so that the searches for tables that
// share files need not load a table again within a run. It never refreshes, so use one per run. The zero value is ready
// to use, and it is safe for concurrent use.
type Index struct {
	// Concurrency raises the number of tables that a search loads at a time above 4. Each buffers up to 8 MiB. It must
	// be set before the first search.
	Concurrency int
	// CoversAll means that the run works on the whole catalog, except for exclusions. Checker.Importers then searches all
	// of it. It must be set before the first search.
	CoversAll bool

	wholeMu        sync.Mutex // held by loadWholeCatalog
	hasLoadedWhole bool

	mu       sync.Mutex
	entries  map[string]*entry // by table name
	searched map[string]bool   // tables for which a search has run, so that Nearest need not run again

	listed       map[string]bool // namespaces that were listed on their own
	hasTriedWalk bool            // a listing of the whole catalog has run, possibly cut short by the limits
	isComplete   bool            // the whole catalog was listed, and no request limit cut that short
	listErrs     []error         // the errors of all listings so far

	imports sync.Map // the *cachedImports of each table, by name; not guarded by mu, which is held during searches
}

// entry is what an Index knows about one table of the catalog. It is immutable. Until the table is loaded, only ident
// is set.
type entry struct {
	ident       table.Identifier
	uuid        uuid.UUID
	location    string
	directories []string          // the write paths, the location and the default data directory
	prepared    []store.Directory // directories, parsed in advance because a run compares every pair of tables
	writePaths  int               // how many of the first directories are write paths
	err         error             // why the table could not be loaded

	hasNameMapping bool // the table may have imported files
	isLate         bool // a search would have loaded the table, but ran out of time
}

func newEntry(ident table.Identifier, h *metadatafile.Header) *entry {
	writePaths := tablepath.WritePaths(h.Properties)
	e := &entry{
		ident: ident, uuid: h.TableUUID(), location: h.Location, hasNameMapping: h.Properties[table.DefaultNameMappingKey] != "",
		directories: append(writePaths, h.Location, strings.TrimRight(h.Location, "/")+"/data"), writePaths: len(writePaths),
	}
	for _, dir := range e.directories {
		e.prepared = append(e.prepared, store.NewDirectory(dir))
	}
	return e
}

func (e *entry) name() string { return tablename.String(e.ident) }

// isPending reports whether the table is known only by name, because no attempt to load it has finished.
func (e *entry) isPending() bool { return !e.isLoaded() && e.err == nil }

func (e *entry) isLoaded() bool { return e.directories != nil }

// Add records a table that the caller has loaded, so that searches for tables that share files need not load it again.
func (idx *Index) Add(tbl *table.Table) {
	idx.lock()
	defer idx.mu.Unlock()
	idx.entries[tablename.Of(tbl)] = newEntry(tbl.Identifier(), metadatafile.HeaderOf(tbl))
}

// AddListing records the names of the catalog's tables, so that searches need not list the catalog. idents must name
// all of its tables.
func (idx *Index) AddListing(idents []table.Identifier) {
	idx.lock()
	defer idx.mu.Unlock()
	for _, ident := range idents {
		idx.addName(ident)
	}
	idx.isComplete = true
}

// lock locks idx.mu, and creates the maps on first use. The caller must unlock idx.mu.
func (idx *Index) lock() {
	idx.mu.Lock()
	if idx.entries == nil {
		idx.entries = map[string]*entry{}
		idx.searched = map[string]bool{}
		idx.listed = map[string]bool{}
	}
}

func (idx *Index) addName(ident table.Identifier) {
	if name := tablename.String(ident); idx.entries[name] == nil {
		idx.entries[name] = &entry{ident: ident}
	}
}

// search lists and loads as much of the catalog as scope allows, starting with the tables that are most likely to share
// files with the table own. It returns all other tables that the index then knows. Index.Search evaluates them, and
// fills in the exported fields of the result. A failed request is recorded in the result. search returns an error only
// if ctx ends.
func (idx *Index) search(ctx context.Context, cat Catalog, own table.Identifier, scope Scope) (*Neighbors, error) {
	idx.lock()
	defer idx.mu.Unlock()

	name := tablename.String(own)
	if scope == Complete || !idx.searched[name] {
		spent := idx.list(ctx, cat, namespaceOf(own), scope)
		pending := slices.DeleteFunc(idx.others(own), func(e *entry) bool { return !e.isPending() })
		slices.SortFunc(pending, func(a, b *entry) int { return compareDistance(own, a.ident, b.ident) })

		if scope == Nearest {
			loads := max(0, searchRequests-spent)
			if cat.IsMetastore() {
				loads /= 2 // One request reads the pointer, and another the file.
			}
			if len(pending) > loads {
				pending = pending[:min(loads, nearestTables)]
			}
		}
		err := idx.load(ctx, cat, pending, scope)
		idx.store(pending)
		if err = cmp.Or(err, context.Cause(ctx)); err != nil {
			return nil, err
		}
		idx.searched[name] = true
	}
	return &Neighbors{catalog: cat, entries: idx.others(own), isListed: idx.isComplete, listErrs: slices.Clone(idx.listErrs)}, nil
}

// loadWholeCatalog lists and loads every table once, if idx.CoversAll is set. A failure is recorded like that of a search,
// and the result is an error only if ctx ends. It sends its requests without idx.mu, because a step on another table may
// need the index while it holds its claim.
func (idx *Index) loadWholeCatalog(ctx context.Context, cat Catalog) error {
	idx.wholeMu.Lock()
	defer idx.wholeMu.Unlock()
	if !idx.CoversAll || idx.hasLoadedWhole {
		return nil
	}

	idx.lock()
	isListed := idx.isComplete
	idx.mu.Unlock()
	var names []table.Identifier
	var listErrs []error
	if !isListed {
		for ident, err := range cat.Walk(ctx, func(table.Identifier) bool { return true }) {
			if err == nil {
				names = append(names, ident)
			} else {
				listErrs = append(listErrs, err)
			}
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	idx.AddListing(names)
	idx.lock()
	idx.listErrs = append(idx.listErrs, listErrs...)
	pending := slices.DeleteFunc(slices.Collect(maps.Values(idx.entries)), func(e *entry) bool { return !e.isPending() })
	idx.mu.Unlock()

	err := cmp.Or(idx.load(ctx, cat, pending, Complete), context.Cause(ctx))
	idx.lock()
	defer idx.mu.Unlock()
	idx.store(pending)
	idx.hasLoadedWhole = err == nil
	return err
}

// store adds the results of load to the index, except for the tables that a step has loaded since. The caller must
// hold idx.mu.
func (idx *Index) store(loaded []*entry) {
	for _, e := range loaded {
		if idx.entries[e.name()].isPending() {
			idx.entries[e.name()] = e
		}
	}
}

// list adds the names of the catalog's tables to the index, starting with those in namespace. With the scope Nearest,
// it stops at listingRequests or searchTimeout. Errors are collected in idx.listErrs. It returns the estimated number
// of requests that it has sent. The caller must hold idx.mu.
func (idx *Index) list(ctx context.Context, cat Catalog, namespace table.Identifier, scope Scope) (requests int) {
	if idx.isComplete && len(idx.listErrs) == 0 {
		return 0
	}
	listCtx, limit := ctx, math.MaxInt
	if scope == Nearest {
		var cancel context.CancelFunc
		listCtx, cancel = context.WithTimeout(ctx, searchTimeout)
		defer cancel()
		limit = listingRequests
	}

	names := 0
	add := func(listing iter.Seq2[table.Identifier, error]) {
		requests++
		for ident, err := range listing {
			if err == nil {
				idx.addName(ident)
			} else if ctx.Err() == nil {
				idx.listErrs = append(idx.listErrs, err)
			}
			names++
			if names%namesPerPage == 0 {
				requests++
			}
			if requests > limit {
				return
			}
		}
	}

	// The namespace is listed on its own, because the job may not be allowed to list namespaces.
	if key := tablename.String(namespace); !idx.listed[key] {
		add(cat.ListTables(listCtx, namespace))
		idx.listed[key] = ctx.Err() == nil
	}
	if !idx.isComplete && (!idx.hasTriedWalk || scope == Complete) && requests <= limit {
		add(cat.Walk(listCtx, func(table.Identifier) bool {
			if requests > limit {
				return false
			}
			requests += 2 // for its tables and its children
			return true
		}))
		idx.hasTriedWalk = ctx.Err() == nil
		idx.isComplete = idx.hasTriedWalk && requests <= limit
	}
	return requests
}

// load loads the tables in pending, which are known only by name, and replaces each with an entry that has its locations
// or its error. With the scope Nearest, the tables whose turn comes after searchTimeout stay unloaded.
func (idx *Index) load(ctx context.Context, cat Catalog, pending []*entry, scope Scope) error {
	started := time.Now()
	return parallel.ForEach(ctx, max(searchConcurrency, idx.Concurrency), pending, func(ctx context.Context, i int, e *entry) error {
		if scope == Nearest && time.Since(started) > searchTimeout {
			pending[i] = &entry{ident: e.ident, isLate: true}
			return nil
		}
		loadCtx, cancel := context.WithTimeout(ctx, loadTimeout)
		defer cancel()

		switch header, err := cat.LoadHeader(loadCtx, e.ident); {
		case err == nil:
			pending[i] = newEntry(e.ident, header)
		case ctx.Err() == nil:
			pending[i] = &entry{ident: e.ident, err: err}
		}
		return nil
	})
}

// others returns the entries of all tables except the table own, in no particular order.
//
// A catalog that ignores case may list own under another spelling. If the index lacks the exact name, names that differ
// only in case are therefore omitted too. If it has the exact name, they are other tables.
func (idx *Index) others(own table.Identifier) []*entry {
	isOwn := func(e *entry) bool { return slices.Equal(e.ident, own) }
	if idx.entries[tablename.String(own)] == nil {
		isOwn = func(e *entry) bool { return slices.EqualFunc(e.ident, own, strings.EqualFold) }
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(idx.entries)), isOwn)
}

func namespaceOf(ident table.Identifier) table.Identifier { return ident[:len(ident)-1] }

// compareDistance compares the tables a and b by how likely they are to share files with own, and is negative if a is
// more likely. A limited search loads tables in this order. A second registration or a renamed table tends to keep its
// name or else its namespace. For sales.orders, the order is sales.orders_old, archive.orders, sales.customers,
// archive.orders_old, and then all others.
func compareDistance(own, a, b table.Identifier) int {
	ownName := strings.ToLower(own[len(own)-1])
	rank := func(ident table.Identifier) int {
		name := strings.ToLower(ident[len(ident)-1])
		isSimilar := strings.Contains(name, ownName) || strings.Contains(ownName, name)
		isSibling := slices.Equal(namespaceOf(ident), namespaceOf(own))
		return slices.Index([]bool{isSimilar && isSibling, name == ownName, isSibling, isSimilar, true}, true)
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), slices.Compare(a, b))
}
