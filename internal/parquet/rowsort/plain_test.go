package rowsort

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
)

// storedType is a sortable type and its size in Parquet, which is 0 for byte arrays.
type storedType struct {
	typ       iceberg.Type
	width     int
	bigEndian bool
}

func storedTypes() []storedType {
	p := iceberg.PrimitiveTypes
	return []storedType{
		{p.Bool, 1, false}, {p.Int32, 4, false}, {p.Int64, 8, false}, {p.Float32, 4, false}, {p.Float64, 8, false},
		{p.Date, 4, false}, {p.Time, 8, false}, {p.Timestamp, 8, false}, {p.TimestampTz, 8, false},
		{p.TimestampNs, 8, false}, {p.TimestampTzNs, 8, false}, {p.String, 0, false}, {p.Binary, 0, false},
		{p.UUID, 16, true}, {iceberg.FixedTypeOf(5), 5, true},
		{iceberg.DecimalTypeOf(9, 2), 4, false}, {iceberg.DecimalTypeOf(18, 2), 8, false},
		{iceberg.DecimalTypeOf(9, 2), 4, true}, {iceberg.DecimalTypeOf(20, 2), 9, true}, {iceberg.DecimalTypeOf(38, 2), 16, true},
	}
}

// plainColumn presents an Arrow array as Parquet would store it.
func (s storedType) plainColumn(a arrow.Array) PlainColumn {
	return PlainColumn{BigEndian: s.bigEndian, Value: func(row int) ([]byte, bool) {
		if a.IsNull(row) {
			return nil, false
		}
		switch a := unwrapExtension(a).(type) {
		case *array.Boolean:
			return appendBool(nil, a.Value(row)), true
		case *array.Decimal128:
			plain := bytes.Clone(a.Data().Buffers()[1].Bytes()[16*row:][:s.width])
			if s.bigEndian {
				slices.Reverse(plain)
			}
			return plain, true
		case array.StringLike:
			return []byte(a.Value(row)), true
		case interface{ Value(int) []byte }:
			return a.Value(row), true
		default:
			return a.Data().Buffers()[1].Bytes()[s.width*row:][:s.width], true
		}
	}}
}

// requireSameKeys compares both encoders for two columns of a type, in every direction and curve.
func (s storedType) requireSameKeys(t *testing.T, rec arrow.RecordBatch, transform iceberg.Transform) {
	t.Helper()
	sc := schemaOf(s.typ, s.typ)
	first, err := newKey(sc, 1, transform)
	require.NoError(t, err)
	second, err := newKey(sc, 2, iceberg.IdentityTransform{})
	require.NoError(t, err)

	var orders []Order
	for flags := range 4 {
		first.Descending, first.NullsFirst = flags&1 != 0, flags&2 != 0
		orders = append(orders, Order{Keys: []Key{first, second}})
	}
	for _, name := range []string{ZOrder, Hilbert} {
		o := NewCurveOrder(name, orders[0])
		o.Keys[0].Curve, err = o.Keys[0].Curve.WithRanks(rec.NumRows(), rec.Schema(), func(yield func(arrow.RecordBatch, error) bool) { yield(rec, nil) })
		require.NoError(t, err)
		orders = append(orders, o)
	}

	for _, o := range orders {
		require.Equal(t, []int{1, 2}, o.FieldIDs())
		want, err := o.encodeKeys(rec)
		require.NoError(t, err)

		var got Keys
		encode := o.PlainEncoder(func(id int) PlainColumn { return s.plainColumn(rec.Column(id - 1)) })
		for row := range want.Ends {
			got.Add(encode, row)
		}
		require.Equal(t, want, got, "%s", o)
	}
}

func TestPlainEncoder_MatchesArrowEncoder(t *testing.T) {
	for _, s := range storedTypes() {
		rec, err := rewritetest.CorpusBatch(schemaOf(s.typ, s.typ), "some", 100, 900_000)
		require.NoError(t, err)

		for _, name := range []string{"identity", "void", "bucket[16]", "truncate[3]", "truncate[7]", "year", "month", "day", "hour"} {
			transform, err := iceberg.ParseTransform(name)
			require.NoError(t, err)
			if transform.CanTransform(s.typ) {
				t.Run(fmt.Sprintf("%s-%s", s.typ, name), func(t *testing.T) { s.requireSameKeys(t, rec, transform) })
			}
		}
	}
}

func TestPlainEncoder_EdgeValues(t *testing.T) {
	for s, values := range map[storedType][]string{
		{typ: iceberg.PrimitiveTypes.String}:     {"", `\u0000`, `a\u0000b`, "ééé"},
		{typ: iceberg.PrimitiveTypes.Binary}:     {"", "AA==", "AP8="},
		{iceberg.DecimalTypeOf(30, 0), 13, true}: {"-92233720368547758080001", "9223372036854775808", "92233720368547758080001"},
	} {
		var rows []string
		for _, v := range values {
			rows = append(rows, `{"c0":"`+v+`"}`)
		}
		for _, transform := range []iceberg.Transform{iceberg.IdentityTransform{}, iceberg.BucketTransform{NumBuckets: 16}, iceberg.TruncateTransform{Width: 2}} {
			s.requireSameKeys(t, fromJSON(t, schemaOf(s.typ, s.typ), rows...), transform)
		}
	}
}
