package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/trash"
)

// This file has the only calls that remove a file of a table, except for the outputs of a commit that was never sent,
// probes and records. The linter forbids such calls elsewhere (.golangci.yml).
//
// Each method asks about every file again. A deleter has normally asked before, so that costs no request.

// delete deletes the files at paths at once, and returns those that remain, including those that someone else needs.
func (u *otherUsers) delete(ctx context.Context, paths []string) []store.DeleteFailure {
	unused, kept := u.partition(ctx, paths)
	return append(kept, u.storage.WithContext(ctx).TryDelete(ctx, unused)...)
}

// moveToTrash is like delete, but keeps the files in bin for gracePeriod. sizes may be nil.
func (u *otherUsers) moveToTrash(ctx context.Context, bin *trash.Trash, paths []string, sizes fileSizes, gracePeriod time.Duration) []store.DeleteFailure {
	unused, kept := u.partition(ctx, paths)
	if len(unused) == 0 {
		return kept
	}
	return append(kept, bin.Move(ctx, unused, sizes, gracePeriod)...)
}

// deleteUnlessInDoubt is like delete, but moves the files to the trash if a failure may have hidden one of their users.
func (u *otherUsers) deleteUnlessInDoubt(ctx context.Context, paths []string) []store.DeleteFailure {
	unused, kept := u.partition(ctx, paths)
	if u.doubt() == "" {
		return append(kept, u.delete(ctx, unused)...)
	}
	return append(kept, u.moveToTrash(ctx, trash.New(u.storage, u.tbl), unused, nil, trash.DefaultGracePeriod)...)
}

// partition separates the files that nobody else needs from the others.
func (u *otherUsers) partition(ctx context.Context, paths []string) (unused []string, kept []store.DeleteFailure) {
	for _, path := range paths {
		switch who, err := u.of(ctx, path); {
		case err != nil:
			kept = append(kept, store.DeleteFailure{Path: path, Err: err})
		case who != nobody:
			kept = append(kept, store.DeleteFailure{Path: path, Err: fmt.Errorf("%w: %s", errKept, u.explain(ctx, who))})
		default:
			unused = append(unused, path)
		}
	}
	return unused, kept
}

// failureOf returns the error of those remaining files that were not kept on purpose, or nil.
func failureOf(remaining []store.DeleteFailure) error {
	failed := slices.DeleteFunc(slices.Clone(remaining), func(f store.DeleteFailure) bool { return errors.Is(f.Err, errKept) })
	if len(failed) == 0 {
		return nil
	}
	return &store.DeleteError{Failed: failed}
}

// purge deletes the due files of the trash, except for the only copy of a file that the table or someone else needs, and
// for the files that a doubt delays.
func (u *trashUsers) purge(ctx context.Context) (result.Purge, error) {
	o := trash.PurgeOptions{All: u.opts.All, GracePeriod: u.gracePeriod(), DryRun: u.opts.DryRun, Budget: u.opts.Budget}
	o.IsReferenced = func(path string) (bool, error) {
		if o.DryRun && u.opts.MetadataOnly {
			return false, nil
		}
		return u.reference(ctx, path)
	}
	o.MustWait = u.mustWait
	return u.bin.Purge(ctx, o)
}
