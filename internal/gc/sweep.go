package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/trash"
)

// maxFailuresShown is the maximum number of failed deletes that an expiration report lists.
const maxFailuresShown = 20

// maxLookups is the most files whose size and existence an expiration looks up only to make its report exact. The limit
// does not apply while files are moved to the trash.
const maxLookups = 10_000

// defaultSweepBatch is the default of CleanupOptions.Batch: how many live entries of expired manifests an expiration
// holds in memory at a time. One million entries take about 100 MiB.
const defaultSweepBatch = 1_000_000

// sweep is the plan to delete the files that are reachable only from expired snapshots.
//
// A file is deleted only if all of the following hold. "The table" is the table as loaded after the commit, according
// to both the catalog's response and the metadata file.
//
//   - An expired snapshot references the file as its manifest list, a manifest, a live manifest
//     entry or a statistics file, or an earlier sweep has found that (pendingDelete.Outside).
//   - No snapshot in pendingDelete.Boundary references it. The expiration retained those snapshots, but someone else
//     may have expired them since.
//   - The file is where compactor may delete (store.FS.WithScope), and not in the _compactor directory.
//   - Nobody else needs it (otherUsers).
//   - The table contains none of the expired snapshots, and their commit has lost no ref (Cleanup.CheckLostRefs).
//   - No snapshot of the table references the file, and it is not a current or logged metadata file.
//     Equivalent spellings of a location count as the same file.
//
// Later snapshots inherit from a retained snapshot, so they cannot make such a file reachable again.
//
// Files are deleted in stages: data and delete files, their manifests, statistics files, and manifest lists. A manifest
// or manifest list is deleted only after the deletes of the files that it leads to have succeeded, so a later run can
// still find every remaining file.
type sweep struct {
	opts    CleanupOptions
	log     zerolog.Logger
	note    func(string) // adds a message to Cleanup.Notes
	storage *store.FS
	trash   *trash.Trash

	// gracePeriod is how long the files stay in the trash. Zero deletes them at once.
	gracePeriod time.Duration
	expired     []table.Snapshot // the snapshots whose files are to be deleted
	statistics  []string         // statistics files of the expired snapshots
	// recorded has the paths of expired files that earlier runs had to keep, because they were outside the directories
	// in which compactor may delete (pendingDelete.Outside).
	recorded []string
	current  *table.Table     // the table as loaded after the commit
	retained []table.Snapshot // snapshots of current
	scan     *reachability    // the manifests of the expired and the retained snapshots

	// atBoundary has the files of snapshots that the expiration retained, but that another expiration has removed
	// since. They are kept, because that expiration may have meant to keep them.
	atBoundary protectedFiles
	others     *otherUsers

	isResumed bool // an earlier run may have deleted some of the files
	// lookups is how many more files may be looked up in storage to learn their size and whether they still exist.
	lookups int
	// hasKeptUnresolved is true once a file was kept because a metadata file that another catalog may use references
	// it.
	hasKeptUnresolved bool
	// outside has the paths of expired files that were kept because they are outside the directories in which compactor
	// may delete. It stops growing once it exceeds maxOutsideFiles.
	outside []string
}

// stage is a kind of file that is deleted after an expiration. The constants are in the order of deletion: a file is
// deleted before the file that references it, so that the next run can still find it after an interruption.
type stage int

const (
	stageContent   stage = iota // the data and delete files of one group of expired manifests
	stageManifests              // the manifests of that group
	stageStatistics
	stageManifestLists
)

// batch holds files of one kind, such as manifests, that only expired snapshots reference and that are deleted
// together. An expiration deletes in batches because the list of all its files may not fit in memory.
type batch struct {
	stage stage
	paths []string
	sizes fileSizes // by path; some sizes may be unknown
}

// newSweep plans the deletion of the files of the snapshots that pending lists. current is the table without those
// snapshots, and retained are all snapshots that it still has. newSweep reads the manifest lists and finds the files
// that must be kept, but deletes nothing. It fails if an expired snapshot is among retained.
func (c *Cleanup) newSweep(ctx context.Context, current *table.Table, retained []table.Snapshot, pending []*pendingDelete) (*sweep, error) {
	storage, err := tableio.Open(ctx, current)
	if err != nil {
		return nil, err
	}
	if c.others == nil {
		if err := c.CheckOwnership(ctx, current, false); err != nil {
			return nil, err
		}
	}
	c.trash = cmp.Or(c.trash, trash.New(storage, current))
	s := &sweep{
		opts: c.opts, log: c.log, storage: storage, current: current, retained: retained, others: c.others,
		note: c.note, trash: c.trash, gracePeriod: c.gracePeriod(),
	}
	c.others.retain(retained, c.lostRefs())

	// Merge the pending deletes, so that the retained snapshots are read only once for all of them.
	var boundary []table.Snapshot
	for _, r := range pending {
		if r.hasAny(history.IDs(retained)) { // The table may have been restored since the commit.
			return nil, errors.New("an expired snapshot is in the table again, so nothing was deleted")
		}
		s.expired = append(s.expired, tableSnapshots(r.Snapshots)...)
		s.isResumed = s.isResumed || r.isResumed
		s.statistics = append(s.statistics, r.Statistics...)
		s.recorded = append(s.recorded, r.Outside...)
		boundary = append(boundary, tableSnapshots(r.Boundary)...)
	}

	// The cleanup record is untrusted, so check the files that it names against the table.
	if s.recorded, err = confirmDead(ctx, current, s.recorded); err != nil {
		return nil, err
	}

	// Collect the files of the snapshots that our commit retained, and that someone else has expired since. Those files
	// are not ours to delete. Wrong counts are tolerated, because they may be why a repair expired the snapshot.
	reader := manifest.Reader{Storage: storage, IgnoreMissing: true, IgnoreCounts: true}
	s.atBoundary = protectedFiles{}
	if err := s.atBoundary.addSnapshots(ctx, reader, boundary, slices.Concat(retained, s.expired)); err != nil {
		return nil, err
	}

	// Read the manifest lists, except those that Predict has already read.
	earlier := c.predicted
	c.predicted = nil
	s.scan, err = s.readManifestLists(ctx, earlier)
	return s, err
}

// list reports what the sweep would delete, without deleting anything. It adds the counts and the first result.MaxPaths
// paths to files, and writes the other paths to the debug log.
func (s *sweep) list(ctx context.Context, files *result.FileSweep) error {
	if s.opts.isForbidden(s.storage) {
		files.LeftCode = result.LeftDeletesDisabled
	}
	if s.opts.DryRun {
		s.lookups = maxLookups
	}

	// The files of an earlier expiration look like orphans. Collect them, so that a dry run of orphan removal does not
	// report them a second time.
	if s.opts.DryRun && s.isResumed {
		files.Unreferenced = result.PathHashes{}
	}

	return s.forEachBatch(ctx, files, result.MaxPaths, func(b batch) {
		if files.Unreferenced != nil {
			for _, p := range b.paths {
				files.Unreferenced[candidateKey(p)] = true
			}
		}
		shown := min(len(b.paths), result.MaxPaths-len(files.Paths))
		files.Paths = append(files.Paths, b.paths[:shown]...)
		for _, p := range b.paths[shown:] {
			logPlannedDelete(s.log, p)
		}
	})
}

// forEachBatch calls visit with each batch of the files that only the expired snapshots reference, in the order of
// deletion. The batches omit the files that must be kept. files is the report: before each call, the batch is counted
// there as planned and not yet deleted. The report also gets up to maxOutside paths that are kept because they are
// outside the table's directories.
func (s *sweep) forEachBatch(ctx context.Context, files *result.FileSweep, maxOutside int, visit func(batch)) error {
	if s.gracePeriod > 0 && !files.Trash.IsUsed {
		// An earlier sweep of this step may have deleted its files at once, which has made room for the trash.
		files.Trash = result.Trash{IsUsed: true, Bypassed: files.Deleted, BypassedBytes: files.DeletedBytes}
	}
	counters := map[stage]*int{
		stageContent: &files.ContentFiles, stageManifests: &files.Manifests, stageStatistics: &files.Statistics, stageManifestLists: &files.ManifestLists,
	}
	for b, err := range s.batches(ctx) {
		if err != nil {
			return err
		}
		b.paths = s.filterOwned(b.paths, files, maxOutside)
		if b.paths, err = s.filterUnused(ctx, b.paths, files); err != nil {
			return err
		}
		s.measure(ctx, &b)
		*counters[b.stage] += len(b.paths)
		files.Planned += len(b.paths)
		files.PlannedBytes += b.sizes.sum(b.paths)
		files.Left += len(b.paths)

		visit(b)
		if ctx.Err() != nil {
			return fmt.Errorf("delete unreachable files: %w", context.Cause(ctx))
		}
	}
	return nil
}

// measure looks up the files of b in the store, to make the report more exact. It records their sizes in b, and drops
// the paths of files that no longer exist. It looks up at most s.lookups files, and deducts them from that number.
//
// It sends requests only if b has no sizes, as for statistics files, or if an earlier run may have deleted some of the
// files. It leaves the second case to limitToBudget if a real run has a delete budget.
func (s *sweep) measure(ctx context.Context, b *batch) {
	isCheckedLater := s.opts.Budget != nil && !s.opts.DryRun // by limitToBudget
	mayBeGone := s.isResumed && !isCheckedLater
	needsLookup := mayBeGone || len(b.sizes) == 0
	if !needsLookup {
		return
	}

	n := min(len(b.paths), s.lookups)
	s.lookups -= n
	sizes, missing, _ := statFiles(ctx, s.storage, b.paths[:n]) // A failure only makes the counts inexact.
	maps.Copy(b.sizes, sizes)
	b.paths = slices.DeleteFunc(b.paths, func(path string) bool { return missing[path] })
}

// batches yields the files that only the expired snapshots reference, in the order of their deletion. It ends with the
// first read error, because a partly read table cannot show that a file is unreachable.
//
// For example, snapshot S1 has the manifest M1 with the live files a and b. S2 replaces a with c, and has the manifest
// M2 with b and c. Once S1 has expired, batches yields a, then M1, and then the manifest list of S1. The file b stays,
// because M2 references it.
//
// To limit memory, the expired manifests are examined in passes of one million live entries by default. Five manifests
// of 400,000 entries each take three passes, of two, two and one manifests. Each pass yields its data and delete files,
// and then its manifests. Statistics files and manifest lists follow the last pass. The files that earlier runs had to
// keep (s.recorded) precede the first pass.
func (s *sweep) batches(ctx context.Context) iter.Seq2[batch, error] {
	liveEntries := func(m iceberg.ManifestFile) int64 {
		return int64(max(0, m.AddedDataFiles())) + int64(max(0, m.ExistingDataFiles()))
	}
	return func(yield func(batch, error) bool) {
		yieldUnreferenced := func(stage stage, paths []string, sizes fileSizes) bool {
			return yield(batch{stage, unreferencedPaths(paths, s.scan.referenced), sizes}, nil)
		}

		// The files that the cleanup record lists by name depend on no manifest.
		if !yieldUnreferenced(stageContent, s.recorded, fileSizes{}) {
			return
		}

		// Each pass reads all retained manifests. Only very large expirations need several passes.
		for pass := range manifest.BatchesBySize(s.scan.expiredManifests, cmp.Or(s.opts.Batch, defaultSweepBatch), liveEntries) {
			content, err := s.scan.unreachableContent(ctx, s.storage, pass)
			if err != nil {
				yield(batch{}, err)
				return
			}
			for files := range content {
				if !yield(batch{stageContent, files.paths(), files}, nil) {
					return
				}
			}

			manifests := fileSizes{}
			for _, m := range pass {
				manifests[m.FilePath()] = m.Length()
			}
			if !yieldUnreferenced(stageManifests, manifests.paths(), manifests) {
				return
			}
		}

		// The manifest lists come last, because a later run starts from them to find everything else.
		var lists []string
		for _, snap := range s.expired {
			lists = append(lists, snap.ManifestList)
		}
		if yieldUnreferenced(stageStatistics, s.statistics, fileSizes{}) {
			yieldUnreferenced(stageManifestLists, lists, s.scan.listSizes)
		}
	}
}

// filterOwned returns those of paths that may be deleted, given that the table no longer references them. It drops a
// file that is outside the directories in which compactor may delete, or in the _compactor directory. It also drops a
// file that belongs to a snapshot that someone else has expired.
//
// The parameter files is the report. It gets the number of files outside the permitted directories, and up to
// maxOutside of their paths.
func (s *sweep) filterOwned(paths []string, files *result.FileSweep, maxOutside int) (own []string) {
	for _, p := range paths {
		switch {
		case s.storage.CheckScope(p) != nil:
			if len(s.outside) <= maxOutsideFiles && !s.atBoundary.contains(p) {
				s.outside = append(s.outside, p)
			}
			files.Outside++
			if len(files.OutsidePaths) < maxOutside {
				files.OutsidePaths = append(files.OutsidePaths, p)
			}
		case s.atBoundary.contains(p):
			// The file stays, because another expiration may have meant to keep it.
		case tablepath.IsUnderAny(p, []string{records.Dir(s.current.Location())}):
			// The file stays, because it is in compactor's own directory.
		default:
			own = append(own, p)
		}
	}
	return own
}

// filterUnused returns those of paths that nobody else needs. The other files become orphans of this table, unless an
// unresolved version keeps them. files is the report.
func (s *sweep) filterUnused(ctx context.Context, paths []string, files *result.FileSweep) (unused []string, _ error) {
	if s.opts.isForbidden(s.storage) { // The files are only counted.
		return paths, nil
	}

	for _, p := range paths {
		who, err := s.others.of(ctx, p)
		switch {
		case who == guestTable && err != nil: // Only the files in the directory of that table are in doubt.
			s.note("kept expired files for orphan removal: " + err.Error())
		case err != nil:
			return nil, err
		case who == guestTable:
			s.note("kept expired files that another table in the same location references")
		case who == otherCatalog:
			s.hasKeptUnresolved = true
			unresolved := s.others.verdict.UnresolvedFiles()
			files.Protected = &planner.Skip{Subject: unresolved[0], Reason: ownership.UnresolvedReason(ctx, s.current, unresolved)}
		case who == nobody:
			unused = append(unused, p)
		default: // A lost ref or an importer keeps the file.
		}
	}
	return unused, nil
}

// referencedMetadata returns the canonical paths of the metadata files, manifest lists and statistics files that the
// table still references after the expiration, and that must therefore be kept.
func (s *sweep) referencedMetadata() map[string]bool {
	meta := s.current.Metadata()
	referenced := map[string]bool{tablepath.Canonical(s.current.MetadataLocation()): true}
	for _, k := range s.retained {
		referenced[tablepath.Canonical(k.ManifestList)] = true
	}
	for _, f := range history.StatisticsFiles(meta) {
		referenced[tablepath.Canonical(f.Path)] = true
	}
	for _, location := range history.MetadataLog(meta) {
		referenced[tablepath.Canonical(location)] = true
	}
	return referenced
}

// unreferencedPaths returns the nonempty paths that are not in referenced, sorted and without duplicates. The keys of
// referenced are canonical paths, so equivalent spellings of a location match.
func unreferencedPaths(paths []string, referenced map[string]bool) []string {
	var out []string
	seen := map[string]bool{}
	for _, p := range paths {
		if key := tablepath.Canonical(p); p != "" && !referenced[key] && !seen[key] {
			seen[key] = true
			out = append(out, p)
		}
	}
	slices.Sort(out)
	return out
}
