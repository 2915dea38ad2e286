package gc

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// guestFiles finds out whether a file is referenced by a guest, that is, by another table that writes to this table's
// location. An example is a renamed table whose files its successor has imported. A guest's manifests are not read
// until a caller asks about a file in that guest's directories.
//
// It also covers the tables from whose directories this table has imported files. Those files are theirs, even if the
// operator has permitted deletes there.
type guestFiles struct {
	guests []ownership.Guest
	hosts  *ownership.Hosts
	refs   *references      // of all guests that were read so far
	read   map[string]error // the result of reading each guest, by table name
}

// guestFilesOf returns the guestFiles of tbl in its directories roots.
func guestFilesOf(neighbors *ownership.Neighbors, tbl *table.Table, roots []string) *guestFiles {
	return &guestFiles{guests: neighbors.Guests(tbl, roots), hosts: neighbors.Hosts(tbl), refs: newReferences(nil), read: map[string]error{}}
}

// contains reports whether another table that writes to the same location references the file at path. It fails if such
// a table may have the file and cannot be read. The caller must then keep the file.
func (g *guestFiles) contains(ctx context.Context, path string) (bool, error) {
	for _, guest := range g.guests {
		if !store.MayBeInDirectory(path, guest.Dir) {
			continue
		}
		if err := g.load(ctx, guest); err != nil {
			return false, err
		}
	}
	host, err := g.findHost(ctx, path)
	return host != "" || g.refs.contains(path), err
}

// findHost returns the name of a table that has the file at path in its directories and references it, or "".
func (g *guestFiles) findHost(ctx context.Context, path string) (string, error) {
	for _, host := range g.hosts.Of(path) {
		if err := g.load(ctx, host); err != nil {
			return "", err
		}
		if g.refs.contains(path) {
			return host.Name, nil
		}
	}
	return "", nil
}

// checkOrphans returns ErrSkipped if one of the orphans is in a directory that another table writes to, because the
// file may belong to that table.
//
// If the other table's directory matches only when URL escapes are ignored, as "a b" matches "a%20b", the table may not
// write there at all. In that case, checkOrphans returns ErrSkipped only if the table references an orphan. The same
// holds for a table whose directory contains a listed directory.
func (g *guestFiles) checkOrphans(ctx context.Context, orphans *fileQueue) error {
	for _, guest := range g.guests {
		for orphan := range orphans.all {
			if !store.MayBeInDirectory(orphan.Path, guest.Dir) {
				continue
			}
			if !guest.IsLookalike {
				return ownership.SharedLocationError(guest.Name, guest.Dir)
			}
			if err := g.load(ctx, guest); err != nil {
				return err
			}
			if g.refs.contains(orphan.Path) {
				return ownership.SharedLocationError(guest.Name, tablepath.Parent(orphan.Path))
			}
		}
	}

	for orphan := range orphans.all {
		switch host, err := g.findHost(ctx, orphan.Path); {
		case err != nil:
			return err
		case host != "":
			return ownership.SharedLocationError(host, tablepath.Parent(orphan.Path))
		}
	}
	return nil
}

// load adds to g.refs the files that guest, another table in the same location, references. Each table is read only
// once, and a later call returns the same error.
func (g *guestFiles) load(ctx context.Context, guest ownership.Guest) error {
	if _, isRead := g.read[guest.Name]; !isRead {
		other, err := guest.Load(ctx)
		if err == nil {
			err = g.refs.load(ctx, other)
		}
		g.read[guest.Name] = err
	}
	if err := g.read[guest.Name]; err != nil { // It is not wrapped, because its class says nothing about this table.
		return fmt.Errorf("read references of %s, which also stores files in %s: %s", guest.Name, guest.Dir, outcome.OneLine(err))
	}
	return nil
}
