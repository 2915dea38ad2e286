// Package ownership finds out who else uses the files of a table. It only reads.
//
// Iceberg does not record that, so every check has one of three results:
//
//   - Evidence of another user is an error that wraps outcome.ErrSkipped and says what to do. It stops the step.
//   - A concrete doubt is a value: [Verdict.Unresolved] or [Neighbors.Doubt]. The step continues, but keeps the files
//     in question.
//   - Otherwise the files are the table's own. [Checker.Notes] says what was not examined.
//
// In this package, a version is one metadata file of a table, and an entry is a table's registration in a catalog,
// which points to the current version. A version is unlogged if it is in storage, but is neither the current version
// nor in its metadata log. A guest is another table that stores files in a directory of this table. A host is another
// table in whose directory this table has files.
//
// [Checker.Check] examines storage, and [Checker.Search] the catalog. The reasons are in
// docs/adr/0013-shared-tables-are-detected-before-deleting.md.
package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
)

const (
	// nessieCommitKey is the property that Nessie adds to every table it serves.
	nessieCommitKey = "nessie.commit.id"

	// inFlightCommitWait is the default of Options.CommitWait: the time that a writer may take between storing a
	// metadata file and updating the catalog.
	inFlightCommitWait = 20 * time.Second

	// lineageLimit is how many of the metadata files that are in storage, but not in the metadata log, a step examines
	// for commits through another catalog entry, newest first. Only orphan removal has no limit. The other steps delete
	// none of those files, so without a limit every run would be slower than the last.
	lineageLimit = 1000
)

// isAbsentOrDenied reports whether err means that a file does not exist, or that the job may not access it. A check
// that probes for another system's file treats both as finding nothing.
func isAbsentOrDenied(err error) bool { return store.MayBeAbsent(err) || store.IsUnsigned(err) }

// Catalog is the part of catalog.Catalog that the checks need. It loads tables, and lists them for the search for
// tables that share files.
type Catalog interface {
	LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error)
	LoadHeader(ctx context.Context, ident table.Identifier) (*metadatafile.Header, error)
	EntryID(ctx context.Context, ident table.Identifier) (string, error)
	ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error]
	Walk(ctx context.Context, within func(namespace table.Identifier) bool) iter.Seq2[table.Identifier, error]
	// IsMetastore reports whether the client, rather than a server, writes the metadata files.
	IsMetastore() bool
}

// Options configures a Checker.
type Options struct {
	Catalog Catalog
	Index   *Index // the run's cache of the catalog; if nil, every step searches the catalog again

	// AllowExternallyManaged accepts a location that holds another table format or a version hint, and a table whose
	// writer keeps its own list of files.
	AllowExternallyManaged bool
	// CannotSearch means that Catalog reaches no other table. A file outside the table's location and write paths then
	// counts as another table's.
	CannotSearch bool
	// CommitWait is how long a writer may take between storing a metadata file and updating the catalog. A check waits
	// until an unexplained metadata file is this old before it acts on it. Zero means 20 seconds.
	CommitWait time.Duration
}

// Checker checks who else uses the files of one table, for the duration of one step. It is not safe
// for concurrent use.
type Checker struct {
	opts   Options
	reload func(context.Context) (*table.Table, error)

	managerChecked bool     // Check has found no other system that manages the table
	cannotList     bool     // the metadata files could not be listed before a delete
	gaps           []string // what the latest catalog search has not examined

	storedHosts map[string]bool // whether the store has shown a directory to be another table's location
}

// NewChecker returns a Checker for the table that reload loads.
func NewChecker(o Options, reload func(context.Context) (*table.Table, error)) *Checker {
	o.CommitWait = cmp.Or(o.CommitWait, inFlightCommitWait)
	o.Index = cmp.Or(o.Index, &Index{})
	return &Checker{opts: o, reload: reload, storedHosts: map[string]bool{}}
}

// Notes returns sentences for the step's report that say where the checks so far could not look for other users of the
// table's files, such as tables that failed to load.
func (c *Checker) Notes() []string {
	if c.cannotList {
		return append([]string{"metadata files cannot be listed, so commits through another catalog are not detected"}, c.gaps...)
	}
	return c.gaps
}

// CheckCommit returns ErrSkipped if committing to tbl could hide commits that were made through another catalog entry,
// or by another system. It is Check for a step that deletes nothing. Unless it finds a sign of such a commit, it costs
// a few requests, regardless of the size of the table and the catalog.
func (c *Checker) CheckCommit(ctx context.Context, tbl *table.Table) error {
	_, err := c.Check(ctx, tbl, Request{Commits: true})
	return err
}

// CheckManager returns ErrSkipped if tbl seems to be a copy of another table's directory, or if another system
// manages its files. allowExternallyManaged disables the second check. It is the cheap part of Checker.Check: it lists
// no metadata files, and does not look for version hints.
func CheckManager(ctx context.Context, tbl *table.Table, allowExternallyManaged bool) error {
	files, err := tableio.Open(ctx, tbl)
	if err == nil && !allowExternallyManaged {
		err = rejectOtherSystems(ctx, tbl, files)
	}
	if err != nil {
		return err
	}
	return rejectCopy(tbl, files, false)
}

// rejectOtherSystems returns ErrSkipped if the table's writer keeps its own list of files, or if its location also
// holds a Delta Lake, Hudi or Paimon table.
func rejectOtherSystems(ctx context.Context, tbl *table.Table, files *store.FS) error {
	if err := rejectOtherWriters(tbl, files); err != nil {
		return err
	}
	return rejectOtherFormats(ctx, tbl, files)
}

// Request tells Checker.Check whether a step is about to commit or to delete files. Orphan removal also passes what its
// own listing has found, so that Check need not list the same directories again.
type Request struct {
	Commits, Deletes bool

	ListedRoots     []string       // directories that the step has listed
	Versions        []store.Object // the metadata files in them that the table does not reference
	VersionHintDirs []string       // the directories in them that have a version hint
}

// Verdict is the result of a Check that lets the step proceed. It classifies the metadata files of the table that Check
// has found in storage, but that are not in the metadata log. Unless the step deletes files, Check looks only for files
// with a higher version number than the current one.
type Verdict struct {
	// Obsolete lists the metadata files of old versions and of failed commits, which orphan removal may delete.
	Obsolete []store.Object
	// Unresolved lists the metadata files that are either failed commits or the current versions of other catalog
	// entries. The step must keep them, and every file that they reference.
	Unresolved []*metadatafile.Outline
	// HasAbandonedOutputs is true if a failed commit of compactor has left the files of its snapshot in storage. Only
	// orphan removal deletes those files.
	HasAbandonedOutputs bool
	// CannotList is true if the step deletes, and the metadata files could not be listed. The other fields then prove nothing.
	CannotList bool
}

// Check examines storage for signs that another catalog entry or system controls the table's files, and returns
// ErrSkipped if it finds any. The signs are another system's table format or list of files, a metadata file that was
// copied from another location, commits that this catalog entry never had, and a version-hint.text that readers may
// depend on. Options.AllowExternallyManaged disables the first and the last. Without an error, the Verdict lists the
// metadata files that may or may not be in use elsewhere, whose files the step must keep.
//
// Steps call Check before they commit or delete the table's files, but only once they have work.
func (c *Checker) Check(ctx context.Context, tbl *table.Table, request Request) (Verdict, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return Verdict{}, err
	}

	// Who manages the table does not change between rounds, unlike the newest metadata file.
	checkManager := !c.opts.AllowExternallyManaged && (!c.managerChecked || request.Deletes)
	if checkManager {
		if err := rejectOtherSystems(ctx, tbl, files); err != nil {
			return Verdict{}, err
		}
	}
	if err := rejectCopy(tbl, files, request.Deletes); err != nil {
		return Verdict{}, err
	}

	// Look for commits that bypassed this catalog entry. Deleting could remove their files, and committing could hide
	// their rows.
	lineage, err := c.traceLineage(ctx, tbl, files, request)
	if errors.Is(err, outcome.ErrSkipped) {
		// If the catalog has the table under a second name, report that instead. The other error suggests discarding
		// the commits, which would break the second table.
		_, searchErr := c.Search(ctx, tbl, Nearest)
		err = cmp.Or(searchErr, err)
	}
	if err != nil {
		return Verdict{}, err
	}
	if request.Commits {
		if err := c.rejectMissedCommit(ctx, lineage); err != nil {
			return Verdict{}, err
		}
	}

	// The version hint is checked last, because that needs the listing of the metadata files.
	if checkManager {
		err = lineage.rejectVersionHint(request.Deletes)
		c.managerChecked = err == nil
	}
	return Verdict{
		Obsolete: lineage.obsolete, Unresolved: lineage.unresolved, HasAbandonedOutputs: lineage.hasAbandonedOutputs, CannotList: c.cannotList,
	}, err
}

// traceLineage finds the metadata files that are in storage but not in the table's metadata log, and classifies them:
// as old versions and failed commits, or as files that another catalog entry may be using. It returns ErrSkipped if one
// of them proves a commit through another catalog entry. For a Nessie table, it examines nothing.
func (c *Checker) traceLineage(ctx context.Context, tbl *table.Table, files *store.FS, request Request) (*metadataLineage, error) {
	// Each Nessie branch has its own series of metadata files in the same directory.
	if rejectNessie(tbl.Properties()) != nil {
		return newMetadataLineage(tbl, files, nil, nil), nil
	}

	var versionHints versionHintSet
	var listed []store.Object
	requests, listCtx := errgroup.WithContext(ctx)
	requests.Go(func() (err error) {
		defer parallel.Recover(&err)
		versionHints, err = readVersionHints(files, tablepath.DistinctDirs(slices.Concat(tablepath.MetadataDirs(tbl), request.VersionHintDirs)))
		return err
	})
	requests.Go(func() (err error) {
		defer parallel.Recover(&err)
		listed, err = c.listMetadata(listCtx, tbl, files, request)
		return err
	})
	if err := requests.Wait(); err != nil {
		return nil, fmt.Errorf("look for commits to %s that bypassed the catalog: %w", tablename.Of(tbl), err)
	}

	lineage := newMetadataLineage(tbl, files, slices.Concat(request.Versions, listed), versionHints)
	if len(request.ListedRoots) == 0 {
		lineage.unlogged = lineage.unlogged[:min(len(lineage.unlogged), lineageLimit)]
	}
	lineage.entryID = sync.OnceValues(func() (string, error) { return c.opts.Catalog.EntryID(ctx, tbl.Identifier()) })
	return lineage, lineage.resolve(ctx, c.reload)
}

// listMetadata lists the metadata files in those of the table's metadata directories that the step has not listed
// itself. Check searches the files for commits that bypassed this catalog entry. Unless the step deletes, listMetadata
// lists only version numbers just above the current one, which keeps the check before a commit cheap.
//
// A denied listing is not an error, because some catalogs and stores serve only requests for objects.
func (c *Checker) listMetadata(ctx context.Context, tbl *table.Table, files *store.FS, request Request) ([]store.Object, error) {
	namePrefixes := []string{""}
	minVersion := 0
	if !request.Deletes {
		// Names are 00012-UUID.metadata.json or v12.metadata.json. The first prefix covers 100 versions: after version
		// 1234, it is "012", which matches 01200 to 01299.
		minVersion = metadatafile.Version(tbl.MetadataLocation()) + 1
		namePrefixes = []string{fmt.Sprintf("%03d", minVersion/100), "v"}
	}

	var found []store.Object
	covered := slices.Clone(request.ListedRoots)
	for _, dir := range tablepath.MetadataDirs(tbl) {
		if tablepath.IsUnderAny(dir, covered) {
			continue
		}
		if request.Deletes {
			covered = append(covered, dir)
		}

		for _, namePrefix := range namePrefixes {
			for object, err := range files.ListNamed(ctx, dir, namePrefix) {
				switch {
				case store.CannotList(err):
					c.cannotList = c.cannotList || request.Deletes
				case err != nil:
					return nil, err
				case metadatafile.IsName(object.Path) && metadatafile.Version(object.Path) >= minVersion:
					found = append(found, object)
				}
			}
		}
	}
	return found, nil
}

// Reload loads the table's current version.
func (c *Checker) Reload(ctx context.Context) (*table.Table, error) { return c.reload(ctx) }
