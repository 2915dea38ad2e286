package scalar

import (
	"math"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBound_RoundTripsAndOrders(t *testing.T) {
	p := iceberg.PrimitiveTypes
	for _, c := range []struct {
		typ       iceberg.Type
		low, high any
	}{
		{p.Bool, false, true},
		{p.Int32, int32(-1), int32(1)},
		{p.Date, iceberg.Date(-1), iceberg.Date(0)},
		{p.Int64, int64(math.MinInt64), int64(math.MaxInt64)},
		{p.Float32, float32(-1.5), float32(1)},
		{p.Float64, math.Copysign(0, -1), 0.0},
		{p.String, "", "é"},
		{p.Binary, []byte{1}, []byte{0xff}},
		{iceberg.DecimalTypeOf(9, 2), iceberg.Decimal{Val: decimal128.FromI64(-129)}, iceberg.DecimalLiteral{Val: decimal128.FromI64(128)}},
	} {
		assert.Negative(t, CompareValues(c.low, c.high), c.typ)
		assert.Negative(t, CompareValues(nil, c.low), c.typ)
		for _, v := range []any{Normalize(c.low), Normalize(c.high)} {
			assert.Zero(t, Compare(v, DecodeBound(c.typ, EncodeBound(c.typ, v))), "%s %v", c.typ, v)
		}
	}
}

func TestDecodeBound_PromotedAndInvalid(t *testing.T) {
	p := iceberg.PrimitiveTypes
	assert.Equal(t, int64(-7), DecodeBound(p.Int64, EncodeBound(p.Int32, int64(-7))))
	assert.Zero(t, Compare(1.5, DecodeBound(p.Float64, EncodeBound(p.Float32, 1.5))))
	assert.Nil(t, DecodeBound(p.Int64, []byte{1, 2, 3}))
}

func TestCompareValues_Ordering(t *testing.T) {
	t.Parallel()
	for _, list := range [][]any{
		{nil, int32(-1), int32(2), int32(10)}, {nil, int64(-5), int64(7)}, {nil, "a", "b"},
		{nil, iceberg.Date(1), iceberg.Date(20)}, {nil, iceberg.Timestamp(3), iceberg.Timestamp(200)}, {nil, false, true},
	} {
		for i := range list {
			for j := range list {
				require.Equal(t, i < j, CompareValues(list[i], list[j]) < 0, "%v %v", list[i], list[j])
				require.Equal(t, i == j, CompareValues(list[i], list[j]) == 0, "%v %v", list[i], list[j])
			}
		}
	}
}
