package gc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// purge deletes the objects of the trash whose grace period has ended. It needs no claim, because no
// table references them. Purging a list of object versions leaves the versions to the bucket's lifecycle rules.
type purge struct {
	trash  *Trash
	opts   DeleteOptions
	dryRun bool
	// references returns the files that the table references. It is called only if an object is due.
	references func() (*references, error)
	rep        *result.Trash

	due []dueObject // not yet deleted
}

type dueObject struct {
	trashObject

	files int
}

// run purges as many objects as the budget allows. The error wraps ErrPartial.
func (p *purge) run(ctx context.Context) error {
	err := p.scan(ctx)
	if err == nil {
		err = p.flush(ctx)
	}
	if err != nil {
		return fmt.Errorf("empty the trash: %w", outcome.WithClass(outcome.ErrPartial, nil, err))
	}
	return nil
}

func (p *purge) scan(ctx context.Context) error {
	for o, err := range p.trash.objects(ctx) {
		if err != nil {
			return err
		}
		if !p.isDue(o) {
			continue
		}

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

		if p.due = append(p.due, dueObject{o, len(files)}); len(p.due) == deleteChunkSize {
			if err := p.flush(ctx); err != nil || p.opts.Budget.IsExhausted() {
				return err
			}
		}
	}
	return nil
}

// isDue reports whether the grace period of an object has ended. The run's name has the time by this
// machine's clock, and the object by the store's, except that a hard link keeps its old time. Both must be old.
func (p *purge) isDue(o trashObject) bool {
	age := func(t time.Time) time.Duration { return max(0, o.ListedAt.Sub(t)) }
	hasAge := !o.ModTime.IsZero() && !o.ListedAt.IsZero()
	return hasAge && o.run != p.trash.run && min(age(o.trashedAt), age(o.ModTime)) >= p.opts.GracePeriod
}

// countNeeded counts the files that the table references and lacks. A writer can commit a file after it was
// taken for an orphan, and the trash then has the only copy.
func (p *purge) countNeeded(files []TrashedFile) (needed int, _ error) {
	refs, err := p.references()
	if err != nil {
		return 0, err
	}
	for _, f := range files {
		if _, isReferenced := refs.files[parsePath(f.Path).hash()]; !isReferenced {
			continue
		}
		found, err := exists(p.trash.storage, f.Path)
		if err != nil {
			return 0, err
		}
		if !found {
			needed++
		}
	}
	return needed, nil
}

// flush deletes the due objects and counts their files.
func (p *purge) flush(ctx context.Context) error {
	due := p.due
	p.due = nil

	failed := map[string]bool{}
	var failures []store.DeleteFailure
	if !p.dryRun {
		due = due[:p.opts.Budget.reserve(len(due))]
		paths := make([]string, len(due))
		for i, o := range due {
			paths[i] = o.Path
		}
		failures = deletePaths(ctx, p.trash.storage, paths)
		store.RemoveEmptyParents(p.trash.dir(), paths)
	}

	for _, f := range failures {
		failed[f.Path] = true
	}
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
