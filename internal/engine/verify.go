package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet/audit"
	"compactor/internal/planner"
)

// Verify checks that the outputs of each result have the same rows as its inputs, with deletes applied, and sets
// Result.Verified. It reads the outputs back from the object store with package audit, and compares a checksum of all
// values, which also covers the position of each row unless a sort was not recorded. It compares each output with its
// manifest entry, its statistics, page indexes and Bloom filters, and its sort order. Failed results are ignored.
//
// Rewrite has hashed the inputs, so they are read again only after a mismatch, or if another process rewrote them.
// A row group that the object store has copied is decoded once, in the output, and its range is compared with that of
// its source. With Options.Verify, the source is downloaded and hashed too.
//
// A mismatch can be the fault of an input, because a rewrite moves and copies pages and statistics without decoding
// them. Verify then rewrites the group again, without the files that are corrupt, and without trusting the statistics
// that are wrong. That replaces the result, which may get Skipped files or an Err, as from Rewrite. After any other
// mismatch, such as a corrupt copy of a healthy input, the error wraps outcome.ErrIntegrity.
func (r *Rewriter) Verify(ctx context.Context, tbl *table.Table, results []Result) error {
	return r.forGroups(len(results)).verifyGroups(ctx, tbl, selectResults(results, isAny))
}

func isAny(Result) bool            { return true }
func isUnverified(res Result) bool { return !res.Verified }

// selectResults returns pointers to the successful results for which isSelected returns true.
func selectResults(results []Result, isSelected func(Result) bool) (selected []*Result) {
	for i, res := range results {
		if res.Err == nil && isSelected(res) {
			selected = append(selected, &results[i])
		}
	}
	return selected
}

// verifyGroups does the work of Verify for successful results, Options.Parallel at a time.
func (r *Rewriter) verifyGroups(ctx context.Context, tbl *table.Table, results []*Result) error {
	cache := r.newVerifyCache(ctx, tbl, results)
	defer cache.Stop()
	a, err := r.newAuditor(ctx, datafile.NewSource(tbl).WithCache(cache))
	if err != nil {
		return err
	}

	return parallel.ForEach(ctx, r.opts.Parallel, results, func(ctx context.Context, _ int, res *Result) error {
		defer cache.Release(append(dataFiles(res.Group), outputFiles(*res)...)...)
		if err := r.verifyGroup(ctx, a.forGroup(res.Group), res); err != nil {
			return fmt.Errorf("verify %s: %w", res.Group.Name(), err)
		}
		return nil
	})
}

// verifyGroup verifies one result. It rewrites the group again for as long as a defect of an input explains a mismatch.
// Each time, an input is left out or no longer trusted, so the loop ends.
func (r *Rewriter) verifyGroup(ctx context.Context, a auditor, res *Result) error {
	res.Verified = false
	for res.Err == nil {
		deleted, err := r.checkRowCount(ctx, a, res, res.inputs == nil)
		if err != nil {
			return err
		}

		mismatch := r.compareValues(ctx, a, res, deleted)
		res.inputs = nil
		res.Verified = mismatch == nil
		mayBlameInput := errors.Is(mismatch, outcome.ErrIntegrity) || datafile.IsUnusable(mismatch) || errors.Is(mismatch, errBufferTooLarge)
		if !mayBlameInput || res.rewriter == nil {
			return mismatch
		}

		defects, err := r.findDefects(ctx, a, res, mismatch)
		if err != nil || defects.isEmpty() {
			return errors.Join(mismatch, err)
		}
		if err := res.startOver(ctx, a.tbl, defects); err != nil {
			return err
		}
	}

	if errors.Is(res.Err, outcome.ErrIntegrity) {
		return res.Err
	}
	return context.Cause(ctx)
}

// compareValues compares the outputs of res with its inputs and with their own metadata. deleted has the deleted rows
// of the inputs, as auditDeletedRows returns them, or is nil. After a mismatch, the error wraps outcome.ErrIntegrity.
func (r *Rewriter) compareValues(ctx context.Context, a auditor, res *Result, deleted map[string]*deletefile.Bitmap) (err error) {
	// Each side needs memory for one column chunk, which is at most a row group. A copied row group keeps its size.
	outputBytes := max(defaultMaxRowGroupBytes, maxRowGroupBytes(a.tbl.Properties(), res.Group.Target()))
	for _, df := range res.Outputs {
		outputBytes = max(outputBytes, planner.LargestRowGroup(df))
	}
	if res.permutation != nil && !res.permutation.isReadable() {
		res.permutation = nil
		res.inputs = nil
	}

	// The checksum of the inputs relies on the writer's claims about moved pages and copies. A wrong claim causes a
	// mismatch even if the outputs are right, so only the files themselves can prove a fault.
	if inputs := res.inputs; inputs != nil {
		err := r.withScanPool(ctx, 0, outputBytes, func(pool *parallel.Pool) error {
			a := a
			a.opts.Pool = pool
			a.copies = inputs.copies
			after, err := a.checkOutputs(ctx, res, inputs.unchanged)
			return compareChecksums(inputs.checksum, after, err)
		})
		if !errors.Is(err, outcome.ErrIntegrity) {
			return err
		}
		r.opts.Logger.Info().Err(err).Str("group", res.Group.ID).Msg("the outputs differ from what was expected; reading the inputs again")
	}

	if deleted == nil {
		if deleted, err = r.auditDeletedRows(ctx, a, res.Group.Files, nil); err != nil {
			return err
		}
	}
	return r.withScanPool(ctx, 0, largestRowGroup(res.Group)+outputBytes, func(pool *parallel.Pool) error {
		a.opts.Pool = pool
		return a.compareFiles(ctx, res, deleted)
	})
}

// errStrayRows means that the outputs have rows that do not belong to their partition.
var errStrayRows = fmt.Errorf("%w: the rows of an output contradict its partition", outcome.ErrIntegrity)

// compareChecksums returns the verdict on the outputs, given the results of checkOutputs. It wraps errStrayRows only if
// the outputs have the rows of the inputs.
func compareChecksums(inputs, outputs audit.Checksum, outputErr error) error {
	if outputErr != nil && !errors.Is(outputErr, errStrayRows) {
		return outputErr
	}
	if inputs != outputs {
		return fmt.Errorf("%w: the inputs hash to %s, the outputs to %s", outcome.ErrIntegrity, inputs, outputs)
	}
	return outputErr
}

// compareFiles reads the inputs and the outputs of res concurrently and completely, and compares them. deleted has the
// input rows to leave out, by path.
func (a auditor) compareFiles(ctx context.Context, res *Result, deleted map[string]*deletefile.Bitmap) error {
	var before audit.Checksum
	rows := numberRows(res.Group.Files, deleted, res.ordered || res.permutation != nil)
	sides, sidesCtx := errgroup.WithContext(ctx)
	sides.Go(func() (err error) {
		defer parallel.Recover(&err)
		before, err = a.sumFiles(sidesCtx, res.Group.Files, func(ctx context.Context, file *audit.File, e audit.Entry, sum *audit.Checksum) error {
			return file.AddRows(ctx, rows[e.File.FilePath()].describe(e), sum)
		})
		if err != nil {
			return markUnreadable(fmt.Errorf("data file %w", err))
		}
		return nil
	})

	// Moved pages carry an input's corruption into the outputs. The input is the file to repair, so its
	// error takes precedence, and a failure of the outputs does not cancel reading it.
	after, outputErr := a.checkOutputs(sidesCtx, res, nil)
	if err := sides.Wait(); err != nil {
		return err //nolint:wrapcheck // The goroutine wraps its error.
	}
	return compareChecksums(before, after, outputErr)
}

// sumFiles returns the checksum of files. It opens several at once, and calls add to add the rows of each to a checksum.
func (a auditor) sumFiles(
	ctx context.Context, files []snapshot.File, add func(context.Context, *audit.File, audit.Entry, *audit.Checksum) error,
) (sum audit.Checksum, _ error) {
	parts := make([]audit.Checksum, len(files))
	err := parallel.ForEach(ctx, a.opts.Pool.Workers(), files, func(ctx context.Context, i int, f snapshot.File) error {
		return a.open(f, func(file *audit.File, e audit.Entry) error { return add(ctx, file, e, &parts[i]) })
	})
	for _, part := range parts {
		sum.Add(part)
	}
	return sum, err
}

// checkOutputs compares the outputs of res with their metadata, and returns the checksum of their rows. It omits the
// values in unchanged, which may be nil. The checksum is also valid if the error wraps errStrayRows.
func (a auditor) checkOutputs(ctx context.Context, res *Result, unchanged *audit.Unchanged) (audit.Checksum, error) {
	// A row gets the number that it had among the inputs. That also verifies the recorded sort, on which a rebase relies.
	var outputs []snapshot.File
	var first int64
	numberings := make(map[string]*audit.Numbering)
	for _, df := range res.Outputs {
		outputs = append(outputs, snapshot.File{Data: df, SequenceNumber: a.tbl.CurrentSnapshot().SequenceNumber})
		if res.permutation != nil {
			numberings[df.FilePath()] = &audit.Numbering{First: first, Translate: res.permutation.inputRows}
		} else if res.ordered {
			numberings[df.FilePath()] = &audit.Numbering{First: first}
		}
		first += df.Count()
	}

	var sortKeys []audit.SortKey
	for _, k := range res.Group.Sorting.Keys {
		if k.Curve != nil { // Files record no curve.
			break
		}
		sortKeys = append(sortKeys, audit.SortKey{FieldID: k.FieldID, Transform: k.Transform, Descending: k.Descending, NullsFirst: k.NullsFirst})
	}

	var stray atomic.Pointer[error]
	a.opts.TrustFooter = true // The writer has held the footer in memory too.
	sum, err := a.sumFiles(ctx, outputs, func(ctx context.Context, file *audit.File, e audit.Entry, part *audit.Checksum) error {
		e.SortKeys = sortKeys
		e.Numbering = numberings[e.File.FilePath()]
		e.Unchanged = unchanged
		err := checkOutput(ctx, file, e, part)
		if errors.Is(err, errStrayRows) {
			stray.Store(&err)
			return nil
		}
		return err
	})
	switch {
	case errors.Is(err, audit.ErrCorrupt), errors.Is(err, audit.ErrUnsupported): // Do not wrap err, which would suggest that the table is corrupt.
		return sum, fmt.Errorf("%w: output %s", outcome.ErrIntegrity, err.Error())
	case err != nil:
		return sum, fmt.Errorf("output %w", err)
	case stray.Load() != nil:
		return sum, *stray.Load()
	}
	return sum, nil
}

// checkOutput reads one output file, adds its rows to sum, and compares the file with its manifest entry e and its own
// metadata. If the file contradicts them, the error wraps outcome.ErrIntegrity.
func checkOutput(ctx context.Context, file *audit.File, e audit.Entry, sum *audit.Checksum) error {
	report, err := file.Check(ctx, e, sum)
	other := slices.IndexFunc(report.Mismatches, func(m audit.Mismatch) bool { return m.Subject != audit.Partition })
	switch {
	case err != nil:
		return err
	case file.Size() != e.File.FileSizeBytes():
		return fmt.Errorf("%w: it has %d bytes, not %d", outcome.ErrIntegrity, file.Size(), e.File.FileSizeBytes())
	case other >= 0:
		return fmt.Errorf("%w: its rows contradict the %s", outcome.ErrIntegrity, report.Mismatches[other].Detail)
	case len(report.Mismatches) > 0:
		return fmt.Errorf("%w: %s in %s", errStrayRows, report.Mismatches[0].Detail, e.File.FilePath())
	}
	return nil
}
