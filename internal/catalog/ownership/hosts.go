package ownership

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
)

// maxCachedDirs limits the memory of a Hosts. With hashed directories, nearly every file has its own directory.
const maxCachedDirs = 10_000

// Hosts finds the tables in whose directories the files of one table are, as after add_files. It is not safe for
// concurrent use.
//
// A host's directories are its location and its write paths, with two exceptions:
//
//   - A directory that also contains the table's metadata file belongs to neither, such as the root of a warehouse. Only
//     the hashed directories of write.object-storage.enabled are the host's there.
//   - The part of a write path in which the table writes its own data files is shared.
type Hosts struct {
	neighbors *Neighbors
	tbl       *table.Table

	metadataFile, dataDir store.Directory    // the table's current metadata file, and where it writes data files
	byDir                 map[string][]Guest // recent results of Of
}

// Hosts returns the Hosts of tbl among the tables that the search has loaded.
func (n *Neighbors) Hosts(tbl *table.Table) *Hosts {
	return &Hosts{
		neighbors: n, tbl: tbl, byDir: map[string][]Guest{},
		metadataFile: store.NewDirectory(tbl.MetadataLocation()), dataDir: store.NewDirectory(property.DataDir(tbl.Metadata())),
	}
}

// Of returns the other tables that have file in one of their directories, sorted by name.
func (h *Hosts) Of(file string) []Guest {
	parent := tablepath.Parent(file)
	hosts, isKnown := h.byDir[parent]
	if isKnown {
		return hosts
	}

	dir := store.NewDirectory(parent)
	for _, e := range h.neighbors.entries {
		for i, other := range e.prepared {
			if !dir.MayBeIn(other) || e.isAliasOf(h.tbl) {
				continue
			}
			isWritePath := i < e.writePaths
			isCommon := h.metadataFile.IsIn(other) && (!isWritePath || !tablepath.IsHashed(file))
			isShared := isWritePath && h.dataDir.IsIn(other) && dir.MayBeIn(h.dataDir)
			if !isCommon && !isShared {
				hosts = append(hosts, h.neighbors.guest(e, i))
				break
			}
		}
	}
	slices.SortFunc(hosts, func(a, b Guest) int { return strings.Compare(a.Name, b.Name) })
	if len(h.byDir) == maxCachedDirs {
		clear(h.byDir)
	}
	h.byDir[parent] = hosts
	return hosts
}

// FindForeignFiles returns those of tbl's files that are in the directory of another table, each with a description of
// that table, such as "table sales.orders". Rewriting such a file would copy the other table's rows to where tbl's
// owner can read them.
//
// A file is not foreign if it is in tbl's own directory, or in a location that the operator has allowed for tbl. Only
// other files cost requests. If the search of the catalog is incomplete, the store is searched for metadata files too.
func (c *Checker) FindForeignFiles(ctx context.Context, tbl *table.Table, paths []string) (map[string]string, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	paths = withoutOwnFiles(files, paths)
	if len(paths) == 0 {
		return nil, nil //nolint:nilnil // No file is foreign.
	}
	neighbors, err := c.opts.Index.Search(ctx, c.opts.Catalog, tbl, Nearest)
	if err != nil {
		return nil, err
	}

	foreign := map[string]string{}
	hosts := neighbors.Hosts(tbl)
	for _, p := range paths {
		if found := hosts.Of(store.ResolveLinks(p)); len(found) > 0 {
			foreign[p] = "table " + found[0].Name
			continue
		}
		if len(neighbors.Gaps) == 0 {
			continue
		}
		location, err := c.findStoredHost(ctx, files, hosts, p)
		if err != nil {
			return nil, fmt.Errorf("find out whether %s of %s belongs to another table: %w", p, tablename.Of(tbl), err)
		}
		switch {
		case location != "":
			foreign[p] = "the table in " + location
		case c.opts.CannotSearch && !isInDeclaredDir(tbl, store.ResolveLinks(p)):
			foreign[p] = "an unknown owner"
		}
	}
	return foreign, nil
}

// isInDeclaredDir reports whether file is in the location of tbl, or in one of its write paths.
func isInDeclaredDir(tbl *table.Table, file string) bool {
	return slices.ContainsFunc(append(tablepath.WritePaths(tbl.Properties()), tbl.Location()), func(dir string) bool { return store.MayBeInDirectory(file, dir) })
}

// manyFiles is the number of files in a local directory from which reading it is likely cheaper than looking up each file.
const manyFiles = 32

// withoutOwnFiles returns the paths that are outside the scope of files, or that are symbolic links.
func withoutOwnFiles(files *store.FS, paths []string) (others []string) {
	local := map[string][]string{} // by directory
	for _, p := range paths {
		if dir, _ := path.Split(p); store.IsLocal(p) {
			local[dir] = append(local[dir], p)
		} else if files.CheckScope(p) != nil {
			others = append(others, p)
		}
	}

	// The scope of a local file depends only on its directory, and checking it takes a system call for each level.
	for _, dir := range slices.Sorted(maps.Keys(local)) {
		switch inDir := local[dir]; {
		case files.CheckScope(dir+"file") != nil:
			others = append(others, inDir...)
		case len(inDir) < manyFiles || store.MayHaveSymlinks(dir):
			others = append(others, slices.DeleteFunc(inDir, func(p string) bool { return !store.IsSymlink(p) })...)
		}
	}
	return others
}

// RejectForeignFiles returns ErrSkipped if [Checker.FindForeignFiles] finds any of paths. A step calls it before it
// writes what it has derived from those files, such as bounds or sketches.
func (c *Checker) RejectForeignFiles(ctx context.Context, tbl *table.Table, paths []string) error {
	foreign, err := c.FindForeignFiles(ctx, tbl, paths)
	if err != nil || len(foreign) == 0 {
		return err
	}
	file := slices.Min(slices.Collect(maps.Keys(foreign)))
	return fmt.Errorf("%s is in the directory of %s, whose contents are copied only if expire.locations lists it: %w", file, foreign[file], outcome.ErrSkipped)
}

// findStoredHost returns the directory above file whose metadata directory shows that it is another table's location,
// or "". It finds a host that the catalog has failed to return. It examines each directory once per step, and no
// directory of a partition or of a hash.
func (c *Checker) findStoredHost(ctx context.Context, files *store.FS, hosts *Hosts, file string) (string, error) {
	p := tablepath.Parse(store.ResolveLinks(file))
	p.Key = strings.TrimPrefix(path.Clean("/"+p.Key), "/")
	for p.Key != "" {
		p.Key = tablepath.Parent(p.Key)
		if name := path.Base(p.Key); strings.Contains(name, "=") || strings.Trim(name, "01") == "" {
			continue
		}

		dir := strings.TrimSuffix(p.Location(file), "/")
		isHost, isKnown := c.storedHosts[dir]
		if !isKnown && !hosts.metadataFile.IsIn(store.NewDirectory(dir+"/")) {
			var err error
			if isHost, err = hasOtherTable(ctx, files, hosts.tbl, dir); err != nil {
				return "", err
			}
		}
		c.storedHosts[dir] = isHost
		if isHost {
			return dir, nil
		}
	}
	return "", nil
}

// hasOtherTable reports whether the first metadata file in location's metadata directory belongs to another table than
// tbl. A directory that the job may not read has none.
func hasOtherTable(ctx context.Context, files *store.FS, tbl *table.Table, location string) (bool, error) {
	for object, err := range files.List(ctx, location+"/metadata") {
		var header *metadatafile.Header
		if err == nil && metadatafile.IsName(object.Path) {
			header, err = metadatafile.ReadHeader(files, object.Path)
		}
		switch {
		case store.CannotList(err), isAbsentOrDenied(err):
			return false, nil
		case err != nil:
			return false, err
		case header != nil:
			return !header.BelongsTo(tbl), nil
		}
	}
	return false, nil
}
