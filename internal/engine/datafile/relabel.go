package datafile

import (
	"errors"
	"fmt"
	"iter"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/support"
)

// errNullInRequired means that a required column contains a null.
var errNullInRequired = errors.New("no value in a required column")

// relabel returns rec with the output file's schema, which may differ only in names and
// nullability. iceberg-go (v0.7.0) marks all map values as nullable, and arrow-go treats that as a
// schema mismatch when the table requires them.
//
// A null in a required field is an error, because the file cannot represent it. The result shares
// its buffers with rec, which the caller still owns.
func relabel(rec arrow.RecordBatch, want *arrow.Schema) (arrow.RecordBatch, error) {
	if int(rec.NumCols()) != want.NumFields() {
		return nil, fmt.Errorf("column count is %d in the batch but %d in the file", rec.NumCols(), want.NumFields())
	}

	columns := make([]arrow.Array, 0, want.NumFields())
	for i, field := range want.Fields() {
		data, err := relabelData(rec.Column(i).Data(), field.Type)
		if err != nil {
			return nil, fmt.Errorf("column %s: %w", field.Name, err)
		}
		columns = append(columns, array.MakeFromData(data))
	}

	out := array.NewRecordBatch(want, columns, rec.NumRows())
	if err := CheckRequired(out); err != nil {
		return nil, err
	}
	return out, nil
}

// RelabelAll applies the names and nullability of want to every batch. It stops at the first error.
func RelabelAll(batches iter.Seq2[arrow.RecordBatch, error], want *arrow.Schema) iter.Seq2[arrow.RecordBatch, error] {
	return func(yield func(arrow.RecordBatch, error) bool) {
		for rec, err := range batches {
			if err == nil {
				rec, err = relabel(rec, want)
			}
			if !yield(rec, err) || err != nil {
				return
			}
		}
	}
}

// HasRequiredMapValues reports whether sc contains a map whose values are required.
func HasRequiredMapValues(sc *iceberg.Schema) bool {
	return support.ContainsType(&iceberg.StructType{FieldList: sc.Fields()}, func(t iceberg.Type) bool {
		m, ok := t.(*iceberg.MapType)
		return ok && m.ValueRequired
	})
}

func relabelData(data arrow.ArrayData, want arrow.DataType) (arrow.ArrayData, error) {
	if arrow.TypeEqual(data.DataType(), want, arrow.CheckMetadata()) {
		return data, nil
	}
	inner, nested := want.(arrow.NestedType)
	if !nested && arrow.TypeEqual(data.DataType(), want) {
		return data, nil
	}
	if !nested || data.DataType().ID() != want.ID() || len(data.Children()) != len(inner.Fields()) {
		return nil, fmt.Errorf("%s cannot be written as %s", data.DataType(), want)
	}

	children := make([]arrow.ArrayData, 0, len(inner.Fields()))
	for i, field := range inner.Fields() {
		child, err := relabelData(data.Children()[i], field.Type)
		if err != nil {
			return nil, err
		}
		children = append(children, child)
	}
	return array.NewData(want, data.Len(), data.Buffers(), children, data.NullN(), data.Offset()), nil
}

// CheckRequired returns an error if a non-nullable field of rec contains a null, which arrow-go
// would silently write as a zero value.
func CheckRequired(rec arrow.RecordBatch) error {
	for i, field := range rec.Schema().Fields() {
		if !field.Nullable && rec.Column(i).NullN() > 0 {
			return fmt.Errorf("%w %s", errNullInRequired, field.Name)
		}
		if err := checkRequiredNested(rec.Column(i)); err != nil {
			return fmt.Errorf("column %s: %w", field.Name, err)
		}
	}
	return nil
}

// checkRequiredNested checks required struct fields, list elements and map values for nulls.
func checkRequiredNested(arr arrow.Array) error {
	switch a := arr.(type) {
	case *array.Struct:
		for i, field := range a.DataType().(*arrow.StructType).Fields() { //nolint:forcetypeassert // guaranteed by the type switch
			if err := checkRequiredField(a, a.Field(i), field); err != nil {
				return err
			}
		}
	case array.ListLike: // includes maps
		values := a.ListValues()
		if field := a.DataType().(arrow.ListLikeType).ElemField(); !field.Nullable && values.NullN() > 0 { //nolint:forcetypeassert // guaranteed by the type switch
			for row := range a.Len() {
				if start, end := a.ValueOffsets(row); a.IsValid(row) && hasNullInRange(values, start, end) {
					return fmt.Errorf("%w %s", errNullInRequired, field.Name)
				}
			}
		}
		return checkRequiredNested(values)
	}
	return nil
}

func checkRequiredField(parent *array.Struct, child arrow.Array, field arrow.Field) error {
	if !field.Nullable && child.NullN() > 0 {
		for row := range parent.Len() {
			if parent.IsValid(row) && child.IsNull(row) {
				return fmt.Errorf("%w %s", errNullInRequired, field.Name)
			}
		}
	}
	return checkRequiredNested(child)
}

func hasNullInRange(values arrow.Array, start, end int64) bool {
	for i := start; i < end; i++ {
		if values.IsNull(int(i)) {
			return true
		}
	}
	return false
}
