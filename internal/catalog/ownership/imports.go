package ownership

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
)

// Imports is the set of files that the snapshots of one table reference outside its default data directory, as after
// add_files. It takes 8 bytes per file and directory, and is immutable.
type Imports struct {
	Table string // the table's name
	// Err is why the table could not be read completely, or nil. After an error, the set has the files that were found.
	Err error

	// hashes is sorted. It has the tablepath.LooseHash of each file, and the dirHash of each directory above a file.
	hashes []uint64
}

// IsEmpty reports whether the set has no file.
func (im *Imports) IsEmpty() bool { return len(im.hashes) == 0 }

// UsersOf returns the names of those tables in all that reference the file at path, under any spelling.
func UsersOf(all []*Imports, path string) (names []string) {
	if len(all) == 0 {
		return nil
	}
	var hashes []uint64
	for _, p := range spellings(path) {
		loose := p.LooseHashes()
		hashes = append(hashes, loose[:]...)
	}
	for _, im := range all {
		if slices.ContainsFunc(hashes, im.has) {
			names = append(names, im.Table)
		}
	}
	return names
}

// Uses reports whether the table references a file in dir or below it.
func (im *Imports) Uses(dir string) bool {
	return slices.ContainsFunc(spellings(dir), func(p tablepath.Path) bool { return im.has(dirHash(p)) })
}

func (im *Imports) has(hash uint64) bool {
	_, found := slices.BinarySearch(im.hashes, hash)
	return found
}

// dirHash identifies a directory regardless of URL escapes and extra slashes. Unlike a loose hash, it includes the
// object store, because buckets often have the same directories.
func dirHash(dir tablepath.Path) uint64 { return tablepath.LooseHash(dir.String()) }

// spellings returns the path of location and, if local symbolic links lead from there to another path, that path too.
func spellings(location string) []tablepath.Path {
	return slices.Compact([]tablepath.Path{tablepath.Parse(location), tablepath.Parse(store.ResolveLinks(location))})
}

// Importers returns the other tables that may reference files of tbl. They are the tables with a name mapping, which
// add_files, snapshot and migrate set, and those of Neighbors.Writers. Unless the run covers the whole catalog, it examines
// only the likeliest tables of a large catalog, and the tables that the run has loaded (the scope Nearest). It fails only
// if ctx ends. doubt is the Neighbors.Doubt of that search.
func (c *Checker) Importers(ctx context.Context, tbl *table.Table) (_ []table.Identifier, doubt string, _ error) {
	if err := c.opts.Index.loadWholeCatalog(ctx, c.opts.Catalog); err != nil {
		return nil, "", err
	}
	n, err := c.opts.Index.search(ctx, c.opts.Catalog, tbl.Identifier(), Nearest)
	if err != nil {
		return nil, "", err
	}
	n.recordFailures(tbl)

	isWriter := writesInto(tbl)
	return n.find(tbl, func(e *entry) bool { return e.hasNameMapping || isWriter(e) }), n.Doubt, nil
}

// Writers returns the other tables that have a write path in the location of tbl, but outside their own location.
func (n *Neighbors) Writers(tbl *table.Table) []table.Identifier { return n.find(tbl, writesInto(tbl)) }

// writesInto returns the predicate of Neighbors.Writers.
func writesInto(tbl *table.Table) func(*entry) bool {
	location := store.NewDirectory(tbl.Location())
	return func(e *entry) bool {
		return slices.ContainsFunc(e.outsidePaths(), func(dir string) bool { return store.NewDirectory(dir).MayBeIn(location) })
	}
}

// outsidePaths returns the write paths of the table that are not in its own location.
func (e *entry) outsidePaths() (dirs []string) {
	for i, dir := range e.prepared[:e.writePaths] {
		if !dir.IsIn(e.prepared[e.writePaths]) {
			dirs = append(dirs, e.directories[i])
		}
	}
	return dirs
}

// find returns the sorted names of the tables that match, except for the aliases of tbl.
func (n *Neighbors) find(tbl *table.Table, matches func(*entry) bool) (idents []table.Identifier) {
	for _, e := range n.entries {
		if matches(e) && !e.isAliasOf(tbl) {
			idents = append(idents, e.ident)
		}
	}
	slices.SortFunc(idents, slices.Compare)
	return idents
}

// KnownUsers returns, by the name of a table, the other tables that the run has seen to import files from its location,
// or to write there. It sends no request, and must not be called while a step runs.
func (idx *Index) KnownUsers() map[string][]table.Identifier {
	idx.lock()
	defer idx.mu.Unlock()

	byLocation := map[uint64][]*entry{}
	for _, e := range idx.entries {
		if e.location != "" {
			hash := dirHash(tablepath.ParseDir(e.location))
			byLocation[hash] = append(byLocation[hash], e)
		}
	}

	users := map[string][]table.Identifier{}
	for name, user := range idx.entries {
		var dirs []uint64
		if cached, isRead := idx.imports.Load(name); isRead && cached.(*cachedImports).imports != nil { // The map has no other values.
			dirs = cached.(*cachedImports).imports.hashes
		}
		writes := &importScan{hashes: map[uint64]struct{}{}}
		for _, dir := range user.outsidePaths() {
			writes.add(spellings(strings.TrimRight(dir, "/") + "/file"))
		}

		sources := map[*entry]bool{}
		for _, hash := range slices.AppendSeq(slices.Clip(dirs), maps.Keys(writes.hashes)) {
			for _, source := range byLocation[hash] {
				sources[source] = true
			}
		}
		delete(sources, user)
		for source := range sources {
			users[source.name()] = append(users[source.name()], user.ident)
		}
	}
	return users
}

// cachedImports is what an Index knows about the imports of one table. mu is held while the table is read.
type cachedImports struct {
	mu      sync.Mutex
	imports *Imports // nil until a read has ended
}

// Imports returns the imports of each of the tables. A table is read only once per Index, even if that fails; see
// Imports.Err. The function fails only if ctx ends.
func (c *Checker) Imports(ctx context.Context, idents []table.Identifier) ([]*Imports, error) {
	all := make([]*Imports, len(idents))
	err := parallel.ForEach(ctx, searchConcurrency, idents, func(ctx context.Context, i int, ident table.Identifier) error {
		cached := c.opts.Index.importsOf(ident)
		cached.mu.Lock()
		defer cached.mu.Unlock()

		if cached.imports == nil {
			imports := readImports(catalog.WithoutWarnings(ctx), c.opts.Catalog, ident)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			cached.imports = imports
		}
		all[i] = cached.imports
		return nil
	})
	return all, err
}

func (idx *Index) importsOf(ident table.Identifier) *cachedImports {
	cached, _ := idx.imports.LoadOrStore(tablename.String(ident), &cachedImports{})
	return cached.(*cachedImports) // The map has no other values.
}

// readImports loads a table and reads the manifests of all of its snapshots.
func readImports(ctx context.Context, cat Catalog, ident table.Identifier) *Imports {
	found := &importScan{hashes: map[uint64]struct{}{}}
	err := found.readTable(ctx, cat, ident)
	if errors.Is(err, fs.ErrNotExist) { // A concurrent expiration may have deleted a manifest.
		err = found.readTable(ctx, cat, ident)
	}
	return &Imports{Table: tablename.String(ident), Err: err, hashes: slices.Sorted(maps.Keys(found.hashes))}
}

// importScan collects the hashes of an Imports.
type importScan struct {
	mu     sync.Mutex
	hashes map[uint64]struct{}
}

// readTable adds the imports of the table's current version.
func (s *importScan) readTable(ctx context.Context, cat Catalog, ident table.Identifier) error {
	loadCtx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	tbl, err := cat.LoadTable(loadCtx, ident)
	if err != nil {
		return err
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}

	// A server may omit snapshots from its response.
	snapshots := tbl.Metadata().Snapshots()
	var stored *metadatafile.Outline
	if !cat.IsMetastore() && tbl.MetadataLocation() != "" {
		stored, err = metadatafile.ReadOutline(files, tbl.MetadataLocation())
	}
	if stored != nil {
		snapshots = slices.Concat(snapshots, history.Without(stored.TableSnapshots(), history.IDs(snapshots)))
	}
	if err == nil {
		err = s.readSnapshots(ctx, manifest.Reader{Storage: files}, tbl, snapshots)
	}

	// A table with a corrupt history can still be queried, so find what its branches and tags need.
	if err != nil {
		_ = s.readSnapshots(ctx, manifest.Reader{Storage: files, IgnoreMissing: true, IgnoreCounts: true}, tbl, history.Heads(tbl.Metadata()))
	}
	return err
}

func (s *importScan) readSnapshots(ctx context.Context, reader manifest.Reader, tbl *table.Table, snapshots []table.Snapshot) error {
	manifests, err := reader.Unseen(ctx, snapshots, map[string]bool{})
	if err != nil {
		return err
	}
	dataDir := tablepath.Parse(strings.TrimRight(tbl.Location(), "/") + "/data")
	return reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		if path := e.DataFile().FilePath(); !tablepath.Parse(path).IsUnder(dataDir) {
			s.add(spellings(path))
		}
	})
}

// add adds the paths of a file, and the directories above them. It is safe for concurrent use.
func (s *importScan) add(paths []tablepath.Path) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range paths {
		s.hashes[tablepath.LooseHash(p.Key)] = struct{}{}
		for p.Key != "" {
			p.Key = tablepath.Parent(p.Key)
			s.hashes[dirHash(p)] = struct{}{}
		}
	}
}
