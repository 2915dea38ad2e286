package datafile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
)

// nanChunks is the set of a file's column chunks that have NaNs. Parquet bounds exclude NaN, but
// readers such as PyArrow and DuckDB assume that they cover all values, so these chunks must have none.
type nanChunks map[chunkID]bool

// chunkID identifies a column chunk by its field and the first row of its row group.
type chunkID struct {
	fieldID  int
	firstRow int64
}

// findNaNChunks records the chunks that will hold the NaNs of rec, which is about to be written.
// arrow-go starts a new row group within a batch whenever it reaches the row limit.
func (w *Writer) findNaNChunks(rec arrow.RecordBatch) {
	for from := int64(0); from < rec.NumRows(); {
		row := w.rows + from
		buffered := (row - w.FlushedRows()) % w.rowGroupRows
		to := from + min(rec.NumRows()-from, w.rowGroupRows-buffered)
		for i, values := range rec.Columns() {
			w.nanChunks.add(w.layout.stored.Field(i), array.NewSlice(values, from, to), row-buffered)
		}
		from = to
	}
}

// add scans values of a field that belong to the row group at firstRow.
func (c nanChunks) add(field iceberg.NestedField, values arrow.Array, firstRow int64) {
	var children []iceberg.NestedField
	if nested, ok := field.Type.(iceberg.NestedType); ok {
		children = nested.Fields()
	}

	var nans int64
	switch a := values.(type) {
	case *array.Float32:
		nans = countNaNs(a.Values(), []arrow.Array{a})
	case *array.Float64:
		nans = countNaNs(a.Values(), []arrow.Array{a})
	case *array.Struct:
		for i, child := range children {
			c.add(child, a.Field(i), firstRow)
		}
	case *array.Map: // The entries are a struct of the map's two fields.
		c.add(field, listElements(a), firstRow)
	case array.ListLike:
		c.add(children[0], listElements(a), firstRow)
	}
	if nans > 0 {
		c[chunkID{field.ID, firstRow}] = true
	}
}

// listElements returns the elements of all lists in a, which may be a slice of a larger array.
func listElements(a array.ListLike) arrow.Array {
	var start, end int64
	if a.Len() > 0 {
		start, _ = a.ValueOffsets(0)
		_, end = a.ValueOffsets(a.Len() - 1)
	}
	return array.NewSlice(a.ListValues(), start, end)
}

// replaceFooter appends a copy of a finished file's footer, without the bounds and column indexes of
// the chunks in c. arrow-go cannot omit them for a single chunk, and readers use only the last footer.
func (c nanChunks) replaceFooter(file io.Writer, footer *metadata.FileMetaData) error {
	if len(c) == 0 {
		return nil
	}

	var raw bytes.Buffer
	if _, err := footer.WriteTo(&raw, nil); err != nil {
		return fmt.Errorf("copy footer: %w", err)
	}
	edited, err := metadata.NewFileMetaData(raw.Bytes(), nil)
	if err != nil {
		return fmt.Errorf("copy footer: %w", err)
	}

	var firstRow int64
	for _, group := range edited.RowGroups {
		for i, chunk := range group.Columns {
			if !c[chunkID{int(edited.Schema.Column(i).SchemaNode().FieldID()), firstRow}] {
				continue
			}
			chunk.ColumnIndexOffset, chunk.ColumnIndexLength = nil, nil
			if s := chunk.MetaData.Statistics; s != nil {
				s.Min, s.MinValue, s.IsMinValueExact = nil, nil, nil
				s.Max, s.MaxValue, s.IsMaxValueExact = nil, nil, nil
			}
		}
		firstRow += group.NumRows
	}

	size, err := edited.WriteTo(file, nil)
	if err == nil {
		_, err = file.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(size)), "PAR1"...))
	}
	if err != nil {
		return fmt.Errorf("write footer: %w", err)
	}
	return nil
}
