package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tableio"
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

	unresolvedReason = "this metadata file is either a failed commit or in use by another catalog; " +
		"its files are kept until a writer commits to this table or the metadata file is removed"
)

// rejectNessie returns ErrSkipped for a Nessie table. Each Nessie branch and tag has its own table
// metadata, so one table's metadata never shows that a file is unused.
func rejectNessie(props iceberg.Properties) error {
	if _, managed := props[nessieCommitKey]; !managed {
		return nil
	}
	return outcome.WithLimitation(outcome.LimitationNessie, fmt.Errorf("the table is managed by Nessie (table property %s), where other branches and tags may use its files; "+
		"use Nessie GC (nessie-gc) to delete files, regardless of %s: %w", nessieCommitKey, table.GCEnabledKey, outcome.ErrSkipped))
}

// metadataDirectories returns the directories in which a table's writers store metadata files.
func metadataDirectories(tbl *table.Table) []string {
	dirs := []string{
		strings.TrimRight(tbl.Location(), "/") + "/metadata",
		strings.TrimRight(tbl.Properties()[table.WriteMetadataPathKey], "/"),
		parentDir(tbl.MetadataLocation()),
	}
	return distinctDirs(dirs)
}

// distinctDirs returns dirs without empty strings and equivalent spellings.
func distinctDirs(dirs []string) (out []string) {
	for _, dir := range dirs {
		if dir != "" && !slices.ContainsFunc(out, func(o string) bool { return parseDir(o) == parseDir(dir) }) {
			out = append(out, dir)
		}
	}
	return out
}

func inMetadataDirectory(tbl *table.Table, location string) bool {
	return slices.ContainsFunc(metadataDirectories(tbl), func(dir string) bool { return parseDir(dir) == parseDir(parentDir(location)) })
}

// isAccessDenied reports whether the store denied a request or the catalog declined to sign it.
func isAccessDenied(err error) bool { return errors.Is(err, fs.ErrPermission) || store.IsUnsigned(err) }

// isAbsentOrDenied reports whether a probe for another system's file found nothing.
func isAbsentOrDenied(err error) bool { return store.MayBeAbsent(err) || store.IsUnsigned(err) }

// ownershipCheck says what a step is about to do, and what it already knows about storage.
type ownershipCheck struct {
	commits, deletes bool

	listedRoots []string    // directories that the step has listed
	versions    []candidate // the metadata files in them that the table does not reference
	hintDirs    []string    // the directories in them that have a version hint
}

// owners is what checkOwnership has learned about other users of a table's files.
type owners struct {
	lineage *metadataLineage
	others  []*catalogEntry // the other tables of the catalog; set only before deletes
}

// checkOwnership returns ErrSkipped unless this catalog entry alone controls the table's files. Every
// step calls it before it commits or deletes, but only once it has work. The rules are in
// docs/adr/0013-shared-tables-are-detected-before-deleting.md.
//
// Before a commit alone, it costs a few requests regardless of the size of the table and the catalog.
func (s *step) checkOwnership(ctx context.Context, tbl *table.Table, c ownershipCheck) (owners, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return owners{}, err
	}

	// Who manages the table does not change between rounds, unlike the newest metadata file.
	checkManager := !s.AllowExternallyManaged && (!s.managerChecked || c.deletes)
	if checkManager {
		if err := rejectOtherFormats(ctx, tbl, files); err != nil {
			return owners{}, err
		}
	}
	if err := rejectCopy(tbl, files, c.deletes); err != nil {
		return owners{}, err
	}

	found := owners{}
	if found.lineage, err = s.traceLineage(ctx, tbl, files, c); err != nil {
		return owners{}, err
	}
	if c.deletes {
		if found.others, err = s.catalogEntries(ctx, tbl, true); err != nil {
			return owners{}, err
		}
		if note := uncheckedNote(found.others); note != "" && !slices.Contains(s.rep.Notes, note) {
			s.rep.Notes = append(s.rep.Notes, note)
		}
		if err := rejectDuplicateRegistration(tbl, found.others); err != nil {
			return owners{}, err
		}
	}
	if err := s.rejectStaleEntry(ctx, found.lineage, c.commits); err != nil {
		return owners{}, err
	}

	if checkManager {
		err = found.lineage.rejectVersionHint(c.deletes)
		s.managerChecked = err == nil
	}
	return found, err
}

// checkCommitOwnership is checkOwnership for a step that deletes none of the table's files.
func (s *step) checkCommitOwnership(ctx context.Context, tbl *table.Table) error {
	_, err := s.checkOwnership(ctx, tbl, ownershipCheck{commits: true})
	return err
}

// rejectCopy returns ErrSkipped for what seems to be a copy of a table's directory. The paths in a
// copy still name the original, so every step would write to and delete from the original.
//
// Another engine's first commit to the copy puts the next metadata file in the original's location.
// Before deletes, the log is therefore examined too. Unlike the old versions of a table that has moved,
// a copied version is outside the location that it specifies.
func rejectCopy(tbl *table.Table, files *store.FS, deletes bool) error {
	isOutside := func(file string) bool { return check.MetadataIsOutsideLocation(file, tbl.Location(), tbl.Properties()) }
	copyError := func(file string) error {
		return fmt.Errorf("the metadata file %s is outside the location of %s, %s, so the table seems to be a copy that still uses the files of the original; %s: %w",
			file, tableName(tbl), tbl.Location(), check.CopyFix, outcome.ErrSkipped)
	}
	if isOutside(tbl.MetadataLocation()) {
		return copyError(tbl.MetadataLocation())
	}
	if !deletes {
		return nil
	}

	examined := map[string]bool{}
	for _, file := range slices.Backward(previousMetadataFiles(tbl.Metadata())) {
		if examined[parentDir(file)] || !isOutside(file) {
			continue
		}
		examined[parentDir(file)] = true

		// The log of a table that has moved may name a location that the job can no longer read.
		v, err := readTableIdentity(files, file)
		if err != nil && !catalog.IsLastingError(err) && !isOnOtherService(err, tbl) {
			return err
		}
		if v != nil && v.belongsTo(tbl) && check.MetadataIsOutsideLocation(file, v.Location, v.Properties) {
			return copyError(file)
		}
	}
	return nil
}

// traceLineage classifies the metadata files that are in storage but not in the table's metadata log.
func (s *step) traceLineage(ctx context.Context, tbl *table.Table, files *store.FS, c ownershipCheck) (*metadataLineage, error) {
	// Each Nessie branch has its own series of metadata files in the same directory.
	if rejectNessie(tbl.Properties()) != nil {
		return newMetadataLineage(tbl, files, nil, nil), nil
	}

	var hints versionHints
	var listed []candidate
	requests, listCtx := errgroup.WithContext(ctx)
	requests.Go(func() (err error) {
		hints, err = readVersionHints(files, distinctDirs(slices.Concat(metadataDirectories(tbl), c.hintDirs)))
		return err
	})
	requests.Go(func() (err error) {
		listed, err = s.listMetadata(listCtx, tbl, files, c)
		return err
	})
	if err := requests.Wait(); err != nil {
		return nil, fmt.Errorf("look for commits to %s that bypassed the catalog: %w", tableName(tbl), err)
	}

	lineage := newMetadataLineage(tbl, files, slices.Concat(c.versions, listed), hints)
	if c.commits {
		lineage.unlogged = lineage.unlogged[:min(len(lineage.unlogged), lineageLimit)]
	}
	return lineage, lineage.resolve(ctx, s.reload)
}

// listMetadata lists the metadata files in the directories that the step has not listed. They are
// evidence only, and are never marked as old. Unless the step deletes, only the next versions matter.
//
// A denied listing is not an error, because some catalogs sign requests for objects only.
func (s *step) listMetadata(ctx context.Context, tbl *table.Table, files *store.FS, c ownershipCheck) ([]candidate, error) {
	namePrefixes, minVersion, deniedLevel := []string{""}, 0, zerolog.WarnLevel
	if !c.deletes {
		// Names are 00012-UUID.metadata.json or v12.metadata.json. The first prefix covers 100 versions.
		minVersion = metadatafile.Version(tbl.MetadataLocation()) + 1
		namePrefixes, deniedLevel = []string{fmt.Sprintf("%03d", minVersion/100), "v"}, zerolog.DebugLevel
	}

	var found []candidate
	covered := slices.Clone(c.listedRoots)
	for _, dir := range metadataDirectories(tbl) {
		if isUnderAny(dir, covered) {
			continue
		}
		if c.deletes {
			covered = append(covered, dir)
		}

		for _, namePrefix := range namePrefixes {
			for o, err := range files.ListNamed(ctx, dir, namePrefix) {
				switch {
				case isAccessDenied(err):
					s.Log.WithLevel(deniedLevel).Err(err).Str("table", tableName(tbl)).
						Msg("cannot list metadata files; commits through another catalog will not be detected")
				case err != nil:
					return nil, err
				case metadatafile.IsName(o.Path) && metadatafile.Version(o.Path) >= minVersion:
					found = append(found, candidate{OrphanFile: result.OrphanFile{Path: o.Path, Modified: o.ModTime}})
				}
			}
		}
	}
	return found, nil
}

// rejectStaleEntry returns ErrSkipped if storage has a commit on top of the table's current version
// that the catalog does not know about. If the step commits, the age of that commit is irrelevant:
// a writer that opens the highest-numbered metadata file would lose it.
func (s *step) rejectStaleEntry(ctx context.Context, l *metadataLineage, commits bool) error {
	newer, err := l.findMissedCommit()
	if err != nil || newer == nil {
		return err
	}
	age := time.Since(time.UnixMilli(newer.UpdatedMs))
	if !commits && age >= staleEntryPeriod {
		return nil
	}

	// A commit in flight looks the same until it reaches the catalog, or until its writer gives up.
	wait := cmp.Or(s.commitWait, inFlightCommitWait)
	deadline := time.Now().Add(min(wait, wait-age))
	for delay := minResolveBackoff; ; delay = min(2*delay, time.Second) {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(delay):
		}

		current, err := s.reload(ctx)
		if err != nil || current.MetadataLocation() != l.tbl.MetadataLocation() {
			return err
		}
		if time.Now().After(deadline) {
			break
		}
	}
	stillStored, err := exists(l.files, newer.path)
	if err != nil || !stillStored {
		return err
	}

	return fmt.Errorf("the catalog entry of %s may be stale: it points to %s, but storage has the newer metadata file %s; "+
		"if writers use another name, another catalog or no catalog, maintain the table there or register the newer file; "+
		"if the file is from a failed commit, delete it or wait for the table's next commit: %w",
		tableName(l.tbl), l.tbl.MetadataLocation(), newer.path, outcome.ErrSkipped)
}

// confirmOwnership checks ownership before an expiration, and records the versions whose files the
// cleanup must keep.
func (e *expiration) confirmOwnership(ctx context.Context, tbl *table.Table) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	found, err := e.checkOwnership(ctx, tbl, ownershipCheck{commits: true, deletes: !e.opts.KeepFiles && !e.deletesForbidden(files)})
	if err == nil {
		e.unresolved = found.lineage.unresolved
	}
	return err
}

// confirmOwnership checks ownership before orphan removal, and completes the plan. otherTrees are the
// listed directories that belong to other tables.
func (s *orphanSweep) confirmOwnership(ctx context.Context, tbl *table.Table, files *store.FS, l *listing, otherTrees []string) error {
	var versions []candidate
	for dir, inDir := range l.metadata {
		if !isUnderAny(dir, otherTrees) {
			versions = append(versions, inDir...)
		}
	}
	hasOldMetadata := slices.ContainsFunc(versions, func(c candidate) bool { return c.oldEnough })
	if s.orphans.count == 0 && !hasOldMetadata {
		return nil
	}

	found, err := s.checkOwnership(ctx, tbl, ownershipCheck{deletes: true, listedRoots: l.roots, versions: versions, hintDirs: l.hintDirs})
	if err != nil {
		return err
	}
	if err := rejectSharedDirectory(s.orphans, l.roots, found.others); err != nil {
		return err
	}

	// Old versions stay while a version is unresolved: the next run needs them to classify it.
	if len(found.lineage.unresolved) > 0 {
		return s.keepUnresolved(ctx, tbl, files, found.lineage.unresolved)
	}
	for _, c := range found.lineage.obsolete {
		if c.oldEnough && inMetadataDirectory(tbl, c.Path) && !l.isHidden(path.Base(c.Path)) {
			s.orphans.add(c.OrphanFile)
			s.rep.Orphans.Kept.Metadata--
		}
	}
	return nil
}

// keepUnresolved removes the files of the given versions from the plan and reports why.
func (s *orphanSweep) keepUnresolved(ctx context.Context, tbl *table.Table, files *store.FS, versions []*metadataVersion) error {
	protected, err := filesOfVersions(ctx, files, versions, tbl.Metadata().Snapshots())
	if err != nil {
		return err
	}

	rep := s.rep.Orphans
	rep.Kept.OtherTables += s.orphans.removeFunc(func(f result.OrphanFile) bool { return protected.contains(f.Path) })
	for _, v := range versions {
		rep.Skipped = append(rep.Skipped, planner.Skip{Subject: v.path, Reason: unresolvedReason})
	}
	return nil
}

// withoutProtected returns the paths that no unresolved version references, and reports the others.
func (s *sweep) withoutProtected(locations []string) []string {
	if len(s.protected) == 0 {
		return locations
	}

	deletable := slices.DeleteFunc(slices.Clone(locations), s.protected.contains)
	if len(deletable) < len(locations) {
		s.protectedNote = "; skipped the files of " + s.unresolved[0].path + ": " + unresolvedReason
	}
	return deletable
}

// protectedFiles is a set of files that matches every spelling of their locations.
type protectedFiles map[uint64]struct{}

func (p protectedFiles) contains(location string) bool {
	_, found := lookupLoose(map[uint64]struct{}(p), parsePath(location))
	return found
}

// filesOfVersions returns the files that the versions reference. It skips the retained snapshots,
// whose files the caller keeps anyway, and tolerates manifests that were already deleted.
func filesOfVersions(ctx context.Context, files *store.FS, versions []*metadataVersion, retained []table.Snapshot) (protectedFiles, error) {
	var mu sync.Mutex
	protected := protectedFiles{}
	protect := func(location string) {
		mu.Lock()
		defer mu.Unlock()
		protected[looseHash(parsePath(location).key)] = struct{}{}
	}

	seen := map[string]bool{}
	for _, s := range retained {
		seen[objectKey(s.ManifestList)] = true
	}

	reader := manifest.Reader{Storage: files, IgnoreMissing: true}
	for _, v := range versions {
		for _, s := range slices.Concat(v.Statistics, v.PartitionStatistics) {
			protect(s.Path)
		}

		var snapshots []table.Snapshot
		for _, s := range v.Snapshots {
			if key := objectKey(s.ManifestList); s.ManifestList == "" || !seen[key] {
				seen[key] = true
				protect(s.ManifestList)
				snapshots = append(snapshots, table.Snapshot{SnapshotID: s.ID, ManifestList: s.ManifestList, ManifestLocations: s.Manifests})
			}
		}

		var manifests []iceberg.ManifestFile
		err := reader.Lists(ctx, snapshots, collectUnseen(&manifests, seen))
		if err == nil {
			err = reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) { protect(e.DataFile().FilePath()) })
		}
		if err != nil {
			return nil, fmt.Errorf("collect the files of %s, which another catalog may use (remove it if none does): %w", v.path, err)
		}
		for _, m := range manifests {
			protect(m.FilePath())
		}
	}
	return protected, nil
}
