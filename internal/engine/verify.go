package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet/audit"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

// auditor reads the files of a table for the checks of a rewrite. It uses package audit, a Parquet reader that shares
// no code with the writer, so that it does not repeat the writer's bugs.
type auditor struct {
	tbl     *table.Table
	storage iceio.IO
	opts    audit.Options
}

// newAuditor returns an auditor for the files of src. A read fails if it needs a single buffer that is larger than both
// Options.Memory and twice the memory that each concurrent group may use.
func (r *Rewriter) newAuditor(ctx context.Context, src datafile.Source) (auditor, error) {
	limit := max(r.opts.Memory, 2*r.groupShare())
	reserve := func(bytes int64) (func(), error) {
		if bytes > limit {
			return nil, fmt.Errorf("checking it needs a buffer of %d bytes; raise --memory", bytes)
		}
		return func() {}, nil
	}
	o := audit.Options{NameMapping: src.Table.Metadata().NameMapping(), ReserveChunk: reserve, ReservePages: reserve, ReserveRows: reserve}
	storage, err := src.Open(ctx)
	return auditor{tbl: src.Table, storage: storage, opts: o}, err
}

// open opens the data or equality delete file f, calls use with the file and its manifest entry, and closes the file.
// An error names the file.
func (a auditor) open(f snapshot.File, use func(*audit.File, audit.Entry) error) error {
	e := audit.Entry{File: f.Data, FirstRowID: f.FirstRowID, Sequence: f.SequenceNumber}
	if f.Data.ContentType() == iceberg.EntryContentData {
		e.Spec = a.tbl.Metadata().PartitionSpecByID(int(f.Data.SpecID()))
	}

	err := tableio.WithFile(a.storage, f.Data.FilePath(), func(in io.ReaderAt, size int64) error {
		file, err := audit.Open(in, size, a.opts)
		if err != nil {
			return err
		}
		return use(file, e)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", f.Data.FilePath(), err)
	}
	return nil
}

// Verify checks that the outputs of each result have the same rows as its inputs, with deletes applied. It reads both
// with package audit, and compares a checksum of all values. Unless the rows were sorted, their order must match too.
// It also compares each output with its manifest entry, its statistics, page indexes and Bloom filters, and its sort
// order. Failed results are ignored.
//
// The error wraps outcome.ErrIntegrity after a mismatch. Verify writes nothing.
func (r *Rewriter) Verify(ctx context.Context, tbl *table.Table, results []Result) error {
	cache := r.newCheckCache(ctx, tbl, results, true)
	defer cache.Stop()
	a, err := r.newAuditor(ctx, datafile.NewSource(tbl).WithCache(cache))
	if err != nil {
		return err
	}

	worker := r.forGroups(len(results))
	return parallel.ForEach(ctx, worker.opts.Parallel, results, func(ctx context.Context, _ int, res Result) error {
		if res.Err != nil {
			return nil
		}
		return worker.verifyGroup(ctx, a, res, nil)
	})
}

// verifyGroup does the work of Verify for one result. deleted has the deleted rows of its inputs, as auditDeletedRows
// returns them. If it is nil, verifyGroup finds those rows itself.
func (r *Rewriter) verifyGroup(ctx context.Context, a auditor, res Result, deleted map[string]*deletefile.Bitmap) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("verify %s: %w", res.Group.Name(), err)
		}
	}()
	if deleted == nil {
		if deleted, err = r.auditDeletedRows(ctx, a, res.Group.Files, nil); err != nil {
			return err
		}
	}
	a.opts.Schema = a.tbl.Schema()
	if hasLineage(a.tbl, res.Group) {
		a.opts.Schema = iceberg.SchemaWithRowLineage(a.opts.Schema)
	}

	// The inputs and the outputs are read concurrently. Each needs memory for one column chunk, which is at most a row
	// group.
	least := largestRowGroup(res.Group) + max(defaultMaxRowGroupBytes, maxRowGroupBytes(a.tbl.Properties(), res.Group.Target()))
	return r.withScanPool(ctx, 0, least, func(pool *parallel.Pool) error {
		a.opts.Pool = pool
		return a.compareSides(ctx, res, deleted)
	})
}

// compareSides computes the checksums of the inputs and the outputs of res concurrently, and checks the outputs against
// their metadata. deleted has the input rows to leave out, by path. After a mismatch, the error wraps
// outcome.ErrIntegrity.
func (a auditor) compareSides(ctx context.Context, res Result, deleted map[string]*deletefile.Bitmap) error {
	before := audit.Checksum{Ordered: res.ordered}
	after := audit.Checksum{Ordered: res.ordered}
	sides, sidesCtx := errgroup.WithContext(ctx)
	sides.Go(func() (err error) {
		defer parallel.Recover(&err)
		return a.sumInputs(sidesCtx, res.Group, deleted, &before)
	})

	// Moved pages carry an input's corruption into the outputs. The input is the file to repair, so its
	// error takes precedence, and a failure of the outputs does not cancel reading it.
	outputErr := a.checkOutputs(sidesCtx, res, &after)
	if err := cmp.Or(sides.Wait(), outputErr); err != nil {
		return err
	}
	if before != after {
		return fmt.Errorf("%w: the inputs hash to %s, the outputs to %s", outcome.ErrIntegrity, before, after)
	}
	return nil
}

// sumInputs adds the rows of g's files to the checksum sum, except for those in deleted.
func (a auditor) sumInputs(ctx context.Context, g planner.Group, deleted map[string]*deletefile.Bitmap, sum *audit.Checksum) error {
	err := a.sumFiles(ctx, g.Files, deleted, sum, func(ctx context.Context, file *audit.File, e audit.Entry, part *audit.Checksum) error {
		return file.AddRows(ctx, e, part)
	})
	if err != nil {
		return fmt.Errorf("data file %w", err)
	}
	return nil
}

// sumFiles adds the rows of files to the checksum sum. It opens several files at once, and calls add to compute the
// checksum of each, with an audit.Entry that marks the file's rows in deleted as deleted. The checksums are combined in
// the order of files.
func (a auditor) sumFiles(
	ctx context.Context, files []snapshot.File, deleted map[string]*deletefile.Bitmap, sum *audit.Checksum,
	add func(context.Context, *audit.File, audit.Entry, *audit.Checksum) error,
) error {
	parts := make([]audit.Checksum, len(files))
	err := parallel.ForEach(ctx, a.opts.Pool.Workers(), files, func(ctx context.Context, i int, f snapshot.File) error {
		parts[i].Ordered = sum.Ordered
		return a.open(f, func(file *audit.File, e audit.Entry) error {
			if rows := deleted[f.Data.FilePath()]; rows.Count > 0 {
				e.IsDeleted = rows.Contains
			}
			return add(ctx, file, e, &parts[i])
		})
	})
	*sum = sum.Concat(parts...)
	return err
}

// checkOutputs compares the outputs of res with their metadata, and adds their rows to the checksum sum. It leaves out
// the rows that a rebase has deleted through res.Deletes.
func (a auditor) checkOutputs(ctx context.Context, res Result, sum *audit.Checksum) error {
	var outputs []snapshot.File
	for _, df := range res.Outputs {
		outputs = append(outputs, snapshot.File{
			Data: df, SequenceNumber: a.tbl.CurrentSnapshot().SequenceNumber, Applied: deletesForPath(res.Deletes, df.FilePath()),
		})
	}
	deleted, err := readDeletedRows(ctx, a.storage, outputs, auditDeletes)
	if err != nil {
		return err
	}

	var sortKeys []audit.SortKey
	for _, k := range res.Group.Sorting.Keys {
		if k.Curve != nil { // Files record no curve.
			break
		}
		sortKeys = append(sortKeys, audit.SortKey{FieldID: k.FieldID, Transform: k.Transform, Descending: k.Descending, NullsFirst: k.NullsFirst})
	}

	err = a.sumFiles(ctx, outputs, deleted, sum, func(ctx context.Context, file *audit.File, e audit.Entry, part *audit.Checksum) error {
		e.SortKeys = sortKeys
		return checkOutput(ctx, file, e, part)
	})
	if err != nil {
		return fmt.Errorf("output %w", err)
	}
	return nil
}

// checkOutput reads one output file, adds its rows to sum, and compares the file with its manifest entry e and its own
// metadata. If the file is corrupt or contradicts them, the error wraps outcome.ErrIntegrity.
func checkOutput(ctx context.Context, file *audit.File, e audit.Entry, sum *audit.Checksum) error {
	switch report, err := file.Check(ctx, e, sum); {
	case errors.Is(err, audit.ErrCorrupt): // Do not wrap err, which would suggest that the table is corrupt.
		return fmt.Errorf("%w: %s", outcome.ErrIntegrity, err.Error())
	case err != nil:
		return err
	case file.Size() != e.File.FileSizeBytes():
		return fmt.Errorf("%w: it has %d bytes, not %d", outcome.ErrIntegrity, file.Size(), e.File.FileSizeBytes())
	case len(report.Mismatches) > 0:
		return fmt.Errorf("%w: its rows contradict the %s; compactor check --read-data shows whether an input has the same defect",
			outcome.ErrIntegrity, report.Mismatches[0].Detail)
	}
	return nil
}
