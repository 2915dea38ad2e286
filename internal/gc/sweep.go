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

// statChunkSize is the number of existence checks between comparisons with the budget.
const statChunkSize = 512

// maxLookups limits the requests that a sweep sends only to make its counts exact.
const maxLookups = 10_000

// defaultSweepBatch is the number of live entries of expired manifests that are examined per pass.
// It limits a pass to about 100 MiB of memory.
const defaultSweepBatch = 1_000_000

// sweep is the plan to delete the files that are reachable only from expired snapshots.
//
// A file is deleted if and only if all of the following hold. "The table" is the table as loaded
// after the commit, according to both the catalog's response and the metadata file.
//
//   - An expired snapshot references the file as its manifest list, a manifest, a live manifest
//     entry or a statistics file, or an earlier sweep has found that (pendingDelete.Outside).
//   - No snapshot that the expiration retained, and that someone else has since expired, references it.
//   - The file is in the table's scope (store.FS.WithScope).
//   - No metadata file that another catalog may use references it (Cleanup.CheckOwnership).
//   - No table of the catalog that writes to the same location references it.
//   - The table contains none of the expired snapshots, and no ref was lost (CheckLostRefs).
//   - No snapshot of the table references the file, and it is not a current or logged metadata file.
//     Equivalent spellings of a location count as the same file.
//
// Later snapshots inherit from a retained snapshot, so they cannot make such a file reachable again.
//
// Files are deleted in stages: data and delete files, their manifests, statistics files, and manifest
// lists. A stage starts only if the
// previous stage is complete, so a later run can still find every remaining file.
type sweep struct {
	opts    CleanupOptions
	log     zerolog.Logger
	note    func(string) // see Cleanup.Notes
	storage *store.FS
	trash   *trash.Trash

	gracePeriod time.Duration // 0 deletes files at once
	expired     []table.Snapshot
	statistics  []string         // files of the expired snapshots
	recorded    []string         // see pendingDelete.Outside
	current     *table.Table     // loaded after the commit
	retained    []table.Snapshot // snapshots of current
	scan        *reachability

	atBoundary protectedFiles // see pendingDelete.Boundary
	unresolved []string       // metadata files that another catalog may use
	protected  protectedFiles // referenced by an unresolved version
	guests     *guestFiles

	isResumed         bool // an earlier run may have deleted some of the files
	lookups           int  // how many requests measure may still send
	hasKeptUnresolved bool
	outside           []string // the first dead files that are out of scope
}

// stage is the kind of the files in a batch, in the order of their deletion.
type stage int

const (
	stageContent   stage = iota // data and delete files of one pass
	stageManifests              // of the same pass
	stageStatistics
	stageManifestLists
)

// batch is a part of the unreachable files. All of them may not fit in memory at once.
type batch struct {
	stage stage
	paths []string
	sizes fileSizes
}

// newSweep plans the sweep of pending deletes. It reads the manifest lists, and finds the files that must be kept.
func (c *Cleanup) newSweep(ctx context.Context, current *table.Table, retained []table.Snapshot, pending []*pendingDelete) (*sweep, error) {
	storage, err := tableio.Open(ctx, current)
	if err != nil {
		return nil, err
	}
	c.trash = cmp.Or(c.trash, trash.New(storage, current))
	s := &sweep{
		opts: c.opts, log: c.log, storage: storage, current: current, retained: retained, unresolved: c.verdict.UnresolvedFiles(),
		guests: newGuestFiles(c.guests), note: c.note, trash: c.trash, gracePeriod: c.gracePeriod(),
	}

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

	if s.recorded, err = confirmDead(ctx, current, s.recorded); err != nil {
		return nil, err
	}
	if s.protected, err = filesOfVersions(ctx, storage, c.verdict.Unresolved, retained); err != nil {
		return nil, err
	}

	// A repair may have expired a boundary snapshot because of its wrong counts.
	reader := manifest.Reader{Storage: storage, IgnoreMissing: true, IgnoreCounts: true}
	s.atBoundary = protectedFiles{}
	if err := s.atBoundary.addSnapshots(ctx, reader, boundary, slices.Concat(retained, s.expired)); err != nil {
		return nil, err
	}

	earlier := c.predicted
	c.predicted = nil
	s.scan, err = s.readManifestLists(ctx, earlier)
	return s, err
}

// confirmTrash gives up the grace period if no trash is possible, unless the options require one.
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

// giveUpTrash makes the rest of the sweep delete files at once, because space must still be freed.
func (s *sweep) giveUpTrash(cause error) {
	if store.IsFull(cause) && s.gracePeriod > 0 { // Unlike the other causes, it is new to the operator, so even a quiet run says so.
		s.log.Error().Msg("the object store is full; deleting expired files without the trash")
	}
	s.gracePeriod = 0
	s.note("expired files are deleted at once, which cannot be undone, because " + outcome.OneLine(cause))
}

// execute deletes the files, or moves them to the trash if there is a grace period, and adds the counts to files. It
// reports whether no work remains for a later run.
func (s *sweep) execute(ctx context.Context, files *result.FileSweep) (isComplete bool, _ error) {
	if s.opts.isForbidden(s.storage) {
		err := s.list(ctx, files)
		files.Paths = nil
		return err == nil, err
	}
	if err := s.confirmTrash(ctx); err != nil {
		return false, err
	}

	// Files that an earlier run has moved must not fill the chunks, or a run with a deadline might move no others.
	s.lookups = maxLookups
	if s.gracePeriod > 0 {
		s.lookups = math.MaxInt
	}

	// A manifest is the only way to find its files again, so it stays until all of them are gone. The same
	// holds for a manifest list. Passes are independent of each other.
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

// list counts the files and lists the first of them. The debug log has the others.
func (s *sweep) list(ctx context.Context, files *result.FileSweep) error {
	if s.opts.isForbidden(s.storage) {
		files.LeftCode = result.LeftDeletesDisabled
	}
	if s.opts.DryRun {
		s.lookups = maxLookups
	}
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

// forEachBatch passes visit the files of each batch that the table owns, and counts them in files as
// planned and left. It lists up to maxOutside of the other files.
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

// measure finds the sizes of statistics files and of recorded files, which no manifest has, and removes from b the
// files that an earlier run has deleted.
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

// batches yields the unreachable files in the order of their deletion. It ends with the first read
// error, because a partial view of the table cannot show that a file is unreachable.
func (s *sweep) batches(ctx context.Context) iter.Seq2[batch, error] {
	liveEntries := func(m iceberg.ManifestFile) int64 {
		return int64(max(0, m.AddedDataFiles())) + int64(max(0, m.ExistingDataFiles()))
	}
	return func(yield func(batch, error) bool) {
		yieldUnreferenced := func(stage stage, paths []string, sizes fileSizes) bool {
			return yield(batch{stage, unreferencedPaths(paths, s.scan.referenced), sizes}, nil)
		}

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

		var lists []string
		for _, snap := range s.expired {
			lists = append(lists, snap.ManifestList)
		}
		if yieldUnreferenced(stageStatistics, s.statistics, fileSizes{}) {
			yieldUnreferenced(stageManifestLists, lists, s.scan.listSizes)
		}
	}
}

// filterOwned returns the paths that may be deleted, and reports the other paths.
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
			files.Protected = &planner.Skip{Subject: s.unresolved[0], Reason: ownership.UnresolvedReason(s.current, s.unresolved)}
		case !s.keepsForGuest(ctx, p):
			own = append(own, p)
		}
	}
	return own
}

// keepsForGuest reports whether another table in the same location may need a file, and notes why.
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

// deletion is the progress of sweep.execute.
type deletion struct {
	sweep   *sweep
	files   *result.FileSweep
	limit   result.LeftCode // the limit that was reached, or 0
	failure error           // the first
}

// delete deletes files or moves them to the trash, and reports whether all of them are gone.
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

// dispose moves files to the trash or deletes them, and returns the files that remain.
func (d *deletion) dispose(ctx context.Context, paths []string, sizes fileSizes) (failures []store.DeleteFailure) {
	s, rep := d.sweep, &d.files.Trash
	if !rep.IsUsed {
		return s.storage.TryDelete(ctx, paths)
	}
	if s.gracePeriod == 0 {
		return d.bypassTrash(ctx, paths, sizes)
	}

	var uncopyable []string
	for _, f := range s.trash.Move(ctx, paths, s.gracePeriod) {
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

// bypassTrash deletes files at once in a step that also uses the trash, and returns the files that remain.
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

// limitToBudget returns the paths that fit in the delete budget and reports whether all of them fit.
// With a limit, it skips missing files, so that the budget is not spent on files that an earlier run
// already deleted.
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

// referencedMetadata returns the object keys of the table's metadata files, manifest lists and
// statistics files.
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

// unreferencedPaths returns the paths that are not in referenced, sorted and without duplicates.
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
