package trash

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

// purgeBatchSize is the number of due objects that are held in memory.
const purgeBatchSize = 4000

// Budget limits deletes. gc.Budget describes the methods.
type Budget interface {
	Reserve(n int) int
	IsExhausted() bool
}

// PurgeOptions configures Trash.Purge.
type PurgeOptions struct {
	GracePeriod time.Duration
	DryRun      bool
	Budget      Budget
	// IsReferenced reports whether the table references a path. It is called only if an object is due.
	IsReferenced func(path string) (bool, error)
}

// purge deletes the objects of the trash whose grace period has ended. It needs no claim, because no
// table references them. Purging a list of object versions leaves the versions to the bucket's lifecycle rules.
type purge struct {
	trash *Trash
	opts  PurgeOptions
	rep   *result.Trash

	due []dueObject // not yet deleted
}

type dueObject struct {
	trashObject

	files int
}

// Purge purges as many objects as the budget allows. The error wraps ErrPartial.
func (t *Trash) Purge(ctx context.Context, o PurgeOptions, rep *result.Trash) error {
	p := &purge{trash: t, opts: o, rep: rep}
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

		if p.due = append(p.due, dueObject{o, len(files)}); len(p.due) == purgeBatchSize {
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

// flush deletes the due objects and counts their files.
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
		store.RemoveEmptyParents(p.trash.Dir(), paths)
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
