package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tableio"
)

// expiredSet holds snapshots that were removed from a table but whose files may still exist.
type expiredSet struct {
	snapshots []table.Snapshot
	stats     []string // statistics files of the snapshots
	resumed   int      // number of snapshots that an earlier run expired
}

func (set expiredSet) empty() bool { return len(set.snapshots) == 0 }

func (set expiredSet) merge(o expiredSet) expiredSet {
	if set.empty() {
		return o
	}
	set.snapshots, set.stats = slices.Concat(set.snapshots, o.snapshots), slices.Concat(set.stats, o.stats)
	set.resumed += o.resumed
	return set
}

// newExpiredSet returns the snapshots and statistics files that plan removes from meta.
func newExpiredSet(meta table.Metadata, plan expirationPlan) expiredSet {
	set := expiredSet{snapshots: plan.snapshots}
	expiring := setOf(plan.ids())
	for s := range meta.Statistics() {
		if expiring[s.SnapshotID] {
			set.stats = append(set.stats, s.StatisticsPath)
		}
	}
	for s := range meta.PartitionStatistics() {
		if expiring[s.SnapshotID] {
			set.stats = append(set.stats, s.StatisticsPath)
		}
	}
	return set
}

func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, item := range list {
		set[item] = true
	}
	return set
}

func withoutSnapshots(list []table.Snapshot, ids []int64) []table.Snapshot {
	excluded := setOf(ids)
	return slices.DeleteFunc(slices.Clone(list), func(s table.Snapshot) bool { return excluded[s.SnapshotID] })
}

// simulateExpiration returns an in-memory copy of tbl with plan applied.
func simulateExpiration(tbl *table.Table, plan expirationPlan) (*table.Table, error) {
	meta, err := manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) error {
		for _, u := range expirationCommit(tbl, plan).Updates {
			if err := u.Apply(b); err != nil {
				return fmt.Errorf("%s: %w", u.Action(), err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("simulate expiration of %s: %w", tableName(tbl), err)
	}
	return table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil), nil
}

// sweep deletes the files that are reachable only from expired snapshots.
//
// A file is deleted if and only if all of the following hold. "The table" is the table as loaded
// after the commit, according to both the catalog's response and the metadata file.
//
//   - An expired snapshot references the file as its manifest list, a manifest, a live manifest
//     entry or a statistics file.
//   - The file is in a directory of the table or a directory given by the operator (tableDirs). A
//     corrupt or malicious table could reference anyone's files elsewhere.
//   - No metadata file that another catalog may use references it (checkOwnership).
//   - It is not in the data or metadata directory of another table (inOtherTable).
//   - The table contains none of the expired snapshots, and no ref was lost (verifyNoLostRefs).
//   - No snapshot of the table references the file, and it is not a current or logged metadata file.
//     Equivalent spellings of a location count as the same file.
//
// Later snapshots inherit from a retained snapshot, so they cannot make such a file reachable again.
//
// Files are deleted in stages: data and delete files, their manifests, statistics files, manifest
// lists, and finally the manifest lists that serve as resume markers. A stage starts only if the
// previous stage is complete, so a later run can still find every remaining file.
type sweep struct {
	*expiration
	expiredSet

	storage    *store.FS
	ownDirs    []objectPath     // directories in which files may be deleted
	current    *table.Table     // loaded after the commit
	retained   []table.Snapshot // snapshots of current
	parents    map[int64]int64  // result of expiredParents
	overBudget bool             // the delete budget ran out
	execute    bool             // if false, files are only counted and listed
	files      *result.FileSweep

	protected      protectedFiles  // referenced by an unresolved version
	otherTableDirs map[string]bool // cache of isOtherTableMetadataDir
}

// errDeletesFailed means that a stage of a sweep was incomplete.
var errDeletesFailed = errors.New("some files could not be deleted")

// sweep deletes the files that the expired snapshots reference and current does not. If execute is
// false, it only reports them.
func (e *expiration) sweep(ctx context.Context, current *table.Table, expired expiredSet, execute bool) error {
	retained, err := e.retainedSnapshots(ctx, current)
	if err != nil {
		return err
	}

	// The table may have been restored since the commit.
	ids := setOf(snapshotIDs(expired.snapshots))
	for _, s := range retained {
		if ids[s.SnapshotID] {
			return fmt.Errorf("expired snapshot %d is in the table again, so nothing was deleted", s.SnapshotID)
		}
	}
	storage, err := tableio.Open(ctx, current)
	if err != nil {
		return err
	}
	files := &e.rep.Expire.Files
	if e.deletesForbidden(storage) {
		files.LeftReason = "the catalog sends s3.delete-enabled=false and does not delete them either; " +
			"to delete them, set storage.override_delete_disabled (--override-delete-disabled true)"
		execute = false
	}

	s := sweep{
		expiration: e, expiredSet: expired, storage: storage, ownDirs: tableDirs(current, e.opts.Locations), current: current, retained: retained,
		parents: expiredParents(current.Metadata()), execute: execute, files: files,
	}
	s.protected, err = filesOfVersions(ctx, storage, e.unresolved, retained)
	if err != nil {
		return err
	}

	err = s.run(ctx)
	if s.overBudget {
		limit, _ := e.opts.Deletes.maxDeletes()
		files.LeftReason = fmt.Sprintf("--max-deletes %d was reached; the next expiration resumes the cleanup", limit)

		// Without a resume marker, findUnfinishedCleanup cannot detect the remaining files.
		if !slices.ContainsFunc(expired.snapshots, s.isResumeMarker) {
			files.LeftReason = fmt.Sprintf("--max-deletes %d was reached; a later expiration cannot find these files, but orphan removal deletes them", limit)
		}
	}
	if !e.opts.DryRun {
		files.Paths = nil
	}
	return err
}

// retainedSnapshots returns the snapshots in the catalog's response and in the metadata file. A
// catalog may omit snapshots from its response, and their files must not look unreachable.
func (e *expiration) retainedSnapshots(ctx context.Context, current *table.Table) ([]table.Snapshot, error) {
	fromCatalog := current.Metadata().Snapshots()
	if e.opts.DryRun {
		return fromCatalog, nil // The simulated version has no metadata file.
	}
	stored, err := readLoggedVersion(ctx, current, current.MetadataLocation())
	if err != nil {
		return nil, err
	}
	return slices.Concat(fromCatalog, withoutSnapshots(stored.tableSnapshots(), snapshotIDs(fromCatalog))), nil
}

// isResumeMarker reports whether findUnfinishedCleanup checks the manifest list of snap.
func (s *sweep) isResumeMarker(snap table.Snapshot) bool {
	_, isParent := s.parents[snap.SnapshotID]
	return isParent && parsePath(snap.ManifestList).isConfinedTo(s.ownDirs)
}

// run finds and deletes the unreachable files. It stops at the first read error, because a partial
// view of the table cannot show that a file is unreachable.
func (s *sweep) run(ctx context.Context) error {
	scan, err := s.readManifestLists(ctx)
	if err != nil {
		return err
	}
	if s.opts.DryRun {
		s.preflightScan = scan
	}
	referenced := scan.referenced

	complete := true
	liveEntries := func(m iceberg.ManifestFile) int64 {
		return int64(max(0, m.AddedDataFiles())) + int64(max(0, m.ExistingDataFiles()))
	}

	// Each pass reads all retained manifests. Only very large expirations need several passes.
	for pass := range batchesBySize(scan.expiredManifests, cmp.Or(s.opts.SweepBatch, defaultSweepBatch), liveEntries) {
		content, err := scan.unreachableContent(ctx, s.storage, pass)
		if err != nil {
			return err
		}

		passComplete := true
		for paths := range content {
			chunkComplete := s.deleteStage(ctx, &s.files.ContentFiles, paths, !s.overBudget)
			passComplete = passComplete && chunkComplete
			if ctx.Err() != nil {
				return fmt.Errorf("delete unreachable files: %w", context.Cause(ctx))
			}
		}
		passComplete = s.deleteStage(ctx, &s.files.Manifests, unreferencedPaths(filePaths(pass), referenced), passComplete)
		complete = complete && passComplete
	}

	// The resume markers are deleted last, so that an interrupted cleanup remains detectable.
	var lists, markers []string
	for _, snap := range s.snapshots {
		if s.isResumeMarker(snap) {
			markers = append(markers, snap.ManifestList)
		} else {
			lists = append(lists, snap.ManifestList)
		}
	}
	complete = s.deleteStage(ctx, &s.files.Statistics, unreferencedPaths(s.stats, referenced), complete)
	complete = s.deleteStage(ctx, &s.files.ManifestLists, unreferencedPaths(lists, referenced), complete)
	complete = s.deleteStage(ctx, &s.files.ManifestLists, unreferencedPaths(markers, referenced), complete)

	// Running out of budget is not a failure.
	stoppedByBudget := s.overBudget && s.files.Failed == 0
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("delete unreachable files: %w", context.Cause(ctx))
	case !complete && !stoppedByBudget:
		return errDeletesFailed
	default:
		return nil
	}
}

// defaultSweepBatch is the number of live entries of expired manifests that are examined per pass.
// It limits a pass to about 100 MiB of memory.
const defaultSweepBatch = 1_000_000

// collectUnseen returns a callback that adds each manifest not yet in seen to both out and seen.
func collectUnseen(out *[]iceberg.ManifestFile, seen map[string]bool) func(iceberg.ManifestFile) {
	return func(m iceberg.ManifestFile) {
		if seen[m.FilePath()] {
			return // Most manifests are in many lists, and most paths equal their key.
		}
		if key := objectKey(m.FilePath()); !seen[key] {
			seen[key] = true
			*out = append(*out, m)
		}
	}
}

// referencedMetadata returns the object keys of the table's metadata files, manifest lists and
// statistics files.
func (s *sweep) referencedMetadata() map[string]bool {
	meta := s.current.Metadata()
	referenced := map[string]bool{objectKey(s.current.MetadataLocation()): true}
	for _, k := range s.retained {
		referenced[objectKey(k.ManifestList)] = true
	}
	for st := range meta.Statistics() {
		referenced[objectKey(st.StatisticsPath)] = true
	}
	for st := range meta.PartitionStatistics() {
		referenced[objectKey(st.StatisticsPath)] = true
	}
	for _, location := range previousMetadataFiles(meta) {
		referenced[objectKey(location)] = true
	}
	return referenced
}

// unreferencedPaths returns the paths that are not in referenced, sorted and without duplicates.
func unreferencedPaths(paths []string, referenced map[string]bool) []string {
	var out []string
	seen := map[string]bool{}
	for _, p := range paths {
		if key := objectKey(p); p != "" && !referenced[key] && !seen[key] {
			seen[key] = true
			out = append(out, p)
		}
	}
	slices.Sort(out)
	return out
}
