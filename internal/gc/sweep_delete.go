package gc

import (
	"context"
	"errors"
	"slices"

	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/trash"
)

const (
	// maxFailuresShown is the maximum number of failed deletes that an expiration report lists.
	maxFailuresShown = 20
	// deleteChunkSize is the number of deletes between cancellation checks and progress logs. The
	// storage layer splits each chunk into requests.
	deleteChunkSize = 4000
)

// errDeletesFailed means that a stage of a sweep was incomplete.
var errDeletesFailed = errors.New("some files could not be deleted")

// execute deletes the files, or moves them to bin if there is a grace period, and adds the counts to files. It
// reports whether no work remains for a later run.
func (s *sweep) execute(ctx context.Context, bin *trash.Trash, files *result.FileSweep) (isComplete bool, _ error) {
	if s.opts.isForbidden(s.storage) {
		err := s.list(ctx, files)
		files.Paths = nil
		return err == nil, err
	}

	d := &deletion{sweep: s, files: files, trash: bin}
	complete, passComplete := true, true
	err := s.forEachBatch(ctx, files, maxFailuresShown, func(b batch) {
		switch b.stage {
		case stageContent:
			deleted := !d.overBudget && d.delete(ctx, b)
			passComplete = passComplete && deleted
		case stageManifests:
			deleted := passComplete && d.delete(ctx, b)
			complete, passComplete = complete && deleted, true
		default:
			complete = complete && d.delete(ctx, b)
		}
	})

	if d.overBudget {
		files.LeftCode = result.LeftForNextExpiration
	}
	if err == nil && d.hasFailed {
		err = errDeletesFailed
	}
	return complete && err == nil, err
}

// deletion is the progress of sweep.execute.
type deletion struct {
	sweep      *sweep
	files      *result.FileSweep
	trash      *trash.Trash
	overBudget bool
	hasFailed  bool
}

// dispose deletes files, after adding them to the trash if there is a grace period. It returns the failures.
func (d *deletion) dispose(ctx context.Context, paths []string) (failures []store.DeleteFailure) {
	if d.sweep.gracePeriod == 0 {
		return d.sweep.storage.TryDelete(ctx, paths)
	}
	failures = d.trash.Move(ctx, paths, d.sweep.gracePeriod)
	d.files.Trash.Run = d.trash.Run()
	return failures
}

// delete deletes files and reports whether all of them are gone.
func (d *deletion) delete(ctx context.Context, b batch) bool {
	s, files := d.sweep, d.files
	paths, complete := d.limitToBudget(ctx, b)
	for chunk := range slices.Chunk(paths, deleteChunkSize) {
		if ctx.Err() != nil {
			return false
		}

		// Tables share the budget, so it may have shrunk since limitToBudget.
		granted := s.opts.Budget.Reserve(len(chunk))
		if granted < len(chunk) {
			d.overBudget, complete = true, false
			chunk = chunk[:granted]
			if granted == 0 {
				break
			}
		}

		failures := d.dispose(ctx, chunk)
		files.Deleted += len(chunk) - len(failures)
		files.DeletedBytes += b.sizes.sum(chunk)
		files.Failed += len(failures)
		files.Left -= len(chunk)
		complete = complete && len(failures) == 0
		s.opts.reportProgress(files.Deleted+files.Failed, files.Planned)

		for _, f := range failures {
			d.hasFailed = true
			files.DeletedBytes -= b.sizes.sum([]string{f.Path})
			if len(files.Failures) < maxFailuresShown {
				files.Failures = append(files.Failures, f.Err.Error())
			}
		}
		s.log.Info().Int("deleted", files.Deleted).Int("failed", files.Failed).
			Int("planned", files.Planned).Msg("unreachable files deleted")
	}
	return complete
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
			d.files.Failures = append(d.files.Failures, err.Error())
			d.files.Failed++
			d.hasFailed = true
			return nil, false
		}
		missing := len(chunk) - len(found)
		d.files.Planned, d.files.Left = d.files.Planned-missing, d.files.Left-missing
		d.files.PlannedBytes -= b.sizes.sum(chunk) - b.sizes.sum(found)
		selected = append(selected, found...)
		if len(selected) > available {
			d.overBudget = true
			return selected[:available], false
		}
	}
	return selected, true
}

// statChunkSize is the number of existence checks between comparisons with the budget.
const statChunkSize = 512
