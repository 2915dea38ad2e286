package gc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Recheck reads what was committed since Find, so that DeleteBatch keeps the files that are referenced now. Call it
// after each acquisition of the claim, with tbl loaded under that claim. Writers that use the claim cannot commit until
// it is released, and their earlier commits are visible in tbl.
//
// After an error, nothing more may be deleted, because the references can be incomplete. Every later call returns the
// same error.
func (o *Orphans) Recheck(ctx context.Context, tbl *table.Table) error {
	if o.recheckErr == nil {
		o.recheckErr = o.recheck(ctx, tbl)
	}
	return o.recheckErr
}

// recheck does the work of Recheck. It adds the files that tbl references to o.refs, and fails if deleting has become
// unsafe since Find.
func (o *Orphans) recheck(ctx context.Context, tbl *table.Table) error {
	// The table's properties and location may have changed since planning.
	if err := o.openForDelete(ctx, tbl); err != nil {
		return err
	}
	if tablepath.ParseDir(tbl.Location()) != o.refs.roots[0] {
		return fmt.Errorf("the table moved to %s since its files were listed: %w", tbl.Location(), outcome.ErrSkipped)
	}

	// Track the new references by loose hash too, because a writer may spell a planned file's path differently.
	if o.refs.added == nil {
		o.refs.added = map[uint64]struct{}{}
	}
	if err := o.refs.load(ctx, tbl); err != nil {
		return fmt.Errorf("read references of %s under the claim: %w", tablename.Of(tbl), err)
	}
	if i := slices.IndexFunc(o.unanswered, o.isReferenced); i >= 0 {
		return fmt.Errorf("another writer added %s to the table after a request to delete it was canceled, and the object store may "+
			"have executed that request; run %s: %w", o.unanswered[i].Path, textfmt.Command(ctx, "check", tablename.Of(tbl)), outcome.ErrIntegrity)
	}
	return o.history.checkLostRefs(ctx, tbl, o.storage, o.lostRefs, o.opts.AcceptLostRefs)
}

// isReferenced reports whether file, which Find took for an orphan, has since been added to the table under any
// spelling of its path. It knows the commits up to the latest Recheck.
func (o *Orphans) isReferenced(file result.OrphanFile) bool {
	p := tablepath.Parse(file.Path)
	_, referenced := o.refs.files[p.Hash()]
	_, isAlias := lookupLoose(o.refs.added, p)
	return referenced || isAlias
}

// DeleteBatch deletes the next batch of up to 1,000 orphans, except those that the latest Recheck has found to be
// referenced. The caller must have held the claim since that Recheck, and must keep it until deadline. A call may
// delete nothing, so repeat it while IsReady is true and the delete budget lasts.
//
// It returns the deletes that failed or reached the deadline, which are not attempted again. It also returns an error
// if the whole batch failed and more orphans remain.
//
// If ctx ends, the rest of the batch stays queued, and the error wraps the cause. The next batch is then half as large,
// so that a slow object store can finish it.
func (o *Orphans) DeleteBatch(ctx context.Context, deadline time.Time) ([]store.DeleteFailure, error) {
	// Fill the batch, and drop the files that were referenced since planning. Checking one batch at a time makes the
	// time under the claim independent of the number of orphans.
	if len(o.batch) == 0 && o.opts.GracePeriod == 0 { // Otherwise only CopyToTrash may fill the batch.
		o.batch = o.orphans.takeBlock()
	}

	before := len(o.batch)
	o.batch = slices.DeleteFunc(o.batch, o.spare)
	o.rep.NewlyReferenced += before - len(o.batch)

	batch := o.batch[:o.opts.Budget.Reserve(min(len(o.batch), o.batchSize))]
	if len(batch) == 0 {
		return nil, nil // The whole batch is referenced now, or another table used the rest of the budget.
	}

	// Delete the files. The requests must end by the deadline, after which the claim is no longer certain.
	paths := make([]string, len(batch))
	for i, file := range batch {
		paths[i] = file.Path
	}
	deleteCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if o.dropDeleted(deleteCtx, paths) {
		o.opts.Budget.refund(len(paths))
		return nil, nil // The lookups took time, so the claim must be verified again.
	}

	causes := map[string]error{}
	for _, f := range o.others.delete(deleteCtx, paths) {
		causes[f.Path] = f.Err
	}

	var failures []store.DeleteFailure
	var remaining []result.OrphanFile
	for _, file := range batch {
		if cause := causes[file.Path]; cause != nil {
			failures = append(failures, store.DeleteFailure{Path: file.Path, Err: cause})
			remaining = append(remaining, file)
			continue
		}
		o.rep.Deleted++
		o.rep.Bytes += file.Bytes
		o.log.Debug().Str("path", file.Path).Bool("in_trash", o.opts.GracePeriod > 0).Msg("orphan removed")
	}
	o.batch = o.batch[len(batch):]

	// A canceled request may or may not have been executed. Queue its files again, and remember them: Recheck must
	// notice if a writer commits one of them, and Close must keep their copies in the trash.
	if ctx.Err() != nil {
		o.unanswered = append(o.unanswered, remaining...)
		o.batch = append(remaining, o.batch...)
		o.batchSize = max(1, len(batch)/2)
		o.opts.Budget.refund(len(remaining))
		return nil, fmt.Errorf("delete orphans of %s: %w", tablename.Of(o.tbl), context.Cause(ctx))
	}
	o.batchSize = min(2*o.batchSize, fileBlockSize)
	o.rep.Failed += len(failures)
	o.undeleted = append(o.undeleted, failures...)
	o.opts.reportProgress(o.rep.Deleted+o.rep.Failed, o.planned-o.rep.NewlyReferenced)

	// If a whole batch fails, the remaining batches would probably fail too.
	if len(failures) == len(batch) && o.Remaining() > 0 {
		return failures, fmt.Errorf("delete orphans of %s: stopped because a whole batch of %d failed: %w", tablename.Of(o.tbl), len(batch),
			outcome.WithClass(outcome.ErrPartial, nil, failures[0].Err))
	}
	return failures, nil
}

// dropDeleted checks whether a concurrent run has already deleted files at paths, which are about to be deleted. It
// drops such files from o.batch and from the counts, and reports whether it has found any. Deleting a missing file
// succeeds, so both runs would otherwise count it.
//
// Runs delete in the same order, so the other paths are looked up only if the first is missing. This run's copies of
// the dropped files stay in the trash, because they may be the only copies.
func (o *Orphans) dropDeleted(ctx context.Context, paths []string) bool {
	if len(o.unanswered) > 0 {
		return false // This run may have deleted them.
	}
	if _, missing, _ := statFiles(ctx, o.storage, paths[:1]); len(missing) == 0 {
		return false
	}

	_, missing, _ := statFiles(ctx, o.storage, paths[1:]) // A failure only makes the counts inexact.
	missing[paths[0]] = true
	o.batch = slices.DeleteFunc(o.batch, func(file result.OrphanFile) bool {
		if missing[file.Path] {
			o.uncount(file)
		}
		return missing[file.Path]
	})
	return true
}

// uncount subtracts a file from the number and size of the orphans that were found, because it has turned out to be
// gone, to be in an archive storage class, or to be in use by another table.
func (o *Orphans) uncount(file result.OrphanFile) {
	o.planned--
	o.rep.Found--
	o.rep.FoundBytes -= file.Bytes
}

// AbortUploads aborts the abandoned multipart uploads in the listed directories, such as those of a killed run. An
// upload counts as abandoned once it has reached the minimum age of an orphan. A dry run only lists the uploads. An
// error appears in the report but does not fail the step, because vended credentials rarely allow listing uploads.
func (o *Orphans) AbortUploads() {
	for _, root := range o.rep.Roots {
		minAge := o.opts.OlderThan
		if !o.opts.Cutoff.IsZero() {
			minAge = max(minAge, time.Since(o.opts.Cutoff))
		}

		aborted, err := o.storage.AbortUploads(root, minAge, o.opts.DryRun)
		if err != nil {
			o.log.Debug().Err(err).Msg("unfinished uploads may remain")
			o.rep.UploadErr = cmp.Or(o.rep.UploadErr, err)
		}
		o.rep.Uploads = append(o.rep.Uploads, aborted...)
	}
}
