package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
	"compactor/internal/tableio"
)

// writerQueueSize is how many batches wait for the writer.
const writerQueueSize = 2

// generalRun rewrites one group with the general engine. It reads the inputs once, in order, and
// splits the stream into outputs.
type generalRun struct {
	rewriter *Rewriter
	tbl      *table.Table
	group    planner.Group
	footers  datafile.Footers
	files    *tableio.Files
	budget   planner.Budget

	writerTable *table.Table // the table as the writer sees it
	schema      *arrow.Schema
	next        func() (arrow.RecordBatch, error, bool)
	pending     arrow.RecordBatch
	splitter    *splitter
	order       rowsort.Checker // checks the order of written rows
	permutation *permutation    // records how sorting moves rows
	rowsRead    int64           // rows passed to the sorter
	layout      *datafile.Layout
	open        *datafile.Writer // nil if iceberg-go writes the output
	outputs     int
	fanout      bool
	done        bool
	rows        int64
	// plainFloats disables dictionary encoding for floating-point columns.
	plainFloats bool
}

// write fills in the result's outputs and row counts. If it fails, the caller deletes the files
// that it created.
func (g *generalRun) write(ctx context.Context, res *Result) error {
	if err := g.prepare(); err != nil {
		return err
	}

	ro := datafile.ReadOptions{
		BatchRows: g.batchRows(), BatchBytes: g.budget.BatchBytes, Lineage: g.group.Lineage && g.tbl.Metadata().Version() >= 3,
		TempDir: g.rewriter.opts.TempDir, Footers: g.footers, Deleted: res.dropped,
	}
	schema, batches, err := datafile.Read(ctx, g.source(), g.group.Files, ro)
	if err != nil {
		return err
	}

	g.schema = schema
	batches = g.checkNaNPatterns(batches)
	useIcebergGo := g.fanout || datafile.NeedsIcebergGoWriter(g.tbl.Schema()) // iceberg-go may reorder the outputs.
	if len(g.order.Order.Keys) > 0 {
		if g.order.Order, err = g.rewriter.withClusterRanks(ctx, g.source(), g.group, g.order.Order, g.footers); err != nil {
			return err
		}
		if !useIcebergGo {
			g.permutation = g.rewriter.permutations.newPermutation(g.group.Rows)
		}
		batches = g.sortRows(ctx, batches)
	}

	next, stop := iter.Pull2(batches)
	defer stop()
	g.next = next
	for !g.done {
		if err := g.writeOutput(ctx, ro.Lineage, res); err != nil {
			return g.annotateError(ctx, ro, err)
		}
	}

	res.ordered, res.permutation = len(g.order.Order.Keys) == 0 && !useIcebergGo, g.permutation.finish()
	return res.tallyOutputs(g.tbl, g.files.Started(), g.rows)
}

func (g *generalRun) source() datafile.Source { return datafile.Source{Table: g.tbl, Files: g.files} }

// prepare chooses the order of the rows, the writer and its view of the table.
func (g *generalRun) prepare() (err error) {
	g.fanout = planner.NeedsFanout(g.tbl, g.group)
	if g.order.Order, err = g.group.WriteOrder(g.tbl); err != nil {
		return err
	}
	if g.writerTable, err = g.rewriter.writerTables.Get(g.tbl, g.group.MetricsModes(g.tbl), g.plainFloats); err != nil {
		return err
	}
	rows, bytes := estimateOutput(g.tbl, g.group)
	g.splitter = newSplitter(g.group.Target(), rows, bytes, g.rowGroupRows(0))
	return nil
}

// batchRows limits a batch to a fraction of an output. The reader also limits it by memory.
func (g *generalRun) batchRows() int {
	rows, bytes := estimateOutput(g.tbl, g.group)
	output := rowsPerTarget(g.group.Target(), rows, bytes)
	return int(min(planner.MaxBatchRows, max(1, output/32, min(planner.MinBatchRows, output/4))))
}

// rowGroupRows returns the row limit of a row group. It is bounded by the table properties or the
// preferred size, by half an output, and by memory if the decoded row width is known.
func (g *generalRun) rowGroupRows(width int64) int64 {
	props := g.tbl.Properties()
	limit := int64(props.GetInt(table.ParquetRowGroupLimitKey, table.ParquetRowGroupLimitDefault))
	rows, bytes := estimateOutput(g.tbl, g.group)
	if usesAutoRowGroups(props) {
		limit = min(limit, preferredRowGroupRows(rows, bytes))
	}
	if !g.fanout {
		limit = min(limit, max(1, rowsPerTarget(g.group.Target(), rows, bytes)/2))
	}
	if width > 0 {
		dictionaries := planner.CountColumns(g.tbl.Schema()) * planner.DictionaryBytes
		free := max(g.budget.WriteBytes/2, g.budget.WriteBytes-dictionaries)
		limit = min(limit, max(1, free/width))
	}
	return max(1, limit)
}

// writeOutput writes one file, or all files of the group if its rows are repartitioned.
func (g *generalRun) writeOutput(ctx context.Context, lineage bool, res *Result) error {
	first, err := g.peek()
	if err != nil || first == nil {
		return err
	}

	g.splitter.groupRows = g.rowGroupRows(max(datafile.AverageRowBytes(first), g.maxDistinctRowBytes()))
	startBytes := g.files.BytesWritten()
	write := g.writeFile
	if g.fanout || datafile.NeedsIcebergGoWriter(g.tbl.Schema()) {
		write = g.writeWithIcebergGo
	}
	added, err := write(ctx, lineage, startBytes)
	if err != nil {
		return fmt.Errorf("write output: %w", err)
	}

	res.Outputs = append(res.Outputs, added...)
	g.splitter.finishFile(g.files.BytesWritten() - startBytes)
	return nil
}

// outputBatches yields batches until the open output is full. iceberg-go's writer runs it on a
// separate goroutine, which ends before the WriteRecords iterator does.
func (g *generalRun) outputBatches(startBytes int64) iter.Seq2[arrow.RecordBatch, error] {
	return func(yield func(arrow.RecordBatch, error) bool) {
		for {
			rec, err := g.peek()
			if err != nil {
				yield(nil, err)
				return
			}
			if rec == nil {
				return
			}
			if !g.fanout {
				g.splitter.observe(g.files.BytesWritten()-startBytes, g.flushedRows())
				if g.splitter.isFull(rec.NumRows()) {
					return
				}
			}

			g.pending = nil
			g.splitter.add(rec.NumRows())
			g.rows += rec.NumRows()
			g.reportProgress()
			if !yield(rec, nil) {
				return
			}
		}
	}
}

// flushedRows returns the rows flushed to the open output, or 0 if iceberg-go writes it.
func (g *generalRun) flushedRows() int64 {
	if g.open == nil {
		return 0
	}
	return g.open.FlushedRows()
}

// peek returns the next batch without consuming it, or nil at the end.
func (g *generalRun) peek() (arrow.RecordBatch, error) {
	for g.pending == nil {
		rec, err, ok := g.next()
		if !ok || err != nil {
			g.done = true
			return nil, err
		}
		if hook := g.rewriter.faults.BeforeWrite; hook != nil {
			rec = hook(rec)
		}
		if err := g.checkBatch(rec); err != nil {
			return nil, err
		}
		if rec.NumRows() == 0 {
			continue
		}
		g.pending = rec
	}
	return g.pending, nil
}

// checkBatch checks a batch's row order and required fields.
func (g *generalRun) checkBatch(rec arrow.RecordBatch) error {
	if err := checkOrder(&g.order, rec); err != nil {
		return err
	}
	return datafile.CheckRequired(rec)
}

func (g *generalRun) reportProgress() {
	done := g.rows
	if len(g.order.Order.Keys) > 0 { // every row is read before the first is written
		done = (g.rowsRead + g.rows) / 2
	}
	g.rewriter.reportProgress(g.group, done, g.splitter.rowsTotal)
}

// maxDistinctRowBytes returns the largest average row size among the input footers.
func (g *generalRun) maxDistinctRowBytes() int64 {
	var width int64
	for _, f := range g.footers {
		width = max(width, f.DistinctRowBytes)
	}
	return width
}

// sortRows returns the stream in the group's sort order. It reads all input before yielding a row.
// Rows that do not fit in memory spill to temporary files, which are deleted when iteration stops.
func (g *generalRun) sortRows(ctx context.Context, in datafile.Rows) datafile.Rows {
	return func(yield func(arrow.RecordBatch, error) bool) {
		s := rowsort.New(rowsort.Options{
			Order: g.order.Order, Memory: g.budget.SortBytes, BatchBytes: g.budget.BatchBytes, BatchRows: g.batchRows(),
			CreateSpillFile: rowsort.TempFiles(g.rewriter.opts.TempDir),
		})
		defer g.rewriter.closeSorter(g.group, s)

		for rec, err := range in {
			if err != nil {
				yield(nil, err)
				return
			}
			g.rowsRead += rec.NumRows()
			g.reportProgress()
			if g.permutation != nil {
				rec = g.permutation.addRowNumbers(rec)
			}
			if err := s.Add(ctx, rec); err != nil {
				yield(nil, g.rewriter.sortError(err))
				return
			}
		}

		for rec, err := range s.Rows(ctx) {
			if err != nil {
				yield(nil, g.rewriter.sortError(err))
				return
			}
			if g.permutation != nil {
				rec = g.permutation.recordRowNumbers(rec)
			}
			if !yield(rec, nil) {
				return
			}
		}
	}
}

// checkOrder checks that rows are sorted, using keys computed independently of the sorter's.
func checkOrder(c *rowsort.Checker, rec arrow.RecordBatch) error {
	row, err := c.Check(rec)
	if err != nil {
		return fmt.Errorf("check order of rows: %w", err)
	}
	if row >= 0 {
		return fmt.Errorf("%w: row %d of the outputs is out of order %s", outcome.ErrIntegrity, row, c.Order)
	}
	return nil
}

// annotateError adds the responsible file to an error. Write and storage errors already identify it.
// A decoding error may not, because files are decoded concurrently, so each input is read again until
// one fails. That is slow, but the group has already failed.
func (g *generalRun) annotateError(ctx context.Context, o datafile.ReadOptions, cause error) error {
	if ctx.Err() != nil || errors.Is(cause, outcome.ErrIntegrity) || errors.Is(cause, errSort) || errors.Is(cause, errMixedNaNs) {
		return cause
	}
	if writeErr := g.files.WriteErr(); writeErr != nil {
		return fmt.Errorf("%w; %w", cause, writeErr)
	}
	if datafile.IsStorageError(cause) {
		return cause
	}

	return cmp.Or(findUnreadable(ctx, g.source(), g.group.Files, o), cause)
}

// checkNaNPatterns disables floating-point dictionaries if a column has NaNs with different bit patterns.
// If rows have already been written, the stream ends with errMixedNaNs instead.
func (g *generalRun) checkNaNPatterns(in datafile.Rows) datafile.Rows {
	if g.plainFloats {
		return in
	}
	return func(yield func(arrow.RecordBatch, error) bool) {
		var patterns datafile.NaNPatterns
		for rec, err := range in {
			for i := 0; err == nil && !g.plainFloats && i < int(rec.NumCols()); i++ {
				if !patterns.Child(i).Observe(rec.Column(i)) {
					continue
				}
				if g.plainFloats = true; g.rows > 0 {
					err = errMixedNaNs
				} else {
					g.writerTable, err = g.rewriter.writerTables.Get(g.tbl, g.group.MetricsModes(g.tbl), true)
				}
			}
			if !yield(rec, err) || err != nil {
				return
			}
		}
	}
}

// errMixedNaNs reports that a group must be written again without floating-point dictionaries.
var errMixedNaNs = errors.New("column has NaNs with different bit patterns")
