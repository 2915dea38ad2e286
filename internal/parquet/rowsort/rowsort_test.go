package rowsort

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func schemaOf(types ...iceberg.Type) *iceberg.Schema {
	fields := make([]iceberg.NestedField, len(types))
	for i, t := range types {
		fields[i] = iceberg.NestedField{ID: i + 1, Name: fmt.Sprintf("c%d", i), Type: t}
	}
	return iceberg.NewSchema(0, fields...)
}

func fromJSON(t *testing.T, sc *iceberg.Schema, rows ...string) arrow.RecordBatch {
	t.Helper()
	as, err := table.SchemaToArrowSchemaWithOptions(sc, table.ArrowSchemaOptions{})
	require.NoError(t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, as, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(t, err)
	return rec
}

func mustParse(t *testing.T, input string, sc *iceberg.Schema) Order {
	t.Helper()
	o, err := Parse(input, sc)
	require.NoError(t, err)
	return o
}

// encodeKeys returns the keys of a batch whose columns have the IDs 1, 2 and so on.
func encodeKeys(o Order, rec arrow.RecordBatch) (keys Keys) {
	encode := o.Encoder(func(id int) Column { return storedColumn(rec.Column(id-1), 16, true) })
	for row := range int(rec.NumRows()) {
		keys.Add(encode, row)
	}
	return keys
}

// sortedValues sorts a batch by its keys and returns the values of one column.
func sortedValues(o Order, column int, rec arrow.RecordBatch) (values []string) {
	keys, rows := encodeKeys(o, rec), make([]int, rec.NumRows())
	for i := range rows {
		rows[i] = i
	}
	slices.SortStableFunc(rows, func(a, b int) int { return bytes.Compare(keys.At(a), keys.At(b)) })
	for _, row := range rows {
		values = append(values, rec.Column(column).ValueStr(row))
	}
	return values
}

// Values of every type sort in the order that the specification defines.
func TestOrder_AllTypes(t *testing.T) {
	quoted := func(values ...string) []string {
		for i, v := range values {
			values[i] = `"` + v + `"`
		}
		return values
	}
	fixedType := iceberg.FixedTypeOf(2)
	for name, c := range map[string]struct {
		typ    iceberg.Type
		values []string // ascending, as JSON
	}{
		"boolean":        {iceberg.PrimitiveTypes.Bool, []string{"false", "true"}},
		"int":            {iceberg.PrimitiveTypes.Int32, []string{"-2147483648", "-1", "0", "1", "2147483647"}},
		"long":           {iceberg.PrimitiveTypes.Int64, []string{"-9223372036854775808", "-256", "-1", "0", "255", "256", "9223372036854775807"}},
		"decimal":        {iceberg.DecimalTypeOf(38, 2), quoted("-92233720368547758080.00", "-0.01", "0.00", "0.01", "1.00", "92233720368547758080.00")},
		"date":           {iceberg.PrimitiveTypes.Date, quoted("1969-12-31", "1970-01-01", "2020-02-29")},
		"time":           {iceberg.PrimitiveTypes.Time, quoted("00:00:00", "00:00:00.000001", "23:59:59")},
		"timestamp":      {iceberg.PrimitiveTypes.Timestamp, quoted("1969-12-31 23:59:59.999999", "1970-01-01", "2024-01-01 00:00:00.000001")},
		"timestamptz ns": {iceberg.PrimitiveTypes.TimestampTzNs, quoted("1969-12-31T23:59:59.999999999Z", "1970-01-01T00:00:00Z")},
		"string":         {iceberg.PrimitiveTypes.String, quoted("", "\\u0000", "\\u0000a", "a", "a\\u0000", "a\\u0000b", "aa", "b", "é", "\U0001f600", "")[:10]},
		"binary":         {iceberg.PrimitiveTypes.Binary, quoted("", "AA==", "AAE=", "AP8=", "AQ==", "fw==", "gA==", "/w==")},
		"fixed":          {fixedType, quoted("AAA=", "AAE=", "AP8=", "gAA=", "//8=")},
		"uuid":           {iceberg.PrimitiveTypes.UUID, quoted("00000000-0000-0000-0000-000000000001", "7fffffff-ffff-ffff-ffff-ffffffffffff", "80000000-0000-0000-0000-000000000000")},
	} {
		t.Run(name, func(t *testing.T) {
			sc := schemaOf(c.typ, iceberg.PrimitiveTypes.Int32)
			rows := []string{`{"c0":null,"c1":-1}`}
			for i, v := range c.values {
				rows = append(rows, fmt.Sprintf(`{"c0":%s,"c1":%d}`, v, i))
			}
			rand.New(rand.NewPCG(1, 2)).Shuffle(len(rows), func(i, j int) { rows[i], rows[j] = rows[j], rows[i] })

			var ascending []string
			for i := range c.values {
				ascending = append(ascending, fmt.Sprint(i))
			}
			descending := slices.Clone(ascending)
			slices.Reverse(descending)

			for input, want := range map[string][]string{
				"c0":                  append([]string{"-1"}, ascending...),
				"c0 asc nulls last":   append(slices.Clone(ascending), "-1"),
				"c0 desc":             append(slices.Clone(descending), "-1"),
				"c0 DESC NULLS FIRST": append([]string{"-1"}, descending...),
			} {
				got := sortedValues(mustParse(t, input, sc), 1, fromJSON(t, sc, rows...))
				assert.Equal(t, want, got, input)
			}
		})
	}
}

// Floats follow the IEEE 754 total order, including the sign of a 32-bit NaN.
func TestOrder_Floats(t *testing.T) {
	negative := math.Float64frombits(math.Float64bits(math.NaN()) | 1<<63)
	want := []float64{negative, math.Inf(-1), -math.MaxFloat64, -1, math.Copysign(0, -1), 0, 1, math.MaxFloat64, math.Inf(1), math.NaN()}
	narrow := []uint32{0xffc00000, 0xff800000, 0xbf800000, 0x80000000, 0, 0x3f800000, 0x7f800000, 0x7fc00000}
	sc := schemaOf(iceberg.PrimitiveTypes.Float64)
	as, err := table.SchemaToArrowSchemaWithOptions(sc, table.ArrowSchemaOptions{})
	require.NoError(t, err)
	b := array.NewRecordBuilder(memory.DefaultAllocator, as)
	b.Field(0).(*array.Float64Builder).AppendValues(want, nil)

	keys := encodeKeys(mustParse(t, "c0", sc), b.NewRecordBatch())
	for i := 1; i < len(want); i++ {
		assert.Negative(t, bytes.Compare(keys.At(i-1), keys.At(i)), "%v before %v", want[i-1], want[i])
	}
	for i := 1; i < len(narrow); i++ {
		low, high := appendFloat(nil, math.Float32frombits(narrow[i-1])), appendFloat(nil, math.Float32frombits(narrow[i]))
		assert.Negative(t, slices.Compare(low, high), "%x before %x", narrow[i-1], narrow[i])
	}
}

// Transforms match the specification's examples and preserve nulls.
func TestOrder_Transforms(t *testing.T) {
	sc := schemaOf(iceberg.PrimitiveTypes.Int64, iceberg.PrimitiveTypes.String, iceberg.PrimitiveTypes.Timestamp, iceberg.DecimalTypeOf(9, 2), iceberg.PrimitiveTypes.Int32)
	rows := []string{
		`{"c0":34,"c1":"iceberg","c2":"2017-11-16 22:31:08","c3":"14.20","c4":0}`,
		`{"c0":-7,"c1":"ice","c2":"1969-12-31 23:00:00","c3":"-0.01","c4":1}`,
		`{"c0":35,"c1":"icy","c2":"2017-11-16 01:00:00","c3":"14.25","c4":2}`,
		`{"c0":null,"c1":null,"c2":null,"c3":null,"c4":3}`,
	}
	for input, want := range map[string][]string{
		// 34 hashes to 2017239379, which is 3 modulo 16.
		"bucket(16, c0), c4 desc":              {"3", "2", "1", "0"},
		"truncate(10, c0) nulls last, c4 desc": {"1", "2", "0", "3"},
		"truncate(3, c1), c4 desc":             {"3", "1", "0", "2"},
		"years(c2), c4":                        {"3", "1", "0", "2"},
		"month(c2) desc, c4 desc":              {"2", "0", "1", "3"},
		"day(c2), c4 desc":                     {"3", "1", "2", "0"},
		"hours(c2)":                            {"3", "1", "2", "0"},
		"truncate(10, c3), c4 desc":            {"3", "1", "2", "0"},
		"identity(c4) desc":                    {"3", "2", "1", "0"},
	} {
		t.Run(input, func(t *testing.T) {
			o := mustParse(t, input, sc)
			got := sortedValues(o, 4, fromJSON(t, sc, rows...))
			if strings.HasPrefix(input, "bucket") {
				want = bucketOrder(t, rows)
			}
			assert.Equal(t, want, got)
			reparsed := mustParse(t, o.String(), sc)
			assert.True(t, reparsed.Equal(o), "%s should round-trip", o)
		})
	}
}

// bucketOrder computes the expected order by bucket(16, c0) without encoding keys.
func bucketOrder(t *testing.T, rows []string) []string {
	t.Helper()
	hash := func(v int64) int32 {
		out := iceberg.BucketTransform{NumBuckets: 16}.Apply(iceberg.Optional[iceberg.Literal]{Val: iceberg.Int64Literal(v), Valid: true})
		return int32(out.Val.(iceberg.Int32Literal))
	}
	require.EqualValues(t, 2017239379%16, hash(34))

	type bucketRow struct{ bucket, row int32 }
	all := []bucketRow{{hash(34), 0}, {hash(-7), 1}, {hash(35), 2}, {-1, 3}}
	require.Len(t, rows, len(all))
	slices.SortFunc(all, func(a, b bucketRow) int { return cmp.Or(cmp.Compare(a.bucket, b.bucket), cmp.Compare(b.row, a.row)) })
	var out []string
	for _, o := range all {
		out = append(out, fmt.Sprint(o.row))
	}
	return out
}
