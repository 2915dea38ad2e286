package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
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

// statChunkSize is how many files an expiration with a delete budget checks for existence at a time, so that it spends
// no budget on files that are already gone. It stops checking once it has found more files than the budget allows.
const statChunkSize = 512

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
//   - No metadata file that another catalog may use references it (Cleanup.CheckOwnership).
//   - No table of the catalog references it that writes to the same location, has the file in its own directory, or has
//     imported the file.
//   - The table contains none of the expired snapshots, and their commit has lost no ref (Cleanup.CheckLostRefs).
//   - No ref that another commit has lost references it (pendingDelete.LostRef).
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
	// since. They are kept, because that expiration may have meant to keep them. It also has the files of lost refs.
	atBoundary protectedFiles
	unresolved []string       // metadata files that another catalog may use
	protected  protectedFiles // files that one of the unresolved metadata files references
	guests     *guestFiles    // files of other tables that write to the table's location
	importers  *importers     // the tables that may have imported files; nil if nothing is deleted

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
	c.trash = cmp.Or(c.trash, trash.New(storage, current))
	s := &sweep{
		opts: c.opts, log: c.log, storage: storage, current: current, retained: retained, unresolved: c.verdict.UnresolvedFiles(),
		guests: guestFilesOf(c.neighbors, current, []string{current.Location()}), importers: c.importers,
		note: c.note, trash: c.trash, gracePeriod: c.gracePeriod(),
	}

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

	// The cleanup record is untrusted, so check the files that it names against the table. Then collect the files that
	// another catalog entry may still need.
	if s.recorded, err = confirmDead(ctx, current, s.recorded); err != nil {
		return nil, err
	}
	if s.protected, err = filesOfVersions(ctx, storage, c.verdict.Unresolved, retained); err != nil {
		return nil, err
	}

	// Collect the files of the snapshots that our commit retained, and that someone else has expired since. Those files
	// are not ours to delete. Wrong counts are tolerated, because they may be why a repair expired the snapshot.
	reader := manifest.Reader{Storage: storage, IgnoreMissing: true, IgnoreCounts: true}
	s.atBoundary = protectedFiles{}
	if err := s.atBoundary.addSnapshots(ctx, reader, boundary, slices.Concat(retained, s.expired)); err != nil {
		return nil, err
	}
	if err := s.atBoundary.addSnapshots(ctx, reader, c.lostSnapshots(), retained); err != nil {
		return nil, err
	}

	// Read the manifest lists, except those that Predict has already read.
	earlier := c.predicted
	c.predicted = nil
	s.scan, err = s.readManifestLists(ctx, earlier)
	return s, err
}

// confirmTrash tests whether the trash can be used, before the sweep moves files to it. If it cannot, the sweep falls
// back to deleting files at once. If the operator has required the trash, confirmTrash returns ErrSkipped instead.
func (s *sweep) confirmTrash(ctx context.Context) error {
	if s.gracePeriod == 0 || s.opts.isForbidden(s.storage) {
		return nil
	}
	err := s.trash.Probe(ctx, s.opts.DryRun)
	if !errors.Is(err, trash.ErrUnavailable) {
		return err
	}
	if s.opts.requiresTrash() {
		return trashRequiredError(err)
	}
	s.giveUpTrash(err)
	return nil
}

// giveUpTrash makes the rest of the sweep delete files at once, because space must be freed even without a trash. cause
// says why the trash cannot be used, and appears in a note for the operator.
func (s *sweep) giveUpTrash(cause error) {
	// Unlike the other causes, a full store is new to the operator, so even a quiet run says so.
	if store.IsFull(cause) && s.gracePeriod > 0 {
		s.log.Error().Msg("the object store is full; deleting expired files without the trash")
	}
	s.gracePeriod = 0
	s.note("expired files are deleted at once, which cannot be undone, because " + outcome.OneLine(cause))
}

// execute deletes the files that only the expired snapshots reference, or moves them to the trash if there is a grace
// period. It adds the counts to files. isComplete is false if a failure, the delete budget or the deadline has left
// files for a later run. If the catalog forbids deletes, execute only counts the files.
func (s *sweep) execute(ctx context.Context, files *result.FileSweep) (isComplete bool, _ error) {
	if s.opts.isForbidden(s.storage) {
		err := s.list(ctx, files)
		files.Paths = nil
		return err == nil, err
	}
	if err := s.confirmTrash(ctx); err != nil {
		return false, err
	}

	// With the trash, a resumed sweep looks up every file, and drops those that an earlier run has moved. Otherwise
	// they would fill the first chunks, and a run with a deadline might never reach the other files.
	s.lookups = maxLookups
	if s.gracePeriod > 0 {
		s.lookups = math.MaxInt
	}

	// A manifest is the only way to find its files again, so it stays until all of them are gone. The same holds for a
	// manifest list. A pass covers one group of expired manifests, and a failure in one pass does not stop the next.
	d := &deletion{sweep: s, files: files}
	complete, passComplete := true, true
	err := s.forEachBatch(ctx, files, maxFailuresShown, func(b batch) {
		switch b.stage {
		case stageContent:
			deleted := d.limit == 0 && d.delete(ctx, b)
			passComplete = passComplete && deleted
		case stageManifests:
			deleted := passComplete && d.delete(ctx, b)
			complete = complete && deleted
			passComplete = true
		default:
			complete = complete && d.delete(ctx, b)
		}
	})

	files.LeftCode = d.limit
	err = cmp.Or(err, d.failure)
	return complete && passComplete && err == nil, err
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
		b.paths = s.filterOwned(ctx, b.paths, files, maxOutside)
		if b.stage == stageContent {
			if b.paths, err = s.filterImported(ctx, b.paths); err != nil {
				return err
			}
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
	if mayBeGone := s.isResumed && !isCheckedLater; !mayBeGone && len(b.sizes) > 0 {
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
// file that another catalog entry or another table may need, or that belongs to a snapshot that someone else has
// expired.
//
// The parameter files is the report. It gets the number of files outside the permitted directories, and up to
// maxOutside of their paths.
func (s *sweep) filterOwned(ctx context.Context, paths []string, files *result.FileSweep, maxOutside int) (own []string) {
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
		case s.atBoundary.contains(p), tablepath.IsUnderAny(p, []string{records.Dir(s.current.Location())}):
		case s.protected.contains(p):
			s.hasKeptUnresolved = true
			files.Protected = &planner.Skip{Subject: s.unresolved[0], Reason: ownership.UnresolvedReason(ctx, s.current, s.unresolved)}
		case !s.keepsForGuest(ctx, p):
			own = append(own, p)
		}
	}
	return own
}

// filterImported returns those of paths that no other table has imported. The other files become orphans of this table.
func (s *sweep) filterImported(ctx context.Context, paths []string) (unused []string, _ error) {
	if s.importers == nil {
		return paths, nil
	}
	for _, p := range paths {
		isUsed, err := s.importers.use(ctx, p)
		if err != nil {
			return nil, err
		}
		if !isUsed {
			unused = append(unused, p)
		}
	}
	return unused, nil
}

// keepsForGuest reports whether the file at path must be kept because another table that writes to the same location
// references it. The result is also true if that table cannot be read, because the file might be one of its live files.
// In both cases, it adds a note for the operator.
func (s *sweep) keepsForGuest(ctx context.Context, path string) bool {
	isUsed, err := s.guests.contains(ctx, path)
	switch {
	case err != nil:
		s.note("kept expired files for orphan removal: " + err.Error())
	case isUsed:
		s.note("kept expired files that another table in the same location references")
	}
	return isUsed || err != nil
}

// deletion carries out the deletes of one call to sweep.execute. It counts them, and remembers why files remain.
type deletion struct {
	sweep   *sweep
	files   *result.FileSweep // receives the counts
	limit   result.LeftCode   // whether the delete budget or the deadline was reached; 0 if neither
	failure error             // the first failed delete or lookup, or nil
}

// delete deletes the files of b, or moves them to the trash, and reports whether all of them are gone. The result is
// false if a delete failed, if ctx ended, or if the delete budget or the deadline was reached.
func (d *deletion) delete(ctx context.Context, b batch) bool {
	s, files := d.sweep, d.files
	paths, complete := d.limitToBudget(ctx, b)

	for remaining := paths; len(remaining) > 0; {
		if ctx.Err() != nil {
			return false
		}

		// The first chunk of a batch always starts, so that every run makes progress. Deletes without the trash ignore
		// the deadline: they are fast, and the next run would repeat them.
		n := min(len(remaining), trash.MaxChunkFiles)
		if s.gracePeriod > 0 {
			if len(remaining) < len(paths) && s.opts.IsOutOfTime != nil && s.opts.IsOutOfTime() {
				d.limit = result.LeftAtDeadline
				s.lookups = 0
				return false
			}
			n = s.trash.ChunkLen(n, func(i int) int64 { return b.sizes[remaining[i]] })
		}
		chunk := remaining[:n]
		remaining = remaining[n:]

		// Tables share the budget, so it may have shrunk since limitToBudget.
		granted := s.opts.Budget.Reserve(len(chunk))
		if granted < len(chunk) {
			d.limit = result.LeftForNextExpiration
			complete = false
			chunk = chunk[:granted]
			if granted == 0 {
				break
			}
		}

		// Remove the chunk. A delete that fails after ctx has ended was interrupted, so it counts as left, not failed.
		failures := d.dispose(ctx, chunk, b.sizes)
		files.Deleted += len(chunk) - len(failures)
		files.DeletedBytes += b.sizes.sum(chunk)
		files.Left -= len(chunk)
		for _, f := range failures {
			files.DeletedBytes -= b.sizes.sum([]string{f.Path})
			complete = false
			if ctx.Err() != nil {
				files.Left++
			} else {
				d.fail(f.Err)
			}
		}

		s.opts.reportProgress(files.Deleted+files.Failed, files.Planned)
		d.logProgress()
	}
	return complete
}

func (d *deletion) logProgress() {
	event := d.sweep.log.Info().Int("removed_so_far", d.files.Deleted).Int("failed_so_far", d.files.Failed)
	if d.sweep.gracePeriod > 0 {
		event.Msg("unreachable files moved to the trash")
	} else {
		event.Msg("unreachable files deleted")
	}
}

// fail counts and reports a file that remains because of err.
func (d *deletion) fail(err error) {
	d.files.Failed++
	if len(d.files.Failures) < maxFailuresShown {
		d.files.Failures = append(d.files.Failures, err.Error())
	}
	if d.failure == nil {
		// Only the message is kept, because the error of one file must not end the table's other steps.
		d.failure = errors.New("some files could not be deleted, starting with: " + outcome.OneLine(err))
	}
}

// dispose moves the files at paths to the trash, or deletes them if the trash is not used. It returns the files that
// are still in place. A file that the trash cannot hold, as on a full store, is deleted at once unless the operator has
// required the trash.
func (d *deletion) dispose(ctx context.Context, paths []string, sizes fileSizes) (failures []store.DeleteFailure) {
	s, rep := d.sweep, &d.files.Trash
	if !rep.IsUsed {
		return s.storage.TryDelete(ctx, paths)
	}
	if s.gracePeriod == 0 {
		return d.bypassTrash(ctx, paths, sizes)
	}

	var uncopyable []string
	for _, f := range s.trash.Move(ctx, paths, sizes, s.gracePeriod) {
		isFull := store.IsFull(f.Err)
		switch isUncopyable := isFull || errors.Is(f.Err, store.ErrArchived) || errors.Is(f.Err, store.ErrDifferentStores); {
		case !isUncopyable:
			failures = append(failures, f)
		case s.opts.requiresTrash():
			failures = append(failures, store.DeleteFailure{Path: f.Path, Err: trashRequiredError(f.Err)})
		default:
			uncopyable = append(uncopyable, f.Path)
			if isFull {
				s.giveUpTrash(store.ErrFull)
			}
		}
	}
	rep.Run = s.trash.Run()
	rep.Due = s.trash.Due()
	return append(failures, d.bypassTrash(ctx, uncopyable, sizes)...)
}

// bypassTrash deletes files at once, although the step moves other files to the trash. It counts them separately, so
// that the report can say how many cannot be restored. It returns the files that could not be deleted.
func (d *deletion) bypassTrash(ctx context.Context, paths []string, sizes fileSizes) []store.DeleteFailure {
	rep := &d.files.Trash
	rep.Bypassed += len(paths)
	rep.BypassedBytes += sizes.sum(paths)
	failures := d.sweep.storage.TryDelete(ctx, paths)
	for _, f := range failures {
		rep.Bypassed--
		rep.BypassedBytes -= sizes.sum([]string{f.Path})
	}
	return failures
}

// limitToBudget returns as many paths of b as the delete budget allows, without reserving them. complete is false if
// files had to be left out, or if a lookup failed. If there is a budget, it omits the files that no longer exist, so
// that the budget is not spent on files that an earlier run has deleted.
func (d *deletion) limitToBudget(ctx context.Context, b batch) (selected []string, complete bool) {
	budget, paths := d.sweep.opts.Budget, b.paths
	if budget == nil {
		return paths, true
	}

	available := budget.available(len(paths))
	for chunk := range slices.Chunk(paths, statChunkSize) {
		found, err := filterExisting(ctx, d.sweep.storage, chunk)
		if err != nil {
			d.fail(err)
			return nil, false
		}
		missing := len(chunk) - len(found)
		d.files.Planned -= missing
		d.files.Left -= missing
		d.files.PlannedBytes -= b.sizes.sum(chunk) - b.sizes.sum(found)
		selected = append(selected, found...)
		if len(selected) > available {
			d.limit = result.LeftForNextExpiration
			return selected[:available], false
		}
	}
	return selected, true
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
