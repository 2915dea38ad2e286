package gc

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/trash"
)

// statChunkSize is how many files an expiration with a delete budget checks for existence at a time, so that it spends
// no budget on files that are already gone. It stops checking once it has found more files than the budget allows.
const statChunkSize = 512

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
			if d.stoppedBy != 0 || !d.delete(ctx, b) {
				passComplete = false
			}
		case stageManifests:
			if passComplete { // Otherwise the next run needs these manifests.
				passComplete = d.delete(ctx, b)
			}
			complete = complete && passComplete
			passComplete = true // The next pass begins.
		default:
			if complete { // Statistics files and manifest lists go last.
				complete = d.delete(ctx, b)
			}
		}
	})

	files.LeftCode = d.stoppedBy
	err = cmp.Or(err, d.failure)
	return complete && passComplete && err == nil, err
}

// deletion carries out the deletes of one call to sweep.execute. It counts them, and remembers why files remain.
type deletion struct {
	sweep     *sweep
	files     *result.FileSweep // receives the counts
	stoppedBy result.LeftCode   // whether the delete budget or the deadline was reached; 0 if neither
	failure   error             // the first failed delete or lookup, or nil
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
				d.stoppedBy = result.LeftAtDeadline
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
			d.stoppedBy = result.LeftForNextExpiration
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
	if !rep.IsUsed { // The step has never used the trash.
		return s.others.delete(ctx, paths)
	}
	if s.gracePeriod == 0 { // The step has given up the trash, so the report counts these files as bypassing it.
		return d.bypassTrash(ctx, paths, sizes)
	}

	var uncopyable []string
	for _, f := range s.others.moveToTrash(ctx, s.trash, paths, sizes, s.gracePeriod) {
		isFull := store.IsFull(f.Err)
		isUncopyable := isFull || errors.Is(f.Err, store.ErrArchived) || errors.Is(f.Err, store.ErrDifferentStores)
		switch {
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
	rep.CopyCause = s.trash.CopyCause()
	return append(failures, d.bypassTrash(ctx, uncopyable, sizes)...)
}

// bypassTrash deletes files at once, although the step moves other files to the trash. It counts them separately, so
// that the report can say how many cannot be restored. It returns the files that could not be deleted.
func (d *deletion) bypassTrash(ctx context.Context, paths []string, sizes fileSizes) []store.DeleteFailure {
	rep := &d.files.Trash
	rep.Bypassed += len(paths)
	rep.BypassedBytes += sizes.sum(paths)
	failures := d.sweep.others.delete(ctx, paths)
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
			d.stoppedBy = result.LeftForNextExpiration
			return selected[:available], false
		}
	}
	return selected, true
}
