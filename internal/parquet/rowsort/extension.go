package rowsort

import (
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
)

// storageType returns t with every extension type replaced by its storage type.
//
// Rows are sorted without extension types, because arrow-go (v18.8.0) cannot concatenate them and
// restores only registered ones from a file. The memory layout is the same, so no data is copied.
func storageType(t arrow.DataType) arrow.DataType {
	switch t := t.(type) {
	case arrow.ExtensionType:
		return storageType(t.StorageType())
	case *arrow.StructType:
		fields := make([]arrow.Field, t.NumFields())
		for i, f := range t.Fields() {
			fields[i] = storageField(f)
		}
		return arrow.StructOf(fields...)
	case *arrow.MapType:
		out := arrow.MapOfFields(storageField(t.KeyField()), storageField(t.ItemField()))
		out.KeysSorted = t.KeysSorted
		return out
	case *arrow.ListType:
		return arrow.ListOfField(storageField(t.ElemField()))
	case *arrow.LargeListType:
		return arrow.LargeListOfField(storageField(t.ElemField()))
	default:
		return t
	}
}

func storageField(f arrow.Field) arrow.Field {
	f.Type = storageType(f.Type)
	return f
}

func storageSchema(sc *arrow.Schema) *arrow.Schema {
	fields := make([]arrow.Field, sc.NumFields())
	for i, f := range sc.Fields() {
		fields[i] = storageField(f)
	}
	meta := sc.Metadata()
	return arrow.NewSchema(fields, &meta)
}

// withSchema returns rec with another schema that has the same memory layout.
func withSchema(rec arrow.RecordBatch, sc *arrow.Schema) arrow.RecordBatch {
	columns := make([]arrow.Array, rec.NumCols())
	for i, col := range rec.Columns() {
		columns[i] = array.MakeFromData(withType(col.Data(), sc.Field(i).Type))
	}
	return array.NewRecordBatch(sc, columns, rec.NumRows())
}

func withType(data arrow.ArrayData, t arrow.DataType) arrow.ArrayData {
	inner := t
	for ext, ok := inner.(arrow.ExtensionType); ok; ext, ok = inner.(arrow.ExtensionType) {
		inner = ext.StorageType()
	}

	children := slices.Clone(data.Children())
	if nested, ok := inner.(arrow.NestedType); ok {
		for i, field := range nested.Fields() {
			children[i] = withType(children[i], field.Type)
		}
	}
	return array.NewData(t, data.Len(), data.Buffers(), children, data.NullN(), data.Offset())
}
