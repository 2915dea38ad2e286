package ownership

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"compactor/internal/backoff"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
	"compactor/internal/tablepath"
)

const (
	// nessieCommitKey is the property that Nessie adds to every table it serves.
	nessieCommitKey = "nessie.commit.id"

	// staleEntryPeriod is how long a single commit on top of the current version stops orphan removal.
	// Afterwards it only protects its own files, so a failed commit cannot block an idle table forever.
	staleEntryPeriod = 7 * 24 * time.Hour

	// inFlightCommitWait is the time a writer gets between storing a metadata file and updating the catalog.
	inFlightCommitWait = 20 * time.Second

	// lineageLimit is how many unlogged metadata files a step that commits examines. It deletes none of
	// them, so without a limit every run would be slower than the last.
	lineageLimit = 1000

	UnresolvedReason = "this metadata file is either a failed commit or in use by another catalog; " +
		"its files are kept until a writer commits to this table or the metadata file is removed"
)

// isAbsentOrDenied reports whether a probe for another system's file found nothing.
func isAbsentOrDenied(err error) bool { return store.MayBeAbsent(err) || store.IsUnsigned(err) }

// Catalog loads tables, and lists them for the search for tables that share files.
type Catalog interface {
	LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error)
	ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error]
	Walk(ctx context.Context, within func(namespace table.Identifier) bool) iter.Seq2[table.Identifier, error]
	// IsMetastore reports whether the client, rather than a server, writes the metadata files.
	IsMetastore() bool
}

// Options configures an Checker.
type Options struct {
	Catalog Catalog
	Index   *Index // nil searches the catalog again for every check
	Log     zerolog.Logger

	// AllowExternallyManaged accepts a location that holds another table format or a version hint.
	AllowExternallyManaged bool
	// CommitWait is how long a commit in flight may take to reach the catalog. Zero means 20 seconds.
	CommitWait time.Duration
}

// Checker checks who else uses the files of one table, for the duration of one step. It is not safe
// for concurrent use.
type Checker struct {
	opts   Options
	reload func(context.Context) (*table.Table, error)

	managerChecked bool // check has found no other system that manages the table
	notes          []string
}

// NewChecker returns an Checker for the table that reload loads.
func NewChecker(o Options, reload func(context.Context) (*table.Table, error)) *Checker {
	o.CommitWait = cmp.Or(o.CommitWait, inFlightCommitWait)
	return &Checker{opts: o, reload: reload}
}

// Notes lists the tables that the checks so far could not examine.
func (o *Checker) Notes() []string { return o.notes }

// CheckCommit returns ErrSkipped if a commit could lose the work of another catalog entry or system.
// It costs a few requests, regardless of the size of the table and the catalog.
func (o *Checker) CheckCommit(ctx context.Context, tbl *table.Table) error {
	_, err := o.Check(ctx, tbl, Request{Commits: true})
	return err
}

// Request says what a step is about to do, and what it already knows about storage.
type Request struct {
	Commits, Deletes bool

	ListedRoots []string       // directories that the step has listed
	Versions    []store.Object // the metadata files in them that the table does not reference
	HintDirs    []string       // the directories in them that have a version hint
}

// Verdict is what Checker.Check has learned about other users of a table's files.
type Verdict struct {
	lineage    *metadataLineage
	Unresolved []*metadatafile.Outline
	Obsolete   []store.Object
	Neighbors  []*Neighbor // the other tables of the catalog; set only before deletes
}

// Check returns ErrSkipped unless this catalog entry alone controls the table's files. Every
// step calls it before it commits or deletes, but only once it has work. The rules are in
// docs/adr/0013-shared-tables-are-detected-before-deleting.md.
func (o *Checker) Check(ctx context.Context, tbl *table.Table, c Request) (Verdict, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return Verdict{}, err
	}

	// Who manages the table does not change between rounds, unlike the newest metadata file.
	checkManager := !o.opts.AllowExternallyManaged && (!o.managerChecked || c.Deletes)
	if checkManager {
		if err := rejectOtherFormats(ctx, tbl, files); err != nil {
			return Verdict{}, err
		}
	}
	if err := rejectCopy(tbl, files, c.Deletes); err != nil {
		return Verdict{}, err
	}

	found := Verdict{}
	if found.lineage, err = o.traceLineage(ctx, tbl, files, c); err != nil {
		return Verdict{}, err
	}
	if c.Deletes {
		if found.Neighbors, err = o.catalogEntries(ctx, tbl, true); err != nil {
			return Verdict{}, err
		}
		if note := uncheckedNote(found.Neighbors); note != "" && !slices.Contains(o.notes, note) {
			o.notes = append(o.notes, note)
		}
		if err := rejectDuplicateRegistration(tbl, found.Neighbors); err != nil {
			return Verdict{}, err
		}
	}
	if err := o.rejectStaleEntry(ctx, found.lineage, c.Commits); err != nil {
		return Verdict{}, err
	}

	if checkManager {
		err = found.lineage.rejectVersionHint(c.Deletes)
		o.managerChecked = err == nil
	}
	found.Unresolved, found.Obsolete = found.lineage.unresolved, found.lineage.obsolete
	return found, err
}

// traceLineage classifies the metadata files that are in storage but not in the table's metadata log.
func (o *Checker) traceLineage(ctx context.Context, tbl *table.Table, files *store.FS, c Request) (*metadataLineage, error) {
	// Each Nessie branch has its own series of metadata files in the same directory.
	if rejectNessie(tbl.Properties()) != nil {
		return newMetadataLineage(tbl, files, nil, nil), nil
	}

	var hints versionHints
	var listed []store.Object
	requests, listCtx := errgroup.WithContext(ctx)
	requests.Go(func() (err error) {
		defer parallel.Recover(&err)
		hints, err = readVersionHints(files, tablepath.DistinctDirs(slices.Concat(tablepath.MetadataDirs(tbl), c.HintDirs)))
		return err
	})
	requests.Go(func() (err error) {
		defer parallel.Recover(&err)
		listed, err = o.listMetadata(listCtx, tbl, files, c)
		return err
	})
	if err := requests.Wait(); err != nil {
		return nil, fmt.Errorf("look for commits to %s that bypassed the catalog: %w", tablename.Of(tbl), err)
	}

	lineage := newMetadataLineage(tbl, files, slices.Concat(c.Versions, listed), hints)
	if c.Commits {
		lineage.unlogged = lineage.unlogged[:min(len(lineage.unlogged), lineageLimit)]
	}
	return lineage, lineage.resolve(ctx, o.reload)
}

// listMetadata lists the metadata files in the directories that the step has not listed. They are
// evidence only, and are never marked as old. Unless the step deletes, only the next versions matter.
//
// A denied listing is not an error, because some catalogs sign requests for objects only.
func (o *Checker) listMetadata(ctx context.Context, tbl *table.Table, files *store.FS, c Request) ([]store.Object, error) {
	namePrefixes, minVersion, deniedLevel := []string{""}, 0, zerolog.WarnLevel
	if !c.Deletes {
		// Names are 00012-UUID.metadata.json or v12.metadata.json. The first prefix covers 100 versions.
		minVersion = metadatafile.Version(tbl.MetadataLocation()) + 1
		namePrefixes, deniedLevel = []string{fmt.Sprintf("%03d", minVersion/100), "v"}, zerolog.DebugLevel
	}

	var found []store.Object
	covered := slices.Clone(c.ListedRoots)
	for _, dir := range tablepath.MetadataDirs(tbl) {
		if tablepath.IsUnderAny(dir, covered) {
			continue
		}
		if c.Deletes {
			covered = append(covered, dir)
		}

		for _, namePrefix := range namePrefixes {
			for object, err := range files.ListNamed(ctx, dir, namePrefix) {
				switch {
				case store.CannotList(err):
					o.opts.Log.WithLevel(deniedLevel).Err(err).Str("table", tablename.Of(tbl)).
						Msg("cannot list metadata files; commits through another catalog will not be detected")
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

// rejectStaleEntry returns ErrSkipped if storage has a commit on top of the table's current version
// that the catalog does not know about. If the step commits, the age of that commit is irrelevant:
// a writer that opens the highest-numbered metadata file would lose it.
func (o *Checker) rejectStaleEntry(ctx context.Context, l *metadataLineage, commits bool) error {
	newer, err := l.findMissedCommit()
	if err != nil || newer == nil {
		return err
	}
	age := time.Since(time.UnixMilli(newer.UpdatedMs))
	if !commits && age >= staleEntryPeriod {
		return nil
	}

	// A commit in flight looks the same until it reaches the catalog, or until its writer gives up.
	wait := o.opts.CommitWait
	deadline := time.Now().Add(min(wait, wait-age))
	for delay := 100 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		if err := backoff.Wait(ctx, delay); err != nil {
			return err
		}
		current, err := o.reload(ctx)
		if err != nil || current.MetadataLocation() != l.tbl.MetadataLocation() {
			return err
		}
		if time.Now().After(deadline) {
			break
		}
	}
	stillStored, err := l.files.Exists(newer.Path)
	if err != nil || !stillStored {
		return err
	}

	return fmt.Errorf("the catalog entry of %s may be stale: it points to %s, but storage has the newer metadata file %s; "+
		"if writers use another name, another catalog or no catalog, maintain the table there or register the newer file; "+
		"if the file is from a failed commit, delete it or wait for the table's next commit: %w",
		tablename.Of(l.tbl), l.tbl.MetadataLocation(), newer.Path, outcome.ErrSkipped)
}

// Log returns the logger of the step.
func (o *Checker) Log() zerolog.Logger { return o.opts.Log }

// Reload loads the table's current version.
func (o *Checker) Reload(ctx context.Context) (*table.Table, error) { return o.reload(ctx) }

// CheckRegistration returns ErrSkipped if the table has a second name in its namespace.
func (o *Checker) CheckRegistration(ctx context.Context, tbl *table.Table) error {
	others, err := o.catalogEntries(ctx, tbl, false)
	if err != nil {
		return err
	}
	return rejectDuplicateRegistration(tbl, others)
}
