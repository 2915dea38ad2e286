package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
)

// scanBatchRows is the batch size for rows that are hashed and then discarded. arrow-go allocates a
// whole batch for a file's last rows and another to find its end, so large batches are slow on small files.
const scanBatchRows = 8 << 10

// Verify compares the values of each result's inputs, with deletes applied, and its outputs. It
// hashes every row over all columns and sums the hashes modulo 2^128. For unsorted spliced groups, the row
// order must match too. Failed results are ignored.
//
// The error wraps outcome.ErrIntegrity if the checksums differ. Verify writes nothing.
func (r *Rewriter) Verify(ctx context.Context, tbl *table.Table, results []Result) error {
	cache := r.newCheckCache(ctx, tbl, results, true)
	defer cache.Stop()
	src := datafile.NewSource(tbl).WithCache(cache)

	return parallel.ForEach(ctx, r.opts.Parallel, results, func(ctx context.Context, _ int, res Result) error {
		if res.Err != nil {
			return nil
		}
		return r.verifyGroup(ctx, src, res)
	})
}

func (r *Rewriter) verifyGroup(ctx context.Context, src datafile.Source, res Result) error {
	opts := hashOptions{
		ordered: res.Engine.Name == EngineSplice && len(res.Group.Sorting.Keys) == 0,
		lineage: res.Group.Lineage && src.Table.Metadata().Version() >= 3,
	}

	if err := r.findDroppedRows(ctx, src, &res); err != nil {
		return fmt.Errorf("verify %s: %w", res.Group.Name(), err)
	}

	// Each side reserves its own memory and never waits for the other. They take turns if the
	// budget is too small for both.
	var before checksum
	sides, sidesCtx := errgroup.WithContext(ctx)
	sides.Go(func() (err error) {
		before, err = r.hashInputs(sidesCtx, src, res, opts)
		return err
	})

	// Moved pages carry an input's corruption into the outputs. The input is the file to repair, so its
	// error takes precedence, and a failure of the outputs does not cancel reading it.
	after, outputErr := r.hashOutputs(sidesCtx, src, res, opts)
	if err := cmp.Or(sides.Wait(), outputErr); err != nil {
		return fmt.Errorf("verify %s: %w", res.Group.Name(), err)
	}

	if before != after {
		return fmt.Errorf("verify %s: %w: the inputs hash to %s, the outputs to %s", res.Group.Name(), outcome.ErrIntegrity, before, after)
	}
	return nil
}

func (r *Rewriter) hashInputs(ctx context.Context, src datafile.Source, res Result, opts hashOptions) (checksum, error) {
	opts.footers, opts.dropped = res.footers, res.dropped
	return r.hashGroup(ctx, src, res.Group, opts)
}

// hashOutputs also checks that the outputs have the group's sort order.
func (r *Rewriter) hashOutputs(ctx context.Context, src datafile.Source, res Result, opts hashOptions) (checksum, error) {
	written := res.Group
	written.Files = make([]snapshot.File, 0, len(res.Outputs))
	for _, df := range res.Outputs {
		written.Files = append(written.Files, snapshot.File{
			Data: df, SequenceNumber: src.Table.CurrentSnapshot().SequenceNumber, Applied: deletesForPath(res.Deletes, df.FilePath()),
		})
	}

	if spec := written.OutputTable(src.Table).Spec(); written.SpecID == spec.ID() { // Otherwise each partition is sorted separately.
		opts.order = written.Sorting.Order
	}
	return r.hashGroup(ctx, src, written, opts)
}

// hashOptions specifies what a checksum covers and which sort order the rows must have.
type hashOptions struct {
	ordered, lineage bool
	order            rowsort.Order
	footers          datafile.Footers              // nil if the files have not been inspected
	dropped          map[string]*deletefile.Bitmap // deleted rows found by the rewrite
}

// minVerifiedKeys is the number of equality delete keys that Verify can always afford to load.
const minVerifiedKeys = 1 << 18

// trustedDeletes returns the deleted rows of the files for which Verify trusts the rewrite's result.
// For the other files, iceberg-go applies the deletes, as a third matcher that shares no code with
// equalityCounter and equalityChecker, not even the reader of key columns.
//
// iceberg-go reloads all keys for each data file. After a day of frequent upserts, that multiplies
// the work by thousands. So unless it is cheap, only an evenly spaced sample is checked, sized to
// about double the keys loaded. A file is also trusted if iceberg-go cannot match its keys
// correctly, or if the keys do not fit in memory. Check has then matched them twice.
func trustedDeletes(g planner.Group, opts hashOptions, memory int64) map[string]*deletefile.Bitmap {
	var keys, loaded int64
	for _, d := range snapshot.EqualityDeletes(g.Files) {
		keys += d.File.Count()
	}
	for _, f := range g.Files {
		for _, d := range f.Applied.Equality {
			loaded += d.File.Count()
		}
	}

	out := maps.Clone(opts.dropped)
	for i := 0; i < len(g.Files); i += 1 + int(loaded/max(keys, minVerifiedKeys)) {
		if f := g.Files[i]; (len(f.Applied.Equality) == 0 || opts.footers.HasPlainKeys(f)) && planner.KeyMemory(f.Applied.Equality) <= memory {
			delete(out, f.Data.FilePath())
		}
	}
	return out
}

// hashGroup computes the checksum of a group's rows within its memory budget.
func (r *Rewriter) hashGroup(ctx context.Context, src datafile.Source, g planner.Group, opts hashOptions) (checksum, error) {
	if opts.footers == nil {
		footers, err := datafile.InspectAll(ctx, src, g.Files, r.reserveInspectionMemory)
		if err != nil {
			return checksum{}, err
		}
		opts.footers = footers
	}

	sum := checksum{ordered: opts.ordered}
	order := rowsort.Checker{Order: opts.order}
	var orderErr error
	err := r.withReservedMemory(ctx, planner.Estimate(src.Table, g, opts.footers.Memory(src.Table)), func(budget planner.Budget) error {
		o := datafile.ReadOptions{BatchRows: scanBatchRows, BatchBytes: budget.BatchBytes, Lineage: opts.lineage, TempDir: r.opts.TempDir, Footers: opts.footers, Deleted: trustedDeletes(g, opts, budget.KeyBytes)}
		err := forEachBatch(ctx, src, g.Files, o, func(rec arrow.RecordBatch) {
			sum.addBatch(rec)
			if orderErr == nil {
				orderErr = checkOrder(&order, rec)
			}
		})
		if err != nil && ctx.Err() == nil && !datafile.IsStorageError(err) {
			return cmp.Or(findUnreadable(ctx, src, g.Files, o), err)
		}
		return err
	})
	return sum, errors.Join(err, orderErr)
}

// findUnreadable reads files one at a time, and returns an error that names the first that fails.
func findUnreadable(ctx context.Context, src datafile.Source, files []snapshot.File, o datafile.ReadOptions) error {
	for _, f := range files {
		if err := forEachBatch(ctx, src, []snapshot.File{f}, o, func(arrow.RecordBatch) {}); err != nil {
			return fmt.Errorf("data file %s: %w", f.Data.FilePath(), datafile.WrapReadError(err))
		}
	}
	return nil
}

// forEachBatch reads files and calls visit for each batch.
func forEachBatch(ctx context.Context, src datafile.Source, files []snapshot.File, o datafile.ReadOptions, visit func(arrow.RecordBatch)) error {
	_, batches, err := datafile.Read(ctx, src, files, o)
	if err != nil {
		return err
	}
	for rec, err := range batches {
		if err != nil {
			return err
		}
		visit(rec)
	}
	return nil
}
