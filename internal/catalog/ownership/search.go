package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Scope is how much of the catalog is searched for other tables that share a table's files.
type Scope int

// The scopes of a search for tables that share files. In a large catalog, Nearest loads the tables with a similar
// name or the same namespace first, and stops at a limit.
const (
	Nearest  Scope = iota // all of a small catalog; of a large one, the likeliest tables and those in the Index
	Complete              // every table
	Fresh                 // every table, listed and loaded again, because the Index may predate a rename
)

// Neighbors is the result of searching the catalog for other tables that use one table's files.
type Neighbors struct {
	// SecondName is the name of another catalog entry for the same table, which uses the same files, or "" if none was
	// found.
	SecondName string
	// Doubt describes a failure that may have hidden a user of the table's files from the search, or is "". See IsDoubt.
	// It can last forever, so nothing may wait for its end without a limit.
	Doubt string
	// LostMetadata has the names of the tables that do not load because of their metadata file, by that file's location.
	LostMetadata map[string]string
	// Gaps holds sentences for the report that say which tables the search has not examined.
	Gaps []string

	catalog  Catalog
	entries  []*entry // all other tables that the Index knows
	isListed bool     // no limit has cut the listing short
	listErrs []error
}

// SecondNameFix tells the operator what to do about a table that is registered in the catalog under two names. See
// Neighbors.SecondName.
const SecondNameFix = "set the table property gc.enabled=false under both names, which ends expiration and orphan removal for the table, " +
	"and --exclude the name that writers do not use; dropping a name can delete the files of both, so first read " + catalog.DropManual

// Search looks in the catalog for other tables that use tbl's files. scope says how much of the catalog it covers. It
// returns an error only if ctx ends. Tables that cannot be listed or loaded are reported in Neighbors.Gaps. If the
// cause may be temporary, Neighbors.Doubt is set too.
func (idx *Index) Search(ctx context.Context, cat Catalog, tbl *table.Table, scope Scope) (*Neighbors, error) {
	if scope == Fresh {
		return new(Index).Search(ctx, cat, tbl, Complete)
	}
	n, err := idx.search(ctx, cat, tbl.Identifier(), scope)
	if err != nil {
		return nil, fmt.Errorf("search the catalog for tables that share files with %s: %w", tablename.Of(tbl), err)
	}

	n.recordFailures(tbl)
	for _, e := range n.entries {
		if e.isLoaded() && isSecondName(ctx, cat, tbl, e) {
			n.SecondName = e.name()
			break
		}
	}
	return n, context.Cause(ctx)
}

// recordFailures sets Doubt, LostMetadata and Gaps, which describe what the search for the neighbors of tbl has missed.
func (n *Neighbors) recordFailures(tbl *table.Table) {
	if len(n.listErrs) > 0 {
		n.Gaps = append(n.Gaps, "some tables could not be listed to check for shared files: "+outcome.OneLine(n.listErrs[0]))
	}
	if slices.ContainsFunc(n.listErrs, func(err error) bool { return IsDoubt(err, tbl) }) {
		n.Doubt = "the catalog failed to list its tables"
	}

	// A table that was dropped since the listing is not a gap, and neither is a table of another format.
	var failed, doubtful []string
	isPartial := !n.isListed
	n.LostMetadata = map[string]string{}
	for _, e := range n.entries {
		switch {
		case e.isPending():
			isPartial = true
			if e.isLate {
				n.Doubt = cmp.Or(n.Doubt, "the catalog was too slow to load its tables")
			}
		case e.err == nil, errors.Is(e.err, icecat.ErrNoSuchTable), errors.Is(e.err, catalog.ErrNotIceberg):
		default:
			failed = append(failed, e.name())
			if IsDoubt(e.err, tbl) {
				doubtful = append(doubtful, e.name())
			}
			if lost, ok := errors.AsType[*catalog.MetadataFileError](e.err); ok {
				n.LostMetadata[lost.Location] = e.name()
			}
		}
	}

	if len(failed) > 0 {
		n.Gaps = append(n.Gaps, fmt.Sprintf("%s could not be loaded to check for shared files, such as %s", textfmt.Count(len(failed), "other table"), slices.Min(failed)))
	}
	if len(doubtful) > 0 {
		n.Doubt = "table " + slices.Min(doubtful) + " could not be loaded"
	}
	if isPartial {
		n.Gaps = append(n.Gaps, "the search for tables that share files was partial and covered the nearest tables; compactor check --all covers all")
	}
}

// IsDoubt reports whether err, the failure to list, load or read other tables than tbl, may have hidden a table that
// uses tbl's files. It is false if the other table is known to be denied, missing, corrupt or unsupported, because no
// later search would see more.
func IsDoubt(err error, tbl *table.Table) bool {
	return !catalog.IsLastingError(err) && !errors.Is(err, manifest.ErrCorrupt) && !isOnOtherService(err, tbl)
}

// Search looks in the catalog for other tables that use tbl's files, like Index.Search. It returns ErrSkipped if the
// table is also registered under a second name, and records for Checker.Notes which tables it could not examine. Steps
// call it before they delete files that they have not written themselves, but only once they have such files.
func (c *Checker) Search(ctx context.Context, tbl *table.Table, scope Scope) (*Neighbors, error) {
	n, err := c.opts.Index.Search(ctx, c.opts.Catalog, tbl, scope)
	if err != nil {
		return nil, err
	}
	c.gaps = n.Gaps
	if n.SecondName != "" {
		return nil, fmt.Errorf("%s is also registered as %s (uuid %s), and deleting files through one name would corrupt the other table; %s: %w",
			tablename.Of(tbl), n.SecondName, tbl.Metadata().TableUUID(), SecondNameFix, outcome.ErrSkipped)
	}
	return n, nil
}

// isSecondName reports whether other is a second registration of tbl: a separate catalog entry with the same table UUID
// and overlapping directories. Deleting files through one of the entries would corrupt the other.
//
// The UUID alone is not enough. A copy of a table in another location keeps the UUID, but shares no files. A link to
// tbl, such as a Glue resource link, has the UUID too, but has no metadata pointer of its own, so it always shows tbl's
// current version.
func isSecondName(ctx context.Context, cat Catalog, tbl *table.Table, other *entry) bool {
	if !catalog.IdentityOf(tbl).HasUUID(other.uuid) {
		return false
	}
	ownDirs := usedDirs(tbl)
	isOwnDir := func(dir string) bool { return tablepath.IsUnderAny(dir, ownDirs) }
	overlaps := slices.ContainsFunc(other.directories, isOwnDir)
	if other.uuid == uuid.Nil && !overlaps {
		return false
	}

	// The index may predate a rename, and lacks the directories of the metadata log.
	switch current, err := cat.LoadTable(catalog.WithoutWarnings(ctx), other.ident); {
	case errors.Is(err, icecat.ErrNoSuchTable):
		return false
	case err != nil:
		overlaps = overlaps || !catalog.IsLastingError(err)
	default:
		overlaps = catalog.IdentityOf(current).HasUUID(other.uuid) && slices.ContainsFunc(usedDirs(current), isOwnDir)
	}
	if !overlaps {
		return false
	}

	// A link has the ID of its target. If the IDs are unavailable, assume a second registration, which keeps the files.
	ownID, ownErr := cat.EntryID(ctx, tbl.Identifier())
	otherID, otherErr := cat.EntryID(ctx, other.ident)
	return ownErr != nil || otherErr != nil || ownID != otherID
}

// usedDirs returns a table's location, its write paths and the directories of its logged metadata files.
func usedDirs(tbl *table.Table) []string {
	dirs := append(tablepath.WritePaths(tbl.Properties()), tbl.Location())
	for _, file := range append(history.MetadataLog(tbl.Metadata()), tbl.MetadataLocation()) {
		dirs = append(dirs, tablepath.Parent(file))
	}
	return tablepath.DistinctDirs(dirs)
}

// Guest is another table of the catalog that stores files in a directory in which the table that is being maintained has
// files too.
type Guest struct {
	Name string
	Dir  string // the guest's location, data directory or write path
	// IsLookalike is true if Dir is inside the searched directories only when URL escapes are ignored, as with "a b"
	// and "a%20b". Whether the guest really has files there depends on its writers; see store.MayBeInDirectory.
	IsLookalike bool
	// Load loads the guest's current version.
	Load func(context.Context) (*table.Table, error)
}

// Guests returns those of the tables that the search has loaded that write to a directory inside roots, which are
// directories of tbl. There is one Guest per table and directory, sorted by name. A step must not delete their files.
// Listing roots would not reveal such a table if it stores its metadata elsewhere.
func (n *Neighbors) Guests(tbl *table.Table, roots []string) (guests []Guest) {
	var prepared []store.Directory
	for _, root := range roots {
		prepared = append(prepared, store.NewDirectory(root))
	}

	for _, e := range n.entries {
		if e.isAliasOf(tbl) {
			continue
		}
		for i, dir := range e.prepared {
			if !slices.ContainsFunc(prepared, dir.MayBeIn) {
				continue
			}
			guest := n.guest(e, i)
			guest.IsLookalike = !slices.ContainsFunc(prepared, dir.IsIn)
			guests = append(guests, guest)
		}
	}
	slices.SortStableFunc(guests, func(a, b Guest) int { return strings.Compare(a.Name, b.Name) })
	return guests
}

// guest describes the table e with its directory number i.
func (n *Neighbors) guest(e *entry, i int) Guest {
	return Guest{Name: e.name(), Dir: e.directories[i], Load: func(ctx context.Context) (*table.Table, error) {
		return n.catalog.LoadTable(catalog.WithoutWarnings(ctx), e.ident)
	}}
}

// isAliasOf reports whether the entry is tbl itself under another name, because it has tbl's UUID and location. Such an
// entry is a link to tbl, as in Glue, or the name that tbl had before a rename. A second registration of tbl matches
// too, but Search reports that separately, in Neighbors.SecondName.
func (e *entry) isAliasOf(tbl *table.Table) bool {
	return e.uuid != uuid.Nil && catalog.IdentityOf(tbl).HasUUID(e.uuid) && slices.Contains(e.directories, tbl.Location())
}

// OwnerOf returns the name of another table that stores files in dir, or "" if it finds none. Callers use it to avoid
// advising the operator to let tbl delete files there. A table counts if its location or one of its write paths
// contains dir or is inside dir. However, tables may share a write path, so if dir is a write path of tbl, only a table
// whose location contains dir counts.
//
// In a large catalog, OwnerOf examines only the likeliest tables (the scope Nearest). It fails only if ctx ends.
func (c *Checker) OwnerOf(ctx context.Context, tbl *table.Table, dir string) (string, error) {
	n, err := c.opts.Index.search(ctx, c.opts.Catalog, tbl.Identifier(), Nearest)
	if err != nil {
		return "", err
	}

	isWritePath := slices.Contains(tablepath.WritePaths(tbl.Properties()), dir)
	isInDir := func(other string) bool { return tablepath.IsUnderAny(other, []string{dir}) }
	var owners []string
	for _, e := range n.entries {
		if e.location == "" || e.isAliasOf(tbl) {
			continue
		}
		overlaps := tablepath.IsUnderAny(dir, e.directories) || slices.ContainsFunc(e.directories, isInDir)
		if tablepath.IsUnderAny(dir, []string{e.location}) || (overlaps && !isWritePath) {
			owners = append(owners, e.name())
		}
	}
	if len(owners) == 0 {
		return "", nil
	}
	return slices.Min(owners), nil
}

// NameOf returns the name of the table with the given UUID, or "" if the search has found none.
func (n *Neighbors) NameOf(id string) string {
	for _, e := range n.entries {
		if strings.EqualFold(e.uuid.String(), id) {
			return e.name()
		}
	}
	return ""
}

// isOnOtherService reports whether err is about a file on another kind of storage than tbl uses, such as S3 for a local
// table. The job need not have access to that storage, so callers do not treat such an error as an outage.
func isOnOtherService(err error, tbl *table.Table) bool {
	scheme := func(location string) string {
		scheme, _, _ := strings.Cut(tablepath.Parse(location).Store, ":")
		return scheme
	}
	failed, ok := errors.AsType[*fs.PathError](err)
	return ok && scheme(failed.Path) != scheme(tbl.Location())
}

// SharedLocationError returns the error that stops orphan removal because the named table also stores files in dir. It
// wraps ErrSkipped. Both tables are healthy, so the error is marked as a limitation, which does not fail a scheduled
// run.
func SharedLocationError(name, dir string) error {
	return outcome.WithLimitation(outcome.LimitationSharedLocation, fmt.Errorf("shared location: table %s also stores files in %s, where they "+
		"cannot be distinguished from orphans; orphan removal resumes once only one table uses that directory: %w", name, dir, outcome.ErrSkipped))
}
