package datafile

import (
	"math"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
)

// A NaN in a null slot or under a null struct is not counted.
func TestNaNCounter_IgnoresNulls(t *testing.T) {
	b := array.NewFloat64Builder(memory.DefaultAllocator)
	b.AppendValues([]float64{math.NaN(), math.NaN(), math.NaN(), 1}, []bool{true, true, false, true})
	values := b.NewArray()
	st := array.NewStructData(array.NewData(arrow.StructOf(arrow.Field{Name: "x", Type: arrow.PrimitiveTypes.Float64, Nullable: true}), 4,
		[]*memory.Buffer{memory.NewBufferBytes([]byte{0b1110})}, []arrow.ArrayData{values.Data()}, 1, 0))
	rec := array.NewRecordBatch(arrow.NewSchema([]arrow.Field{{Name: "st", Type: st.DataType(), Nullable: true}}, nil), []arrow.Array{st}, 4)
	c := make(NaNCounter)
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 4, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
		{ID: 5, Name: "x y", Type: iceberg.PrimitiveTypes.Float64},
	}}})

	c.Add(sc, rec)
	assert.Equal(t, NaNCounter{5: 1}, c)

	c.Add(sc, rec.NewSlice(1, 3))
	assert.Equal(t, NaNCounter{5: 2}, c)
}
