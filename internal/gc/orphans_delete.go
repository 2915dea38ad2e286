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

// Recheck adds the references of tbl, which must have been loaded under the claim. Writers that use the
// claim cannot commit until it is released, and their earlier commits are visible in tbl. An error is
// final, because it can leave the references incomplete.
func (s *Orphans) Recheck(ctx context.Context, tbl *table.Table) error {
	if s.recheckErr == nil {
		s.recheckErr = s.recheck(ctx, tbl)
	}
	return s.recheckErr
}

func (s *Orphans) recheck(ctx context.Context, tbl *table.Table) error {
	// The table's properties and location may have changed since planning.
	if err := s.openForDelete(ctx, tbl); err != nil {
		return err
	}
	if tablepath.ParseDir(tbl.Location()) != s.refs.roots[0] {
		return fmt.Errorf("the table moved to %s since its files were listed: %w", tbl.Location(), outcome.ErrSkipped)
	}

	if s.refs.added == nil {
		s.refs.added = map[uint64]struct{}{}
	}
	if err := s.refs.load(ctx, tbl); err != nil {
		return fmt.Errorf("read references of %s under the claim: %w", tablename.Of(tbl), err)
	}
	if i := slices.IndexFunc(s.unanswered, s.isReferenced); i >= 0 {
		return fmt.Errorf("another writer added %s to the table after a request to delete it was canceled, and the object store may "+
			"have executed that request; run compactor check %s: %w", s.unanswered[i].Path, textfmt.ShellQuote(tablename.Of(tbl)), outcome.ErrIntegrity)
	}
	return s.history.checkLostRefs(ctx, tbl, s.storage, s.opts.AcceptLostRefs)
}

// isReferenced reports whether a file was referenced since planning, under any spelling.
func (s *Orphans) isReferenced(o result.OrphanFile) bool {
	p := tablepath.Parse(o.Path)
	_, referenced := s.refs.files[p.Hash()]
	_, isAlias := lookupLoose(s.refs.added, p)
	return referenced || isAlias
}

// DeleteBatch deletes the next batch of orphans. The claim of the latest Recheck must be held until
// deadline. It returns the deletes that failed or reached the deadline, which are not attempted again.
//
// If ctx ends, the rest of the batch stays in the plan and the error wraps the cause. Later
// batches are then smaller, so that a slow object store can finish them.
func (s *Orphans) DeleteBatch(ctx context.Context, deadline time.Time) ([]store.DeleteFailure, error) {
	// Fill the batch, and drop the files that were referenced since planning. Checking one batch at a time makes the
	// time under the claim independent of the number of orphans.
	if len(s.batch) == 0 && s.opts.GracePeriod == 0 { // Otherwise only Stage may fill the batch.
		s.batch = s.orphans.takeBlock()
	}

	before := len(s.batch)
	s.batch = slices.DeleteFunc(s.batch, s.spare)
	s.rep.NewlyReferenced += before - len(s.batch)

	batch := s.batch[:s.opts.Budget.Reserve(min(len(s.batch), s.batchSize))]
	if len(batch) == 0 {
		return nil, nil // The whole batch is referenced now, or another table used the rest of the budget.
	}

	paths := make([]string, len(batch))
	for i, o := range batch {
		paths[i] = o.Path
	}
	deleteCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if s.dropDeleted(deleteCtx, paths) {
		s.opts.Budget.refund(len(paths))
		return nil, nil // The lookups took time, so the claim must be verified again.
	}

	causes := map[string]error{}
	for _, f := range s.storage.TryDelete(deleteCtx, paths) {
		causes[f.Path] = f.Err
	}

	var failures []store.DeleteFailure
	var remaining []result.OrphanFile
	for _, o := range batch {
		if cause := causes[o.Path]; cause != nil {
			failures = append(failures, store.DeleteFailure{Path: o.Path, Err: cause})
			remaining = append(remaining, o)
			continue
		}
		s.rep.Deleted++
		s.rep.Bytes += o.Bytes
		s.log.Debug().Str("path", o.Path).Bool("in_trash", s.opts.GracePeriod > 0).Msg("orphan removed")
	}
	s.batch = s.batch[len(batch):]

	if ctx.Err() != nil {
		s.unanswered = append(s.unanswered, remaining...)
		s.batch = append(remaining, s.batch...)
		s.batchSize = max(1, len(batch)/2)
		s.opts.Budget.refund(len(remaining))
		return nil, fmt.Errorf("delete orphans of %s: %w", tablename.Of(s.tbl), context.Cause(ctx))
	}
	s.batchSize = min(2*s.batchSize, fileBlockSize)
	s.rep.Failed += len(failures)
	s.opts.reportProgress(s.rep.Deleted+s.rep.Failed, s.planned-s.rep.NewlyReferenced)

	// If a whole batch fails, the remaining batches would probably fail too.
	if len(failures) == len(batch) && s.Remaining() > 0 {
		return failures, fmt.Errorf("delete orphans of %s: stopped because a whole batch of %d failed: %w", tablename.Of(s.tbl), len(batch),
			outcome.WithClass(outcome.ErrPartial, nil, failures[0].Err))
	}
	return failures, nil
}

// dropDeleted takes out of the batch the files at paths that a concurrent run has deleted, and reports whether
// there were any. Deleting a missing file succeeds, so both runs would count it. Runs delete in the same order,
// so the first file shows whether the others are worth a request. Copies in the trash stay: they may be the only ones.
func (s *Orphans) dropDeleted(ctx context.Context, paths []string) bool {
	if len(s.unanswered) > 0 {
		return false // This run may have deleted them.
	}
	if _, missing, _ := statFiles(ctx, s.storage, paths[:1]); len(missing) == 0 {
		return false
	}

	_, missing, _ := statFiles(ctx, s.storage, paths[1:]) // A failure only makes the counts inexact.
	missing[paths[0]] = true
	s.batch = slices.DeleteFunc(s.batch, func(o result.OrphanFile) bool {
		if missing[o.Path] {
			s.uncount(o)
		}
		return missing[o.Path]
	})
	return true
}

// uncount takes a file out of the totals of the plan.
func (s *Orphans) uncount(o result.OrphanFile) {
	s.planned--
	s.rep.Found--
	s.rep.FoundBytes -= o.Bytes
}

// AbortUploads aborts abandoned multipart uploads, such as those of a killed run, or only lists them in a dry run.
// An error is reported but does not fail the step: vended credentials rarely allow listing uploads.
func (s *Orphans) AbortUploads() {
	for _, root := range s.rep.Roots {
		minAge := s.opts.OlderThan
		if !s.opts.Cutoff.IsZero() {
			minAge = max(minAge, time.Since(s.opts.Cutoff))
		}

		aborted, err := s.storage.AbortUploads(root, minAge, s.opts.DryRun)
		if err != nil {
			s.log.Debug().Err(err).Msg("unfinished uploads may remain")
			s.rep.UploadErr = cmp.Or(s.rep.UploadErr, err)
		}
		s.rep.Uploads = append(s.rep.Uploads, aborted...)
	}
}
