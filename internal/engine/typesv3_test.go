package engine

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/variant"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

// wkbPoint encodes a point as well-known binary (WKB).
func wkbPoint(x, y float64) []byte {
	b := append([]byte{1}, 1, 0, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, math.Float64bits(x))
	return binary.LittleEndian.AppendUint64(b, math.Float64bits(y))
}

// variantOf converts v to a variant value.
func variantOf(t *testing.T, v any) variant.Value {
	t.Helper()
	var b variant.Builder
	require.NoError(t, b.Append(v))
	out, err := b.Build()
	require.NoError(t, err)
	return out
}

// columnV3 builds a column of n rows, starting at row number from. Every fifth row is null.
func columnV3(t *testing.T, field arrow.Field, from, n int) arrow.Array {
	t.Helper()
	kind := field.Type
	wrapped, isWrapped := kind.(arrow.ExtensionType)
	_, isVariant := kind.(*extensions.VariantType)
	if isWrapped && !isVariant {
		kind = wrapped.StorageType()
	}
	if nested := nestedV3(t, field, from, n); nested != nil {
		return nested
	}

	b := array.NewBuilder(memory.DefaultAllocator, kind)
	defer b.Release()
	for i := from; i < from+n; i++ {
		if i%5 == 4 {
			b.AppendNull()
			continue
		}
		switch b := b.(type) {
		case *array.Int64Builder:
			b.Append(int64(i))
		case *array.TimestampBuilder:
			b.Append(arrow.Timestamp(int64(i)*1_000_000_007 - 3_000_000_001))
		case *extensions.VariantBuilder:
			b.Append(variantOf(t, []any{
				int64(i), fmt.Sprint("text ", i), map[string]any{"a": int64(i), "b": "x"}, []any{int64(1), nil, "y"}}[i%4]))
		case *array.BinaryBuilder:
			b.Append(wkbPoint(float64(i), -float64(i)/2))
		default:
			b.AppendNull()
		}
	}

	if isWrapped && !isVariant {
		return array.NewExtensionArrayWithStorage(wrapped, b.NewArray())
	}
	return b.NewArray()
}

// nestedV3 builds a column of structs, or of single-entry lists or maps. It returns nil for other types.
func nestedV3(t *testing.T, field arrow.Field, from, n int) arrow.Array {
	t.Helper()
	offsets := make([]byte, 0, 4*n+4)
	for i := range n + 1 {
		offsets = binary.LittleEndian.AppendUint32(offsets, uint32(i))
	}

	switch kind := field.Type.(type) {
	case *arrow.StructType:
		var children []arrow.Array
		for _, f := range kind.Fields() {
			children = append(children, columnV3(t, f, from, n))
		}
		out, err := array.NewStructArrayWithFields(children, kind.Fields())
		require.NoError(t, err)
		return out
	case *arrow.ListType:
		items := columnV3(t, kind.ElemField(), from, n)
		return array.NewListData(array.NewData(kind, n, []*memory.Buffer{nil, memory.NewBufferBytes(offsets)}, []arrow.ArrayData{items.Data()}, 0, 0))
	case *arrow.MapType:
		keys := array.NewStringBuilder(memory.DefaultAllocator)
		for range n {
			keys.Append("key")
		}
		entries, err := array.NewStructArrayWithFields([]arrow.Array{keys.NewArray(), columnV3(t, kind.ItemField(), from, n)},
			[]arrow.Field{kind.KeyField(), kind.ItemField()})
		require.NoError(t, err)
		return array.NewMapData(array.NewData(kind, n, []*memory.Buffer{nil, memory.NewBufferBytes(offsets)}, []arrow.ArrayData{entries.Data()}, 0, 0))
	}
	return nil
}

func (e *fixture) appendV3(from, n int) *table.Table {
	e.T.Helper()
	sc, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{})
	require.NoError(e.T, err)
	var columns []arrow.Array
	for _, field := range sc.Fields() {
		columns = append(columns, columnV3(e.T, field, from, n))
	}
	return e.AppendBatch(array.NewRecordBatch(sc, columns, int64(n)))
}

func v3Types(t *testing.T) map[string]iceberg.Type {
	t.Helper()
	geography, err := iceberg.GeographyTypeOf("OGC:CRS84", "spherical")
	require.NoError(t, err)
	return map[string]iceberg.Type{
		"nanosecond timestamp":           iceberg.PrimitiveTypes.TimestampNs,
		"nanosecond timestamp with zone": iceberg.PrimitiveTypes.TimestampTzNs,
		"variant":                        iceberg.VariantType{},
		"geometry":                       iceberg.GeometryType{},
		"geography":                      geography,
		"unknown":                        iceberg.PrimitiveTypes.Unknown,
	}
}

func TestRewrite_V3Types(t *testing.T) {
	testenv.Integration(t)
	id := iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}
	for name, typ := range v3Types(t) {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, id, iceberg.NestedField{ID: 2, Name: "x", Type: typ}), *iceberg.UnpartitionedSpec,
				iceberg.Properties{"format-version": "3"})
			for i := range 6 {
				e.appendV3(7*i, 7)
			}
			data, _ := e.Files()
			e.commitDeletionVectors(position{data[0].FilePath(), 1}, position{data[3].FilePath(), 4})
			e.DeleteByColumn(1, `{"id":12}`)
			require.Len(t, e.rows(), 39)

			out := e.compactAndCompare(planner.Options{}, Options{})
			require.Len(t, out.results, 1)
			assertV3Bounds(t, e.Load(), out.results[0].Outputs[0], typ)
			assert.Empty(t, e.plan(planner.Options{}).Groups)
		})
	}
}

// assertV3Bounds checks a column's metrics against its values. Variant and geography columns have
// no bounds.
func assertV3Bounds(t *testing.T, tbl *table.Table, df iceberg.DataFile, typ iceberg.Type) {
	t.Helper()
	low, high := df.LowerBoundValues()[2], df.UpperBoundValues()[2]
	switch typ.(type) {
	case iceberg.GeometryType:
		assert.Equal(t, wkbPoint(0, -20.5)[5:], low)
		assert.Equal(t, wkbPoint(41, math.Copysign(0, -1))[5:], high)
		assert.EqualValues(t, 39, df.ValueCounts()[2])
		assert.EqualValues(t, 8, df.NullValueCounts()[2])
	case iceberg.TimestampNsType, iceberg.TimestampTzNsType:
		assert.NotEmpty(t, low)
		assertExactMetrics(t, tbl, []iceberg.DataFile{df})
	default:
		assert.Empty(t, low)
		assert.Empty(t, high)
		assertExactMetrics(t, tbl, []iceberg.DataFile{df})
	}
}

func TestRewrite_NestedV3Types(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, typ := range v3Types(t) {
		for container, nested := range map[string]iceberg.Type{
			"struct": &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 3, Name: "in", Type: typ}, {ID: 4, Name: "n", Type: iceberg.PrimitiveTypes.Int64}}},
			"list":   &iceberg.ListType{ElementID: 3, Element: typ},
			"map":    &iceberg.MapType{KeyID: 3, KeyType: iceberg.PrimitiveTypes.String, ValueID: 4, ValueType: typ},
		} {
			t.Run(name+" in a "+container, func(t *testing.T) {
				e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}, iceberg.NestedField{ID: 2, Name: "x", Type: nested}),
					*iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
				for i := range 2 {
					e.appendV3(7*i, 7)
				}

				o := planner.Options{RewriteAll: true}
				if (strings.HasPrefix(name, "geo") && container == "list") || (name == "variant" && container != "struct") { // iceberg-go cannot read it.
					assert.EqualValues(t, 14, e.compact(o, Options{}).results[0].RowsOut)
					return
				}

				out := e.compactAndCompare(o, Options{})
				require.Len(t, out.results, 1)
				if name != "geometry" { // Verify has checked its bounds, which are not values.
					assertExactMetrics(t, e.Load(), out.results[0].Outputs)
				}
			})
		}
	}
}
