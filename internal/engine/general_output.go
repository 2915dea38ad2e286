package engine

import (
	"context"
	"fmt"
	"iter"
	"math"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/planner"
	"compactor/internal/tableio"
)

// writeFile writes batches to one output until it is full.
func (g *generalRun) writeFile(ctx context.Context, lineage bool, startBytes int64) (added []iceberg.DataFile, err error) {
	if g.layout == nil {
		if g.layout, err = datafile.NewLayout(g.writerTable, g.group.Sorting, lineage); err != nil {
			return nil, err
		}
	}

	storage, err := g.files.Open(ctx, g.tbl)
	if err != nil {
		return nil, err
	}
	path, err := outputPath(g.tbl, g.group, g.outputs)
	if err != nil {
		return nil, err
	}
	g.outputs++

	file, err := g.layout.Create(storage, path, g.splitter.groupRows, g.group.Target().Size/4, g.pending)
	if err != nil {
		return nil, err
	}
	g.open = file
	defer func() { g.open = nil }()

	if err := g.writeBatches(ctx, file, startBytes); err != nil {
		file.Abort()
		return nil, err
	}
	df, err := file.Close(outputPartition(g.tbl, g.group))
	if err != nil {
		return nil, err
	}
	return []iceberg.DataFile{df}, nil
}

func (g *generalRun) writeBatches(ctx context.Context, file *datafile.Writer, startBytes int64) error {
	for rec, err := range g.outputBatches(startBytes) {
		if err != nil {
			return err
		}
		err = file.Write(ctx, rec)
		if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("write output: %w", context.Cause(ctx))
		}
	}
	return nil
}

// writeWithIcebergGo writes outputs with iceberg-go. It is used to repartition rows after partition
// evolution, and for column types whose metrics only iceberg-go computes.
func (g *generalRun) writeWithIcebergGo(ctx context.Context, lineage bool, startBytes int64) ([]iceberg.DataFile, error) {
	size := int64(math.MaxInt64 / 2) // The splitter chooses the file boundaries.
	if g.fanout {
		size = g.group.Target().Size
	}
	opts := []table.WriteRecordOption{
		table.WithRecordBatchBufferSize(writerQueueSize), table.WithParquetRowGroupLimit(int(g.splitter.groupRows)), table.WithTargetFileSize(size),
	}
	if spec := g.tbl.Spec(); !spec.IsUnpartitioned() {
		opts = append(opts, table.WithClusteredWrite()) // Rows arrive grouped by partition.
	}
	if lineage {
		opts = append(opts, table.WithPreserveRowLineage(iceberg.SchemaWithRowLineage(g.tbl.Schema())))
	}

	nans := make(datafile.NaNCounter)
	schema, batches, err := g.rowsForIcebergGo(startBytes, lineage, nans)
	if err != nil {
		return nil, err
	}

	guard := &datafile.BoundsGuard{Schema: g.tbl.Schema()}
	if guard.Partitions, err = (planner.Group{SpecID: g.group.SpecID}).WriteOrder(g.tbl); err != nil {
		return nil, err
	}
	storage, err := g.files.Open(ctx, g.tbl)
	if err != nil {
		return nil, err
	}
	guarded := tableio.ForIcebergGo(g.writerTable, guard.Storage(redirectedStorage{storage, g.tbl}))

	var added []iceberg.DataFile
	for df, err := range table.WriteRecords(ctx, guarded, schema, guard.Rows(ctx, batches), opts...) {
		if err != nil {
			return nil, err
		}
		added = append(added, df)
	}

	if len(added) > 1 { // The counts cannot be attributed to individual files.
		nans = nil
	}
	for i, df := range added {
		written := guard.File(df.FilePath())
		o := datafile.Output{Path: resolvePath(g.tbl, df.FilePath()), Bytes: written.Bytes, NaNs: nans, SortOrderID: g.group.Sorting.ID}
		if added[i], err = datafile.CompleteMetrics(g.writerTable, df, written.Footer, o); err != nil {
			return nil, err
		}
	}
	return added, nil
}

// countNaNs returns a stream that counts NaNs as batches pass through it.
func (g *generalRun) countNaNs(in datafile.Rows, into datafile.NaNCounter) datafile.Rows {
	return func(yield func(arrow.RecordBatch, error) bool) {
		for rec, err := range in {
			if err == nil {
				into.Add(g.tbl.Schema(), rec)
			}
			if !yield(rec, err) {
				return
			}
		}
	}
}

// rowsForIcebergGo returns the rows of the next outputs in the form that iceberg-go's writer needs.
func (g *generalRun) rowsForIcebergGo(startBytes int64, lineage bool, nans datafile.NaNCounter) (*arrow.Schema, iter.Seq2[arrow.RecordBatch, error], error) {
	batches := g.countNaNs(g.outputBatches(startBytes), nans)
	if !datafile.HasRequiredMapValues(g.tbl.Schema()) {
		return g.schema, batches, nil
	}
	// The writer converts batches unless they have exactly the file's schema, and the conversion
	// makes required fields optional.
	layout, err := datafile.NewLayout(g.writerTable, g.group.Sorting, lineage)
	if err != nil {
		return nil, nil, err
	}
	return layout.Arrow, datafile.RelabelAll(batches, layout.Arrow), nil
}
