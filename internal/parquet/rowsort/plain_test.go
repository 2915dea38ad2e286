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
)

// storedColumn presents an Arrow array as Parquet would store it. The other arguments apply to decimals.
func storedColumn(a arrow.Array, width int, bigEndian bool) Column {
	if extension, ok := a.(array.ExtensionArray); ok {
		a = extension.Storage()
	}
	return Column{BigEndian: bigEndian, Value: func(row int) ([]byte, bool) {
		if a.IsNull(row) {
			return nil, false
		}
		switch a := a.(type) {
		case *array.Boolean:
			return appendBool(nil, a.Value(row)), true
		case *array.Decimal128:
			plain := bytes.Clone(a.Data().Buffers()[1].Bytes()[16*row:][:width])
			if bigEndian {
				slices.Reverse(plain)
			}
			return plain, true
		case array.StringLike:
			return []byte(a.Value(row)), true
		case interface{ Value(int) []byte }:
			return a.Value(row), true
		default:
			size := a.DataType().(arrow.FixedWidthDataType).Bytes()
			return a.Data().Buffers()[1].Bytes()[size*row:][:size], true
		}
	}}
}

// The files of a table may store a decimal as INT32, as INT64, or as a byte array of any sufficient length.
func TestEncoder_DecimalsInEveryPhysicalType(t *testing.T) {
	sc := schemaOf(iceberg.DecimalTypeOf(9, 2))
	rec := fromJSON(t, sc, `{"c0":"-9999999.99"}`, `{"c0":"-0.01"}`, `{"c0":"0.00"}`, `{}`, `{"c0":"1.28"}`, `{"c0":"9999999.99"}`)
	for _, input := range []string{"c0", "bucket(16, c0)", "truncate(7, c0) desc"} {
		order := mustParse(t, input, sc)
		for _, c := range []struct {
			width     int
			bigEndian bool
		}{{4, false}, {8, false}, {4, true}, {9, true}} {
			var got Keys
			encode := order.Encoder(func(int) Column { return storedColumn(rec.Column(0), c.width, c.bigEndian) })
			for row := range int(rec.NumRows()) {
				got.Add(encode, row)
			}
			require.Equal(t, encodeKeys(order, rec), got, "%s in %+v", input, c)
		}
	}
}

// The results of a transform are cached only after thousands of rows.
func TestEncoder_CachedTransformsMatch(t *testing.T) {
	sc := schemaOf(iceberg.PrimitiveTypes.String)
	var rows []string
	for i := range 20_000 {
		rows = append(rows, fmt.Sprintf(`{"c0":"%d"}`, i*i%9001))
	}
	rec := fromJSON(t, sc, rows...)

	for _, input := range []string{"bucket(64, c0)", "truncate(2, c0) desc"} {
		order := mustParse(t, input, sc)
		keys := encodeKeys(order, rec)
		for row := 0; row < len(rows); row += 97 {
			alone := encodeKeys(order, fromJSON(t, sc, rows[row]))
			require.Equal(t, alone.At(0), keys.At(row), "%s of %s", input, rows[row])
		}
	}
}
