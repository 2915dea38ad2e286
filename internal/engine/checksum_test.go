package engine

import (
	"fmt"
	"math"
	"math/bits"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
)

// jsonColumn parses comma-separated JSON values.
func jsonColumn(tb testing.TB, typ arrow.DataType, values string) arrow.Array {
	tb.Helper()
	arr, _, err := array.FromJSON(memory.DefaultAllocator, typ, strings.NewReader("["+values+"]"))
	require.NoError(tb, err)
	return arr
}

// withColumns returns c after adding one batch.
func (c checksum) withColumns(columns ...arrow.Array) checksum {
	fields := make([]arrow.Field, len(columns))
	for i, column := range columns {
		fields[i] = arrow.Field{Name: fmt.Sprint("c", i), Type: column.DataType(), Nullable: true}
	}
	c.addBatch(array.NewRecordBatch(arrow.NewSchema(fields, nil), columns, int64(columns[0].Len())))
	return c
}

// confusableValues lists, by type, distinct values that a careless hash would treat as equal.
var confusableValues = map[arrow.DataType]string{
	arrow.FixedWidthTypes.Boolean:        `null, false, true`,
	arrow.PrimitiveTypes.Int32:           `null, 0, 1, -1`,
	arrow.PrimitiveTypes.Int64:           `null, 0, 1, -1, 4294967296`,
	arrow.PrimitiveTypes.Float32:         `null, 0, 0.5, -0.5`,
	arrow.PrimitiveTypes.Float64:         `null, 0, 0.5, -0.5`,
	arrow.FixedWidthTypes.Date32:         `null, "1970-01-01", "1970-01-02"`,
	arrow.FixedWidthTypes.Time64us:       `null, "00:00:00", "00:00:01"`,
	arrow.FixedWidthTypes.Timestamp_us:   `null, 0, 1, 4294967296`,
	&arrow.Decimal128Type{Precision: 38}: `null, "0", "1", "-1", "18446744073709551616"`,
	arrow.BinaryTypes.String:             `null, "", "\u0000", "a", "aa", "(null)"`,
	arrow.BinaryTypes.Binary:             `null, "", "AA==", "AAA="`,
	extensions.NewUUIDType():             `null, "00000000-0000-0000-0000-000000000000", "00000000-0000-0000-0000-000000000001"`,

	arrow.ListOf(arrow.ListOf(arrow.PrimitiveTypes.Int32)):                                   `null, [], [null], [[]], [[null]], [[],[]], [[1,2]], [[2,1]], [[1],[2]], [[1,2],[]]`,
	arrow.MapOf(arrow.BinaryTypes.String, arrow.BinaryTypes.String):                          `null, [], [{"key":"a","value":null}], [{"key":"a","value":""}], [{"key":"","value":"a"}]`,
	arrow.StructOf(arrow.Field{Name: "a", Type: arrow.PrimitiveTypes.Int32, Nullable: true}): `null, {"a":null}, {"a":0}`,
}

// Every pair of values is a distinct row, which covers swapped columns and data that moves between them.
func TestChecksum_DistinguishesRows(t *testing.T) {
	for typ, values := range confusableValues {
		column := jsonColumn(t, typ, values)
		n := int64(column.Len())

		sums := make(map[checksum]bool)
		for i := range n {
			for k := range n {
				sums[checksum{}.withColumns(array.NewSlice(column, i, i+1), array.NewSlice(column, k, k+1))] = true
			}
		}
		assert.Len(t, sums, int(n*n), "%s", typ)
	}
}

func TestChecksum_IgnoresBatchBoundaries(t *testing.T) {
	for typ, values := range confusableValues {
		column := jsonColumn(t, typ, strings.Repeat(values+",", hashBlockRows)+values)
		want := checksum{ordered: true}.withColumns(column)

		for _, size := range []int{1, 7, hashBlockRows + 1} {
			got := checksum{ordered: true}.withColumns(array.NewSlice(column, 0, 0))
			for first := 0; first < column.Len(); first += size {
				got = got.withColumns(array.NewSlice(column, int64(first), int64(min(first+size, column.Len()))))
			}
			assert.Equal(t, want, got, "%s in batches of %d", typ, size)
		}
	}
}

func TestChecksum_MovedValues(t *testing.T) {
	ints := func(values string) arrow.Array { return jsonColumn(t, arrow.PrimitiveTypes.Int64, values) }
	unordered, ordered := checksum{}.withColumns, checksum{ordered: true}.withColumns

	assert.Equal(t, unordered(ints("1,2"), ints("3,4")), unordered(ints("2,1"), ints("4,3")), "whole rows move")
	assert.NotEqual(t, ordered(ints("1,2"), ints("3,4")), ordered(ints("2,1"), ints("4,3")), "whole rows move")
	assert.NotEqual(t, unordered(ints("1,2"), ints("3,4")), unordered(ints("1,2"), ints("4,3")), "one column moves")
	assert.NotEqual(t, unordered(ints("1,1")), unordered(ints("2,2")), "duplicates do not cancel")
	assert.NotEqual(t, unordered(ints("1,4")), unordered(ints("2,3")), "differences do not cancel")
}

func TestChecksum_IgnoresRepresentation(t *testing.T) {
	const values = `"a", null, "", "a"`
	sum, str := checksum{ordered: true}.withColumns, arrow.BinaryTypes.String
	for _, typ := range []arrow.DataType{arrow.BinaryTypes.LargeString, &arrow.DictionaryType{IndexType: arrow.PrimitiveTypes.Int32, ValueType: str}} {
		assert.Equal(t, sum(jsonColumn(t, str, values)), sum(jsonColumn(t, typ, values)), "%s", typ)
	}
	assert.Equal(t, sum(jsonColumn(t, arrow.ListOf(str), `["a"], []`)), sum(jsonColumn(t, arrow.LargeListOf(str), `["a"], []`)))

	b := array.NewInt64Builder(memory.DefaultAllocator)
	b.AppendValues([]int64{1, 99}, []bool{true, false})
	assert.Equal(t, sum(jsonColumn(t, arrow.PrimitiveTypes.Int64, "1, null")), sum(b.NewArray()), "the contents of a null slot")
}

func TestRowHasher_FloatBits(t *testing.T) {
	floats, doubles := array.NewFloat32Builder(memory.DefaultAllocator), array.NewFloat64Builder(memory.DefaultAllocator)
	for _, v := range []uint32{0, 1 << 31, 0x7ff8_0000, 0x7ff8_0001} { // two zeros and two NaNs
		floats.Append(math.Float32frombits(v))
		doubles.Append(math.Float64frombits(uint64(v) << 32))
	}

	for _, column := range []arrow.Array{floats.NewArray(), doubles.NewArray()} {
		values, keys := newRowHasher([]arrow.Array{column}, 4), newKeyHasher([]datafile.KeyColumn{{column}})
		assert.NotEqual(t, values.at(0), values.at(1))
		assert.NotEqual(t, values.at(2), values.at(3))
		assert.NotEqual(t, keys.at(0), keys.at(1))
		assert.Equal(t, keys.at(2), keys.at(3))
	}
}

// Flipping any bit of a value flips about half of the bits of the hash.
func TestRowHash_Avalanche(t *testing.T) {
	const samples = 1000
	for bit := range 64 {
		for _, flip := range []rowHash{{high: 1 << bit}, {low: 1 << bit}} {
			flipped := 0
			for v := range uint64(samples) {
				a, b := rowHash{}.mix(0, v), rowHash{}.mix(flip.high, v^flip.low)
				flipped += bits.OnesCount64(a.high^b.high) + bits.OnesCount64(a.low^b.low)
			}
			assert.InDelta(t, 64, flipped/samples, 8, "%+v", flip)
		}
	}
}

func BenchmarkChecksum(b *testing.B) {
	column := func(typ arrow.DataType, pair string) arrow.Array {
		return jsonColumn(b, typ, strings.Repeat(pair+",", scanBatchRows/2-1)+pair)
	}
	key, date := column(arrow.PrimitiveTypes.Int64, "1, 2"), column(arrow.FixedWidthTypes.Date32, `"1996-03-13", "1994-02-02"`)
	price := column(&arrow.Decimal128Type{Precision: 15, Scale: 2}, `"17.00", "21168.25"`)
	flag, text := column(arrow.BinaryTypes.String, `"N", "R"`), column(arrow.BinaryTypes.String, `"TRUCK", "a comment of a typical length"`)

	for name, columns := range map[string][]arrow.Array{
		"lineitem": {key, key, key, key, price, price, price, price, flag, flag, date, date, date, text, text, text},
		"nested":   {column(arrow.PrimitiveTypes.Int64, "1, null"), column(arrow.ListOf(arrow.BinaryTypes.String), `["a", null, "b"], null`)},
	} {
		b.Run(name, func(b *testing.B) {
			sum := checksum{ordered: true}
			for b.Loop() {
				sum = sum.withColumns(columns...)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(sum.rows), "ns/row")
		})
	}
}
