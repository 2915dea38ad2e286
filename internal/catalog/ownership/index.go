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

// Limits of a bounded search. Requests are estimated, because the client hides pages and retries.
const (
	searchRequests  = 240
	listingRequests = 140 // the part of searchRequests that listings may use
	nearestTables   = 80  // how many are loaded if searchRequests cannot cover all
	namesPerPage    = 100 // of Glue and Lakekeeper

	// searchTimeout limits the listings, and then the time during which loads start.
	searchTimeout = 30 * time.Second
	loadTimeout   = 15 * time.Second

	// searchConcurrency is how many tables are loaded concurrently. Each buffers up to 8 MiB.
	searchConcurrency = 4
)

// Index remembers where a catalog's tables store their files, so that a run asks for each table once. It
// never refreshes, so use one per run. The zero value is ready to use, and it is safe for concurrent use.
type Index struct {
	mu       sync.Mutex
	entries  map[string]*entry // by table name
	searched map[string]bool   // tables that have had their bounded search

	listed     map[string]bool // namespaces that were listed on their own
	isWalked   bool            // the catalog was listed within the limits
	isComplete bool            // no limit has cut that listing short
	listErrs   []error
}

// entry is a table of the catalog. It is immutable. Until the table is loaded, only ident is set.
type entry struct {
	ident       table.Identifier
	uuid        uuid.UUID
	location    string
	directories []string          // the location, the default data directory and the write paths
	prepared    []store.Directory // the same, because a run compares every pair of tables
	err         error             // why the table could not be loaded
}

func newEntry(ident table.Identifier, h *metadatafile.Header) *entry {
	e := &entry{ident: ident, uuid: h.TableUUID(), location: h.Location, directories: append(tablepath.WritePaths(h.Properties), h.Location, strings.TrimRight(h.Location, "/")+"/data")}
	for _, dir := range e.directories {
		e.prepared = append(e.prepared, store.NewDirectory(dir))
	}
	return e
}

func (e *entry) name() string    { return tablename.String(e.ident) }
func (e *entry) isPending() bool { return e.directories == nil && e.err == nil }

// Add records a table that the caller has loaded.
func (idx *Index) Add(tbl *table.Table) {
	idx.lock()
	defer idx.mu.Unlock()
	idx.entries[tablename.Of(tbl)] = newEntry(tbl.Identifier(), metadatafile.HeaderOf(tbl))
}

// AddListing records the names of all tables of the catalog.
func (idx *Index) AddListing(idents []table.Identifier) {
	idx.lock()
	defer idx.mu.Unlock()
	for _, ident := range idents {
		idx.addName(ident)
	}
	idx.isComplete = true
}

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

// search extends the index around a table, and returns all that it then knows. A failed request is a part of
// the result. The error is the cause of ctx.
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
		if err := cmp.Or(idx.load(ctx, cat, pending, scope), context.Cause(ctx)); err != nil {
			return nil, err
		}
		idx.searched[name] = true
	}
	return &Neighbors{catalog: cat, entries: idx.others(own), isListed: idx.isComplete, listErrs: slices.Clone(idx.listErrs)}, nil
}

// list adds the names in a table's namespace and then those in the others. It returns the number of requests.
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
	if !idx.isComplete && (!idx.isWalked || scope == Complete) && requests <= limit {
		add(cat.Walk(listCtx, func(table.Identifier) bool {
			if requests > limit {
				return false
			}
			requests += 2 // for its tables and its children
			return true
		}))
		idx.isWalked = ctx.Err() == nil
		idx.isComplete = idx.isWalked && requests <= limit
	}
	return requests
}

// load replaces pending entries with loaded or failed ones.
func (idx *Index) load(ctx context.Context, cat Catalog, pending []*entry, scope Scope) error {
	started := time.Now()
	err := parallel.ForEach(ctx, searchConcurrency, pending, func(ctx context.Context, i int, e *entry) error {
		if scope == Nearest && time.Since(started) > searchTimeout {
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

	for _, e := range pending {
		idx.entries[e.name()] = e
	}
	return err
}

// others returns the entries of all tables but own, in no particular order. A catalog that ignores case may
// list own under another spelling. In any other catalog, such a name is another entry.
func (idx *Index) others(own table.Identifier) []*entry {
	isOwn := func(e *entry) bool { return slices.Equal(e.ident, own) }
	if idx.entries[tablename.String(own)] == nil {
		isOwn = func(e *entry) bool { return slices.EqualFunc(e.ident, own, strings.EqualFold) }
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(idx.entries)), isOwn)
}

func namespaceOf(ident table.Identifier) table.Identifier { return ident[:len(ident)-1] }

// compareDistance orders tables by how likely they are to share files with own. A second registration or a
// renamed table tends to keep its name, as in archive.orders or orders_old, or else its namespace.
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
