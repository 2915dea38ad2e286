package datafile

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/support"
)

// schemaKey is the Parquet metadata key that holds the table schema.
const schemaKey = "iceberg.schema"

// Layout holds the schemas and writer properties shared by the output files of a file group.
type Layout struct {
	tbl        *table.Table    // result of WriterTables.Get
	input      *iceberg.Schema // schema of the input batches
	stored     *iceberg.Schema // file schema, with sanitized names
	Arrow      *arrow.Schema   // file schema in Arrow form, with field IDs
	leaves     map[int]LeafColumn
	columns    []parquet.WriterProperty
	sorting    sortorder.Sorting
	schemaJSON string
}

// NewLayout returns the layout for tbl, a result of WriterTables.Get. lineage adds the row lineage columns.
func NewLayout(tbl *table.Table, s sortorder.Sorting, lineage bool) (*Layout, error) {
	l := &Layout{tbl: tbl, input: tbl.Schema(), sorting: s}
	if lineage {
		l.input = iceberg.SchemaWithRowLineage(tbl.Schema())
	}

	var err error
	if l.stored, l.leaves, err = storedColumns(l.input, tbl.Properties()); err != nil {
		return nil, err
	}
	l.Arrow, err = table.SchemaToArrowSchemaWithOptions(l.stored, table.ArrowSchemaOptions{IncludeFieldIDs: true, TableProperties: tbl.Properties()})
	if err != nil {
		return nil, fmt.Errorf("convert table schema to arrow: %w", err)
	}
	l.columns = columnProperties(tbl.Properties(), l.input, l.leaves)

	encoded, err := metadatajson.MarshalSchema(tbl.Schema())
	if err != nil {
		return nil, fmt.Errorf("marshal table schema: %w", err)
	}
	l.schemaJSON = string(encoded)
	return l, nil
}

// SortingColumns returns the part of the sort order that a Parquet footer can record.
func (l *Layout) SortingColumns() []parquet.SortingColumn { return sortingColumns(l.sorting, l.leaves) }

// ColumnProperties returns the table's dictionary and Bloom filter settings, and the path under
// which to look up each field ID.
func (l *Layout) ColumnProperties() (*parquet.WriterProperties, map[int]string) {
	paths := make(map[int]string, len(l.leaves))
	for id, leaf := range l.leaves {
		paths[id] = leaf.path
	}
	return parquet.NewWriterProperties(l.columns...), paths
}

func arrowProperties() pqarrow.ArrowWriterProperties {
	return pqarrow.NewArrowWriterProperties(pqarrow.WithStoreSchema())
}

// Writer writes one Parquet data file. It is not safe for concurrent use.
type Writer struct {
	layout        *Layout
	path          string
	target        io.Closer
	counter       *manifest.CountingWriter // also hides Close from arrow-go, which would discard its error
	writer        *pqarrow.FileWriter
	rowGroupBytes int64 // target row group size
	rowGroupRows  int64 // row limit of a row group
	rows          int64 // rows written
	nans          NaNCounter
	nanChunks     nanChunks
}

// Create starts a file whose row groups have at most groupRows rows and about groupBytes bytes.
// sample holds the first rows and is used only to estimate value sizes.
func (l *Layout) Create(storage iceio.WriteFileIO, path string, groupRows, groupBytes int64, sample arrow.RecordBatch) (*Writer, error) {
	sizes := fileSizes{groupRows: groupRows, groupBytes: max(1, min(groupBytes, rowGroupBytes(l.tbl.Properties()))), columns: int64(len(l.leaves))}
	for _, col := range sample.Columns() {
		sizes.widestValueBytes = max(sizes.widestValueBytes, int64(col.Data().SizeInBytes())/max(1, sample.NumRows()))
	}
	props, err := parquetProperties(l.tbl.Properties(), sizes)
	if err != nil {
		return nil, err
	}
	props = append(props, l.columns...)
	props = append(props, parquet.WithSortingColumns(l.SortingColumns()))

	target, err := storage.Create(path)
	if err != nil {
		return nil, fmt.Errorf("create output file: %w", err)
	}
	out := &Writer{
		layout: l, path: path, target: target, counter: &manifest.CountingWriter{Writer: target},
		rowGroupBytes: sizes.groupBytes, rowGroupRows: groupRows, nans: make(NaNCounter), nanChunks: make(nanChunks),
	}
	err = catchPanic(func() error {
		out.writer, err = pqarrow.NewFileWriter(l.Arrow, out.counter, parquet.NewWriterProperties(props...), arrowProperties())
		if err != nil {
			return err //nolint:wrapcheck // wrapped below
		}
		return out.writer.AppendKeyValueMetadata(schemaKey, l.schemaJSON)
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create output file %s: %w", path, err), target.Close())
	}
	return out, nil
}

// Write appends rec to the file. The caller keeps ownership of rec.
func (w *Writer) Write(ctx context.Context, rec arrow.RecordBatch) error {
	converted, err := table.ToRequestedSchema(ctx, w.layout.stored, w.layout.input, rec, table.SchemaOptions{
		DowncastTimestamp: true, IncludeFieldIDs: true, TableProperties: w.layout.tbl.Properties(),
	})
	if err != nil {
		return fmt.Errorf("convert rows for output %s: %w", w.path, err)
	}
	stored, err := relabel(converted, w.layout.Arrow)
	if err != nil {
		return fmt.Errorf("convert rows for output %s: %w", w.path, err)
	}
	stored = withValueBuffers(stored)
	w.nans.Add(w.layout.stored, stored)

	// A row group can end only between writes, so keep each write to a fraction of a row group.
	step := max(1, w.rowGroupBytes/8/max(1, AverageRowBytes(stored)))
	for start := int64(0); start < stored.NumRows(); start += step {
		slice := stored.NewSlice(start, min(start+step, stored.NumRows()))
		err := catchPanic(func() error { return w.append(slice) })
		if err != nil {
			return fmt.Errorf("write output %s: %w", w.path, err)
		}
	}
	return nil
}

func (w *Writer) append(rec arrow.RecordBatch) error {
	if w.writer.RowGroupTotalCompressedBytes() >= w.rowGroupBytes {
		if err := w.writer.NewBufferedRowGroupChecked(); err != nil {
			return err //nolint:wrapcheck // wrapped by the caller
		}
	}

	w.findNaNChunks(rec)
	w.rows += rec.NumRows()
	return w.writer.WriteBuffered(rec) //nolint:wrapcheck // wrapped by the caller
}

// FlushedRows returns the number of rows in completed row groups.
func (w *Writer) FlushedRows() int64 { return int64(w.writer.NumRows()) }

// Close finishes the file and returns its manifest entry, using the table's metrics modes.
func (w *Writer) Close(partition map[int]any) (iceberg.DataFile, error) {
	var footer *metadata.FileMetaData
	err := catchPanic(func() (err error) {
		if err := w.writer.Close(); err != nil {
			return err //nolint:wrapcheck // wrapped below
		}
		if footer, err = w.writer.FileMetadata(); err != nil {
			return err //nolint:wrapcheck // wrapped below
		}
		return replaceFooter(w.counter, footer, w.nanChunks.contains)
	})
	if err = errors.Join(err, w.target.Close()); err != nil {
		return nil, fmt.Errorf("close output file %s: %w", w.path, err)
	}

	return NewDataFile(w.layout.tbl, w.layout.stored, footer, Output{
		Path: w.path, Bytes: w.counter.Bytes, Partition: partition, NaNs: w.nans, SortOrderID: w.layout.sorting.ID,
	})
}

// Abort closes the file without finishing it. The caller must delete the file.
func (w *Writer) Abort() { _ = w.target.Close() }

// NeedsIcebergGoWriter reports whether files with schema sc must be written by iceberg-go. Only its
// writer computes geospatial bounds and shreds variants.
func NeedsIcebergGoWriter(sc *iceberg.Schema) bool {
	return support.ContainsType(&iceberg.StructType{FieldList: sc.Fields()}, func(t iceberg.Type) bool {
		switch t.(type) {
		case iceberg.GeometryType, iceberg.GeographyType, iceberg.VariantType:
			return true
		}
		return false
	})
}
