package trash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// purgeBatchSize is how many objects of the trash a purge collects in memory before it deletes them.
const purgeBatchSize = 4000

// DoubtFactor is how many grace periods a file stays in the trash if it is in doubt whether a table needs it.
const DoubtFactor = 2

// Budget limits the number of deletes in a run. gc.Budget implements it.
type Budget interface {
	// Reserve deducts up to n deletes, and returns how many the caller may attempt.
	Reserve(n int) int
	// IsExhausted reports whether no more deletes are allowed.
	IsExhausted() bool
}

// PurgeOptions configures Trash.Purge.
type PurgeOptions struct {
	// All also purges the files whose grace period has not ended.
	All bool
	// GracePeriod applies to the directories of the trash whose name has no period.
	GracePeriod time.Duration
	// DryRun counts the files without deleting them.
	DryRun bool
	// Budget limits the deletes. It must not be a nil interface.
	Budget Budget
	// IsReferenced reports whether a table references the file that was at path. If so, and the file is missing, its
	// copy is kept. It is called only for files that would otherwise be purged, and an error stops the purge.
	IsReferenced func(path string) (bool, error)
	// MustWait, if not nil, reports whether an object is left to a later purge although IsReferenced has found no table
	// that needs it. isOverdue is true once DoubtFactor times its grace period has passed, and always with All.
	MustWait func(isOverdue bool) bool
}

// purge holds the state of one call to Trash.Purge, which deletes the objects of the trash whose grace period has
// ended. It needs no claim, because no table references those objects. On a versioned bucket, the trash usually has
// lists of the versions of removed files instead of copies. A purge deletes those lists, and leaves the versions
// themselves to the bucket's lifecycle rules.
type purge struct {
	trash *Trash
	opts  PurgeOptions
	rep   result.Purge

	dueRuns []store.Object // the directories of the runs that may have due objects
	due     []dueObject    // not yet deleted
}

// dueObject is an object of the trash whose grace period has ended, and that is about to be deleted.
type dueObject struct {
	trashObject

	files int // how many files it stands for: one for a copy, any number for a list of object versions
}

// Purge permanently deletes the files of the trash whose grace period has ended, as far as the budget allows. If a
// table references a file that is missing from its original path, Purge keeps the copy and counts it as Needed. The
// counts are also valid after an error, which wraps ErrPartial.
//
// It first lists only the trash's subdirectories, and stops there if their names show that no grace period has ended.
func (t *Trash) Purge(ctx context.Context, o PurgeOptions) (result.Purge, error) {
	p := &purge{trash: t, opts: o}
	err := p.scan(ctx)
	if err == nil {
		err = p.flush(ctx)
	}

	// An empty directory of a run would make every later purge list the whole trash.
	if !o.DryRun {
		for _, dir := range p.dueRuns {
			t.storage.WithContext(ctx).RemoveEmptyDirs(dir.Path)
		}
	}
	if err != nil {
		return p.rep, fmt.Errorf("cannot purge the trash: %w", outcome.Mark(outcome.ErrPartial, err))
	}
	return p.rep, nil
}

// scan lists the trash, and queues the objects whose grace period has ended and that no table needs. It deletes them
// whenever purgeBatchSize objects are queued. The caller must call flush for the rest.
func (p *purge) scan(ctx context.Context) error {
	// The name of a run's directory shows when its files can first be due, so one request can rule out the full
	// listing.
	runs, err := p.trash.storage.WithContext(ctx).ListDirs(p.trash.Dir())
	if err != nil && !store.CannotList(err) {
		return err
	}
	p.dueRuns = slices.DeleteFunc(runs, func(dir store.Object) bool {
		r, ok := parseRun(path.Base(dir.Path))
		return !ok || !p.hasWaited(1, r, r.started, dir.ListedAt)
	})
	if len(p.dueRuns) == 0 {
		return nil
	}

	for o, err := range p.trash.objects(ctx, p.trash.Dir()) {
		if err != nil {
			return err
		}
		if !p.hasWaited(1, o.run, o.ModTime, o.ListedAt) {
			continue
		}

		// Keep an object that has the only copy of a needed file. A corrupt list of versions restores nothing, so it is
		// purged.
		files, err := p.trash.filesOf(ctx, o)
		if err != nil && !errors.Is(err, errCorruptRecord) {
			return err
		}
		needed, err := p.countNeeded(files)
		if err != nil {
			return err
		}
		if needed > 0 {
			p.rep.Needed += needed
			continue
		}
		if p.opts.MustWait != nil && p.opts.MustWait(p.hasWaited(DoubtFactor, o.run, o.ModTime, o.ListedAt)) {
			p.rep.Delayed += len(files)
			continue
		}

		p.due = append(p.due, dueObject{o, len(files)})
		if len(p.due) == purgeBatchSize {
			if err := p.flush(ctx); err != nil || p.opts.Budget.IsExhausted() {
				return err
			}
		}
	}
	return nil
}

// hasWaited reports whether an object that the run r has put in the trash has been there for the given number of grace
// periods. modified is the object's modification time, and now is the time of the listing, both by the store's clock.
// The result is always true with PurgeOptions.All. Otherwise, it is false for an object with unknown times.
//
// The grace period must have passed both since the run started and since the object was modified. Neither is enough
// alone: the start comes from a client's clock, and a hard link keeps the time of the original file. For example, a run
// starts on January 1 at 12:00 with a grace period of 7 days, and writes a copy at 14:00. That copy is due on January 8
// at 14:00.
func (p *purge) hasWaited(periods int, r run, modified, now time.Time) bool {
	hasAge := !modified.IsZero() && !now.IsZero()
	age := min(now.Sub(r.started), now.Sub(modified))
	return p.opts.All || (hasAge && age/time.Duration(periods) >= cmp.Or(r.gracePeriod, p.opts.GracePeriod))
}

// countNeeded returns how many of the files a table references, although they are missing from their original paths. A
// writer can commit a file after it was taken for an orphan, and the trash then has the only copy.
func (p *purge) countNeeded(files []File) (needed int, _ error) {
	for _, f := range files {
		isReferenced, err := p.opts.IsReferenced(f.Path)
		if err != nil {
			return 0, err
		}
		if !isReferenced {
			continue
		}
		found, err := p.trash.storage.Exists(f.Path)
		if err != nil {
			return 0, err
		}
		if !found {
			needed++
		}
	}
	return needed, nil
}

// flush deletes the objects that scan has queued, as far as the budget allows, and counts their files as purged. A dry
// run only counts them.
func (p *purge) flush(ctx context.Context) error {
	due := p.due
	p.due = nil

	failed := map[string]bool{}
	var failures []store.DeleteFailure
	if !p.opts.DryRun {
		due = due[:p.opts.Budget.Reserve(len(due))]
		paths := make([]string, len(due))
		for i, o := range due {
			paths[i] = o.Path
		}
		failures = p.trash.storage.TryDelete(ctx, paths)
	}

	for _, f := range failures {
		failed[f.Path] = true
	}
	// A retention rule may outlast the grace period. A later purge deletes those objects, so nobody has to act.
	failures = slices.DeleteFunc(failures, func(f store.DeleteFailure) bool { return errors.Is(f.Err, store.ErrRetained) })
	for _, o := range due {
		if failed[o.Path] {
			continue
		}
		p.rep.Purged += o.files
		if o.section != versionsSection {
			p.rep.PurgedBytes += o.Size
		}
	}
	if len(failures) > 0 {
		return fmt.Errorf("%s failed, starting with: %w", textfmt.Count(len(failures), "delete"), failures[0].Err)
	}
	return nil
}
