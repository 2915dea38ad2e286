package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/trash"
)

// IsReady reports whether DeleteBatch has files to delete now. If the trash is used, that requires files that
// CopyToTrash has already copied.
func (o *Orphans) IsReady() bool {
	return len(o.batch) > 0 || (o.opts.GracePeriod == 0 && o.orphans.count > 0)
}

// NeedsCopy reports whether CopyToTrash must copy more orphans to the trash before DeleteBatch can continue. It is
// false if no orphans remain, or if the delete budget is exhausted.
func (o *Orphans) NeedsCopy() bool {
	return !o.IsReady() && o.Remaining() > 0 && !o.opts.Budget.IsExhausted()
}

// CopyToTrash copies the next chunk of orphans to the trash, so that DeleteBatch can delete them. It needs no claim, so
// the time that writers wait does not depend on the size of the files.
//
// It returns the files that could not be copied, and also an error if the whole chunk failed. Those files are not
// deleted, not even on a full store: an orphan may belong to a slow write that is not yet committed, so it must remain
// restorable.
func (o *Orphans) CopyToTrash(ctx context.Context) (failures []store.DeleteFailure, _ error) {
	// Select a chunk. Copy no more files than the budget allows to be deleted.
	for o.orphans.count > 0 && len(o.unstaged) < trash.MaxChunkFiles {
		o.unstaged = append(o.unstaged, o.orphans.takeBlock()...)
	}
	affordable := o.opts.Budget.available(len(o.unstaged))
	chunk := o.unstaged[:o.trash.ChunkLen(affordable, func(i int) int64 { return o.unstaged[i].Bytes })]
	if len(chunk) == 0 {
		return nil, nil // Another table has used the rest of the budget.
	}

	objects := make([]store.Object, len(chunk))
	for i, file := range chunk {
		objects[i] = store.Object{Path: file.Path, Size: file.Bytes}
	}
	causes, err := o.trash.Add(ctx, objects, o.opts.GracePeriod)
	if err != nil {
		return nil, o.stagingError(err)
	}
	o.unstaged = o.unstaged[len(chunk):]

	// Only a file that can be restored may enter the batch to delete.
	for _, file := range chunk {
		switch cause := causes[file.Path]; {
		case cause == nil:
			o.batch = append(o.batch, file)
		case ctx.Err() != nil:
			o.unstaged = append(o.unstaged, file)
		case errors.Is(cause, store.ErrArchived): // The listing did not show it.
			o.archived++
			o.uncount(file)
		default:
			failures = append(failures, store.DeleteFailure{Path: file.Path, Err: cause})
		}
	}
	o.rep.Failed += len(failures)

	// If a whole chunk fails, the remaining chunks would probably fail too.
	if len(failures) == len(chunk) {
		return failures, o.stagingError(failures[0].Err)
	}
	return failures, context.Cause(ctx)
}

// stagingError returns the ErrPartial for orphans that cannot be copied to the trash because of cause, with advice.
func (o *Orphans) stagingError(cause error) error {
	return outcome.Mark(outcome.ErrPartial,
		fmt.Errorf("move orphans of %s: %w; to delete them at once, set orphans.grace_period to 0", tablename.Of(o.tbl), cause))
}

// Close completes the report after the last DeleteBatch. It also deletes needless copies from the trash: those of files
// that CopyToTrash has copied, but for which no delete was ever sent, or whose delete the store has rejected.
func (o *Orphans) Close(ctx context.Context) {
	o.rep.Left = o.Remaining()
	if o.trash.Run() == "" {
		return
	}
	if o.rep.Deleted+o.rep.Failed+len(o.unanswered) > 0 {
		o.rep.Trash.Run = o.trash.Run()
		o.rep.Trash.Due = o.trash.Due()
		o.rep.Trash.CopyCause = o.trash.CopyCause()
	}

	mayBeDeleted := map[string]bool{}
	for _, file := range o.unanswered {
		mayBeDeleted[file.Path] = true
	}
	var unused []string
	for _, file := range slices.Concat(o.spared, o.batch) {
		if !mayBeDeleted[file.Path] {
			unused = append(unused, file.Path)
		}
	}
	o.trash.Withdraw(ctx, unused)
	o.trash.WithdrawRejected(ctx, slices.DeleteFunc(o.undeleted, func(f store.DeleteFailure) bool { return mayBeDeleted[f.Path] }))
}

// spare reports whether file, which Find took for an orphan, must be kept because a later commit references it. It
// remembers such a file, so that Close removes its copy from the trash.
func (o *Orphans) spare(file result.OrphanFile) bool {
	if !o.isReferenced(file) {
		return false
	}
	o.spared = append(o.spared, file)
	return true
}
