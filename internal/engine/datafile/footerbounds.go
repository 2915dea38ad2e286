package datafile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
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

// contains reports whether the chunk of a column in the row group at firstRow has NaNs.
func (c nanChunks) contains(leaf *schema.Column, firstRow int64) bool {
	return c[chunkID{int(leaf.SchemaNode().FieldID()), firstRow}]
}

// withValueBuffers returns rec with a value buffer in every string and binary array. An array of only
// empty values may have none, and arrow-go (v18.9.0) then leaves those values out of all bounds.
func withValueBuffers(rec arrow.RecordBatch) arrow.RecordBatch {
	columns := make([]arrow.Array, rec.NumCols())
	for i, column := range rec.Columns() {
		columns[i] = array.MakeFromData(addValueBuffers(column.Data()))
	}
	return array.NewRecordBatch(rec.Schema(), columns, rec.NumRows())
}

func addValueBuffers(data arrow.ArrayData) arrow.ArrayData {
	const valueBuffer = 2 // Only string and binary arrays have a third buffer.
	buffers, children := slices.Clone(data.Buffers()), slices.Clone(data.Children())
	if len(buffers) > valueBuffer && buffers[valueBuffer] != nil && buffers[valueBuffer].Len() == 0 {
		buffers[valueBuffer] = memory.NewBufferBytes([]byte{})
	}
	for i, child := range children {
		children[i] = addValueBuffers(child)
	}
	return array.NewData(data.DataType(), data.Len(), buffers, children, data.NullN(), data.Offset())
}

// replaceFooter appends a copy of a finished file's footer, without the bounds and column indexes of
// untrusted chunks. arrow-go cannot omit them for a single chunk, and readers use only the last footer.
//
// It also removes a bound whose counterpart arrow-go omitted for being too long, because arrow-go's reader
// takes the missing bound to be empty, and ambiguous bounds of UUIDs. It writes nothing if there is nothing to remove.
func replaceFooter(file io.Writer, footer *metadata.FileMetaData, isUntrusted func(leaf *schema.Column, firstRow int64) bool) error {
	var chunks [][2]int // row group and column
	var firstRow int64
	for g, group := range footer.RowGroups {
		for i, chunk := range group.Columns {
			leaf, s := footer.Schema.Column(i), chunk.MetaData.Statistics
			incomplete := s != nil && s.IsSetMinValue() != s.IsSetMaxValue()
			ambiguous := s != nil && leaf.LogicalType().Equals(schema.UUIDLogicalType{}) && parquet.UUIDBoundsAreAmbiguous(s.MinValue, s.MaxValue)
			if incomplete || ambiguous || isUntrusted(leaf, firstRow) {
				chunks = append(chunks, [2]int{g, i})
			}
		}
		firstRow += group.NumRows
	}
	if len(chunks) == 0 {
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

	for _, at := range chunks {
		chunk := edited.RowGroups[at[0]].Columns[at[1]]
		chunk.ColumnIndexOffset, chunk.ColumnIndexLength = nil, nil
		if s := chunk.MetaData.Statistics; s != nil {
			s.Min, s.MinValue, s.IsMinValueExact = nil, nil, nil
			s.Max, s.MaxValue, s.IsMaxValueExact = nil, nil, nil
		}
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
