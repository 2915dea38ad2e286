package datafile

import (
	"context"
	"fmt"
	"iter"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/compute"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/tableio"
)

// readAheadFiles is the number of small files decoded concurrently.
const readAheadFiles = 4

// ReadOptions configures Read.
type ReadOptions struct {
	BatchRows int // maximum rows per batch
	// BatchBytes limits the size of a decoded batch, although a single row may exceed it. Files
	// below this size are decoded concurrently.
	BatchBytes    int64
	Lineage       bool // add the row lineage columns
	IgnoreDeletes bool // do not apply deletes
	// Deleted holds deleted rows by data file path. Delete files are not read for these data files.
	// It must include every file with equality deletes for which Footers.HasPlainKeys is false.
	Deleted map[string]*deletefile.Bitmap
	Fields  []string // columns to read; empty means all
	TempDir string   // directory for converted columns
	Footers Footers
}

// Read returns the schema and rows of files, in order. The caller owns the batches. Files with a
// small decoded size are read concurrently. A large file is streamed by itself, because the scanner
// could otherwise buffer all of its batches while waiting for an earlier file.
func Read(ctx context.Context, src Source, files []snapshot.File, o ReadOptions) (*arrow.Schema, iter.Seq2[arrow.RecordBatch, error], error) {
	tbl := src.Table
	schema, err := rowSchema(tbl, o)
	if err != nil {
		return nil, nil, err
	}

	runs := splitIntoScanGroups(tbl, files, o)
	inputs := newScanInputs(files, o)
	rows := func(yield func(arrow.RecordBatch, error) bool) {
		for _, run := range runs {
			batches, err := startScan(ctx, src, inputs, run, o)
			if err != nil {
				yield(nil, fmt.Errorf("read files starting at %s: %w", run.files[0].Data.FilePath(), err))
				return
			}

			var partition PartitionCheck
			if len(o.Fields) == 0 {
				partition = NewPartitionCheck(tbl, run.files[0].Data)
			}
			constants := o.Footers.conversionsFor(run.files[0]).constants
			filter := deleteFilter{files: run.files, deleted: o.Deleted}

			for rec, err := range batches {
				if err == nil && o.Deleted[run.files[0].Data.FilePath()] != nil {
					rec, err = filter.apply(ctx, rec)
				}
				if err == nil {
					rec, err = fillConstants(constants, rec)
				}
				if err == nil {
					err = partition.check(rec)
				}
				if err != nil {
					yield(nil, fmt.Errorf("read files starting at %s: %w", run.files[0].Data.FilePath(), err))
					return
				}
				if !yield(rec, nil) {
					return
				}
			}
		}
	}
	return schema, rows, nil
}

// startScan hands the files of run to iceberg-go's reader.
func startScan(ctx context.Context, src Source, inputs scanInputs, run scanGroup, o ReadOptions) (Rows, error) {
	storage, err := src.Open(ctx)
	if err != nil {
		return nil, err
	}
	tbl := tableio.ForIcebergGo(src.Table, scanStorage{storage, inputs})
	_, batches, err := newScan(tbl, o, run).ReadTasks(ctx, scanTasks(run.files, o))
	return batches, err //nolint:wrapcheck // Read adds the file.
}

func newScan(tbl *table.Table, o ReadOptions, run scanGroup) *table.Scan {
	opts := []table.ScanOption{table.WithMaxConcurrency(run.parallel)}
	if run.batchRows > 0 {
		opts = append(opts, table.WithArrowBatchSize(run.batchRows))
	}
	if o.Lineage {
		opts = append(opts, table.WithRowLineage())
	}
	if len(o.Fields) > 0 {
		opts = append(opts, table.WithSelectedFields(o.Fields...))
	}
	return tbl.Scan(opts...)
}

// rowSchema returns the Arrow schema of the batches. With row lineage it includes field IDs, which
// the writer needs to identify the reserved columns.
func rowSchema(tbl *table.Table, o ReadOptions) (*arrow.Schema, error) {
	projected, err := newScan(tbl, o, scanGroup{parallel: 1}).Projection()
	if err != nil {
		return nil, fmt.Errorf("project table schema: %w", err)
	}
	sc, err := table.SchemaToArrowSchemaWithOptions(projected, table.ArrowSchemaOptions{
		IncludeFieldIDs: o.Lineage, TableProperties: tbl.Properties(),
	})
	if err != nil {
		return nil, fmt.Errorf("convert table schema to arrow: %w", err)
	}
	return sc, nil
}

// scanGroup is a sequence of files that are read by one scan.
type scanGroup struct {
	files     []snapshot.File
	parallel  int
	batchRows int
}

// splitIntoScanGroups groups consecutive small files and puts each large file in a run of its own. The
// files of a run share a partition, so one PartitionCheck covers them. They also have the same
// constant columns and apply deletes in the same way.
func splitIntoScanGroups(tbl *table.Table, files []snapshot.File, o ReadOptions) []scanGroup {
	var runs []scanGroup
	var prevKey string
	sizeOf := o.Footers.Memory(tbl)
	for _, f := range files {
		size := sizeOf(f)
		small := size.Decoded+size.Encoded <= o.BatchBytes
		rows := int(min(int64(o.BatchRows), max(1, o.BatchBytes/max(1, size.RowBytes))))

		last := len(runs) - 1
		key := fmt.Sprint(partitionKey(tbl, f.Data), o.Deleted[f.Data.FilePath()] != nil)
		for _, c := range o.Footers.conversionsFor(f).constants {
			key += fmt.Sprintf("/%d", c.column)
		}
		sameKey := key == prevKey
		prevKey = key

		if small && sameKey && last >= 0 && runs[last].parallel > 1 {
			runs[last].files = append(runs[last].files, f)
			runs[last].batchRows = min(runs[last].batchRows, rows)
			continue
		}

		parallel := 1
		if small {
			parallel = readAheadFiles
		}
		runs = append(runs, scanGroup{files: []snapshot.File{f}, parallel: parallel, batchRows: rows})
	}
	return runs
}

// scanTasks returns tasks that cover whole files. A planned task may have a byte range or a
// residual filter, and either would lose rows when the input file is removed.
func scanTasks(files []snapshot.File, o ReadOptions) []table.FileScanTask {
	out := make([]table.FileScanTask, 0, len(files))
	for _, f := range files {
		seq := f.SequenceNumber
		t := table.FileScanTask{
			File: f.Data, Start: 0, Length: f.Data.FileSizeBytes(),
			FirstRowID: f.FirstRowID, DataSequenceNumber: &seq,
		}
		if a := f.Applied; !o.IgnoreDeletes && o.Deleted[f.Data.FilePath()] == nil {
			t.DeleteFiles, t.EqualityDeleteFiles = snapshot.Files(a.Positional), snapshot.Files(a.Equality)
			if a.Vector != nil {
				t.DeletionVectorFiles = []iceberg.DataFile{a.Vector.File}
			}
		}
		out = append(out, t)
	}
	return out
}

// deleteFilter removes deleted rows from batches. It must see every row of its files, in order.
type deleteFilter struct {
	files   []snapshot.File
	deleted map[string]*deletefile.Bitmap
	next    int64 // position of the next row in files[0]
}

func (f *deleteFilter) apply(ctx context.Context, rec arrow.RecordBatch) (arrow.RecordBatch, error) {
	for len(f.files) > 1 && f.next >= f.files[0].Data.Count() {
		f.files, f.next = f.files[1:], 0
	}
	file, first := f.files[0].Data, f.next
	f.next += rec.NumRows()
	if f.next > file.Count() {
		return nil, fmt.Errorf("%s has more rows than the %d recorded in its manifest", file.FilePath(), file.Count())
	}

	deleted := f.deleted[file.FilePath()]
	if deleted.Count == 0 { // Filtering would copy every column.
		return rec, nil
	}

	keep := array.NewBooleanBuilder(memory.DefaultAllocator)
	keep.Reserve(int(rec.NumRows()))
	for pos := first; pos < f.next; pos++ {
		keep.UnsafeAppend(!deleted.Contains(pos))
	}
	out, err := compute.FilterRecordBatch(ctx, rec, keep.NewBooleanArray(), compute.DefaultFilterOptions())
	if err != nil {
		return nil, fmt.Errorf("filter deleted rows of %s: %w", file.FilePath(), err)
	}
	return out, nil
}

// partitionKey returns a string that identifies a file's spec and partition.
func partitionKey(tbl *table.Table, df iceberg.DataFile) string {
	spec := tbl.Metadata().PartitionSpecByID(int(df.SpecID()))
	if spec == nil {
		return ""
	}
	return fmt.Sprintf("%d/%s", df.SpecID(), partition.Key(*spec, df.Partition()))
}

// Rows is a stream of record batches. The consumer owns each batch.
type Rows = iter.Seq2[arrow.RecordBatch, error]
