package gc

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tablename"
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

// Execute deletes the files, and adds the counts to files. It needs no claim, because later commits
// build only on retained snapshots. Running out of budget is not an error.
func (s *Sweep) Execute(ctx context.Context, files *result.FileSweep) error {
	if s.opts.isForbidden(s.storage) {
		err := s.list(ctx, files)
		files.Paths = nil
		return err
	}

	d := &deletion{sweep: s, files: files, trash: trash.New(s.storage, s.current, s.opts.Locations)}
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
		// Without a resume marker, findUnfinishedCleanup cannot detect the remaining files.
		files.LeftCode = result.LeftForOrphanRemoval
		if slices.ContainsFunc(s.expired.Snapshots, s.isResumeMarker) {
			files.LeftCode = result.LeftForNextExpiration
		}
	}
	if stoppedByBudget := d.overBudget && files.Failed == 0; err == nil && !complete && !stoppedByBudget {
		return errDeletesFailed
	}
	if err != nil || !files.Trash.IsUsed {
		return err
	}

	// Orphan removal may be disabled, so a sweep that fills the trash also empties it.
	load := sync.OnceValues(func() (*references, error) {
		refs := newReferences(nil)
		return refs, refs.load(ctx, s.current)
	})
	return d.trash.Purge(ctx, s.opts.purgeOptions(load, false), &files.Trash)
}

// deletion is the progress of Sweep.Execute.
type deletion struct {
	sweep      *Sweep
	files      *result.FileSweep
	trash      *trash.Trash
	overBudget bool
}

// dispose deletes files, after adding them to the trash if there is a grace period. It returns the failures.
func (d *deletion) dispose(ctx context.Context, paths []string) (failures []store.DeleteFailure) {
	if !d.files.Trash.IsUsed {
		return d.sweep.storage.TryDelete(ctx, paths)
	}

	objects := make([]store.Object, len(paths))
	for i, p := range paths {
		objects[i] = store.Object{Path: p, Size: trash.UnknownSize}
	}
	causes, err := d.trash.Add(ctx, objects)
	d.files.Trash.Run = d.trash.Run()

	var added []string
	for _, p := range paths {
		if cause := cmp.Or(err, causes[p]); cause != nil {
			failures = append(failures, store.DeleteFailure{Path: p, Err: cause})
		} else {
			added = append(added, p)
		}
	}
	return append(failures, d.sweep.storage.TryDelete(ctx, added)...)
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
			files.DeletedBytes -= b.sizes.sum([]string{f.Path})
			if len(files.Failures) < maxFailuresShown {
				files.Failures = append(files.Failures, f.Err.Error())
			}
		}
		s.log.Info().Str("table", tablename.Of(s.current)).Int("deleted", files.Deleted).Int("failed", files.Failed).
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
