package datafile

import (
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestConstantColumn_SupportedTypes(t *testing.T) {
	for _, c := range []struct {
		typ   arrow.DataType
		value any
		want  string
	}{
		{arrow.FixedWidthTypes.Boolean, true, "true"},
		{arrow.PrimitiveTypes.Int32, int32(-7), "-7"},
		{arrow.PrimitiveTypes.Int64, int32(-7), "-7"},
		{arrow.PrimitiveTypes.Int64, int64(1) << 40, "1099511627776"},
		{arrow.FixedWidthTypes.Date32, iceberg.Date(-1), "1969-12-31"},
		{arrow.PrimitiveTypes.Float32, float32(1.5), "1.5"},
		{arrow.PrimitiveTypes.Float64, float32(1.5), "1.5"},
		{arrow.PrimitiveTypes.Float64, 0.1, "0.1"},
		{arrow.BinaryTypes.String, "P0", "P0"},
		{&arrow.Decimal128Type{Precision: 9, Scale: 2}, iceberg.Decimal{Val: decimal128.FromI64(-125), Scale: 2}, "-1.25"},
	} {
		arr, err := constantColumn{value: c.value}.array(c.typ, 2)
		require.NoError(t, err, "%s of %T", c.typ, c.value)
		assert.Equal(t, []string{c.want, c.want}, []string{arr.ValueStr(0), arr.ValueStr(1)})
		arr.Release()
	}
	for typ, value := range map[arrow.DataType]any{
		arrow.PrimitiveTypes.Int32: int64(1) << 40, arrow.PrimitiveTypes.Float32: 0.1, arrow.BinaryTypes.Binary: "x",
		arrow.FixedWidthTypes.Boolean: "true", arrow.BinaryTypes.String: 7,
	} {
		assert.False(t, appendValue(array.NewBuilder(memory.DefaultAllocator, typ), value), "%s of %T", typ, value)
	}
}
