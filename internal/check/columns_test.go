package check

import (
	"math"
	"math/big"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"

	"compactor/internal/parquet"
	"compactor/internal/scalar"
)

func TestColumn_Bounds(t *testing.T) {
	types, decimal := iceberg.PrimitiveTypes, iceberg.DecimalTypeOf(9, 2)
	integer := func(n int64) []byte { return scalar.EncodeBound(types.Int32, n) }
	float := func(f float64) []byte { return scalar.EncodeBound(types.Float32, f) }
	for name, tt := range map[string]struct {
		typ                 iceberg.Type
		stored              parquet.Type
		value, lower, upper []byte
		want                bool
	}{
		"promoted int":       {types.Int64, parquet.Int32, integer(-1), integer(-1), integer(0), true},
		"promoted float":     {types.Float64, parquet.Float, float(0.1), float(0.1), float(0.1), true},
		"negative zero":      {types.Float32, parquet.Float, float(math.Copysign(0, -1)), float(0), float(0), true},
		"NaN value":          {types.Float32, parquet.Float, float(math.NaN()), float(1), float(2), true},
		"NaN bound":          {types.Float32, parquet.Float, float(1), float(1), float(math.NaN()), true},
		"truncated":          {types.String, parquet.ByteArray, []byte("abc"), []byte("ab"), []byte("ac"), true},
		"not rounded up":     {types.String, parquet.ByteArray, []byte("abc"), []byte("ab"), []byte("ab"), false},
		"invalid length":     {types.Int32, parquet.Int32, integer(1), []byte{1}, integer(1), false},
		"decimal":            {decimal, parquet.Int32, integer(-300), scalar.EncodeBound(decimal, big.NewInt(-300)), []byte{0xff}, true},
		"decimal below them": {decimal, parquet.Int32, integer(-300), []byte{0xff}, []byte{1}, false},
	} {
		col := column{field: iceberg.NestedField{ID: 1, Type: tt.typ}, desc: parquet.ColumnDescriptor{Type: tt.stored, SignedBytes: tt.typ.Equals(decimal)}}
		col.add(tt.value, 1)
		assert.Equal(t, tt.want, col.isWithin(map[int][]byte{1: tt.lower}, map[int][]byte{1: tt.upper}), name)
	}
}

// The specification's example hashes 34 to 2017239379.
func TestPartitionValue_Bucket(t *testing.T) {
	p := partitionValue{PartitionField: iceberg.PartitionField{Transform: iceberg.BucketTransform{NumBuckets: 1_000_000}}, value: int64(239379)}
	assert.True(t, p.admits(iceberg.PrimitiveTypes.Int64, int64(34)))
	assert.False(t, p.admits(iceberg.PrimitiveTypes.Int64, int64(35)))
}

func TestColumnResolver_NameMapping(t *testing.T) {
	r := columnResolver{mapping: iceberg.NameMapping{
		{Names: []string{"new", "old"}, FieldID: new(1), Fields: []iceberg.MappedField{{Names: []string{"x"}, FieldID: new(2)}}},
	}}
	assert.Equal(t, 2, r.mappedID([]string{"old", "x"}))
	assert.Equal(t, -1, r.mappedID([]string{"x"}))
}
