package datafile

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/snapshot"
)

// constantColumn is an identity partition column that a file does not store, as is common in tables
// migrated from Hive. The specification ("Column Projection") requires readers to take the value
// from the partition tuple, but iceberg-go returns null.
type constantColumn struct {
	column int // position in the table's schema
	name   string
	value  any
}

// unsupportedReason returns why the column cannot be filled in, or "" if it can.
func (c constantColumn) unsupportedReason(tbl *table.Table) string {
	if c.column < 0 {
		return "a column inside a struct cannot be filled in"
	}
	if tbl.Schema().Fields()[c.column].Required {
		return "a required column cannot be filled in"
	}

	sc, err := table.SchemaToArrowSchemaWithOptions(tbl.Schema(), table.ArrowSchemaOptions{TableProperties: tbl.Properties()})
	if err != nil {
		return err.Error()
	}
	if _, err := c.array(sc.Field(c.column).Type, 1); err != nil {
		return err.Error()
	}
	return ""
}

func (c constantColumn) array(typ arrow.DataType, rows int) (arrow.Array, error) {
	b := array.NewBuilder(memory.DefaultAllocator, typ)
	b.Reserve(rows)
	for range rows {
		if !appendValue(b, c.value) {
			return nil, fmt.Errorf("cannot convert %T to %s", c.value, typ)
		}
	}
	return b.NewArray(), nil
}

// findConstantColumns returns the columns to fill in from the file's partition tuple. It returns
// ErrUnsupported if a column cannot be filled in.
func findConstantColumns(tbl *table.Table, f snapshot.File, spec iceberg.PartitionSpec, stored fileSchema) ([]constantColumn, error) {
	var out []constantColumn
	for _, field := range partition.IdentityFields(spec) {
		value := f.Data.Partition()[field.FieldID]
		if value == nil || stored.has(field.SourceID()) {
			continue
		}
		name, live := tbl.Schema().FindColumnName(field.SourceID())
		if !live {
			continue
		}

		c := constantColumn{column: slices.IndexFunc(tbl.Schema().Fields(), func(f iceberg.NestedField) bool { return f.ID == field.SourceID() }), name: name, value: value}
		if reason := c.unsupportedReason(tbl); reason != "" {
			return nil, fmt.Errorf("%w: column %s is not in the file, its value %v is stored only in partition field %s, and %s",
				ErrUnsupported, name, value, field.Name, reason)
		}
		out = append(out, c)
	}
	return out, nil
}

// fillConstants replaces the constant columns present in rec. It takes ownership of rec.
func fillConstants(constants []constantColumn, rec arrow.RecordBatch) (arrow.RecordBatch, error) {
	if len(constants) == 0 {
		return rec, nil
	}

	columns := append([]arrow.Array(nil), rec.Columns()...)
	for _, c := range constants {
		for _, i := range rec.Schema().FieldIndices(c.name) {
			filled, err := c.array(columns[i].DataType(), int(rec.NumRows()))
			if err != nil {
				return nil, fmt.Errorf("fill column %s: %w", c.name, err)
			}
			columns[i] = filled
		}
	}
	return array.NewRecordBatch(rec.Schema(), columns, rec.NumRows()), nil
}

// appendValue appends a partition value and reports whether its type is compatible with b. The
// column's type may have been promoted since the manifest was written.
func appendValue(b array.Builder, value any) bool {
	rv := reflect.ValueOf(value)
	switch b := b.(type) {
	case *array.BooleanBuilder:
		return rv.Kind() == reflect.Bool && appendOK(b.Append, rv.Bool())
	case *array.Int32Builder:
		return rv.CanInt() && int64(int32(rv.Int())) == rv.Int() && appendOK(b.Append, int32(rv.Int()))
	case *array.Int64Builder:
		return rv.CanInt() && appendOK(b.Append, rv.Int())
	case *array.Date32Builder:
		return rv.CanInt() && appendOK(b.Append, arrow.Date32(rv.Int()))
	case *array.Float32Builder:
		return rv.Kind() == reflect.Float32 && appendOK(b.Append, float32(rv.Float()))
	case *array.Float64Builder:
		return rv.CanFloat() && appendOK(b.Append, rv.Float())
	case *array.StringBuilder:
		return rv.Kind() == reflect.String && appendOK(b.Append, rv.String())
	case *array.Decimal128Builder:
		num, ok := partition.DecimalOf(value)
		return ok && appendOK(b.Append, num)
	default:
		return false
	}
}

// appendOK appends value and returns true, so that it can follow a type check in an expression.
func appendOK[T any](appendOne func(T), value T) bool {
	appendOne(value)
	return true
}
