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
	"compactor/internal/store/local"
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
	// All also purges the files whose grace period has not ended.
	All bool
	// GracePeriod applies to the runs of release 0.1, which stored none.
	GracePeriod time.Duration
	DryRun      bool
	Budget      Budget
	// IsReferenced reports whether a table references a path. It is called only if an object is due.
	IsReferenced func(path string) (bool, error)
}

// purge deletes the objects of the trash whose grace period has ended. It needs no claim, because no
// table references them. Purging a list of object versions leaves the versions to the bucket's lifecycle rules.
type purge struct {
	trash *Trash
	opts  PurgeOptions
	rep   result.Purge

	due []dueObject // not yet deleted
}

type dueObject struct {
	trashObject

	files int
}

// Purge deletes as many due files as the budget allows. If none is due, it sends one request. The counts are
// valid after an error, which wraps ErrPartial.
func (t *Trash) Purge(ctx context.Context, o PurgeOptions) (result.Purge, error) {
	p := &purge{trash: t, opts: o}
	err := p.scan(ctx)
	if err == nil {
		err = p.flush(ctx)
	}
	if err != nil {
		return p.rep, fmt.Errorf("empty the trash: %w", outcome.Mark(outcome.ErrPartial, err))
	}
	return p.rep, nil
}

func (p *purge) scan(ctx context.Context) error {
	runs, err := p.trash.storage.WithContext(ctx).ListDirs(p.trash.Dir())
	if err != nil && !store.CannotList(err) {
		return err
	}
	hasDueRun := slices.ContainsFunc(runs, func(dir store.Object) bool {
		r, ok := parseRun(path.Base(dir.Path))
		return ok && p.isDue(r, r.started, dir.ListedAt)
	})
	if !hasDueRun {
		return nil
	}

	for o, err := range p.trash.objects(ctx) {
		if err != nil {
			return err
		}
		if !p.isDue(o.run, o.ModTime, o.ListedAt) {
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

		p.due = append(p.due, dueObject{o, len(files)})
		if len(p.due) == purgeBatchSize {
			if err := p.flush(ctx); err != nil || p.opts.Budget.IsExhausted() {
				return err
			}
		}
	}
	return nil
}

// isDue reports whether the grace period of an object of r has ended. The run has its time by a client's
// clock, and the object by the store's, except that a hard link keeps its old time. Both must be old.
func (p *purge) isDue(r run, modified, now time.Time) bool {
	hasAge := !modified.IsZero() && !now.IsZero()
	age := min(now.Sub(r.started), now.Sub(modified))
	return p.opts.All || (hasAge && age >= cmp.Or(r.gracePeriod, p.opts.GracePeriod))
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
		local.RemoveEmptyParents(p.trash.Dir(), paths)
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
