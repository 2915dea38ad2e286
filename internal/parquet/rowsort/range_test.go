package rowsort

import (
	"encoding/binary"
	"math"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// columnMetrics holds the manifest metrics of one column in a ten-row file.
type columnMetrics struct {
	low, high   []byte
	nulls, nans int64 // -1 means not recorded
}

func (c columnMetrics) file(t *testing.T) iceberg.DataFile {
	t.Helper()
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, "f", iceberg.ParquetFile, nil, nil, nil, 10, 1)
	require.NoError(t, err)
	counts := func(n int64) map[int]int64 {
		if n < 0 {
			return nil
		}
		return map[int]int64{1: n}
	}
	return b.LowerBoundValues(map[int][]byte{1: c.low}).UpperBoundValues(map[int][]byte{1: c.high}).
		NullValueCounts(counts(c.nulls)).NaNValueCounts(counts(c.nans)).Build()
}

func int32Bytes(n int32) []byte { return binary.LittleEndian.AppendUint32(nil, uint32(n)) }
func int64Bytes(n int64) []byte {
	return binary.LittleEndian.AppendUint64(nil, uint64(n))
}

func float64Bytes(f float64) []byte { return int64Bytes(int64(math.Float64bits(f))) }

// Missing metrics widen a range, possibly to all keys. They never narrow it.
func TestRange_FromManifestMetrics(t *testing.T) {
	long := strings.Repeat("x", 15)
	for name, c := range map[string]struct {
		typ            iceberg.Type
		order          string
		metrics        columnMetrics
		in, out        []string // values, as JSON
		unknown, tight bool
	}{
		"bounds":                  {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{int64Bytes(-1), int64Bytes(5), 0, -1}, []string{"-1", "5"}, []string{"null", "-2", "6"}, false, false},
		"descending":              {iceberg.PrimitiveTypes.Int64, "c0 desc", columnMetrics{int64Bytes(-1), int64Bytes(5), 0, -1}, []string{"-1", "5"}, []string{"null", "-2", "6"}, false, false},
		"some nulls":              {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{int64Bytes(1), int64Bytes(5), 2, -1}, []string{"null", "5"}, []string{"6"}, false, false},
		"nulls last":              {iceberg.PrimitiveTypes.Int64, "c0 nulls last", columnMetrics{int64Bytes(1), int64Bytes(5), 2, -1}, []string{"null", "1"}, []string{"0"}, false, false},
		"nulls not counted":       {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{int64Bytes(1), int64Bytes(5), -1, -1}, []string{"null", "5"}, []string{"6"}, false, false},
		"only nulls":              {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{nil, nil, 10, -1}, []string{"null"}, []string{"0"}, false, true},
		"one value":               {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{int64Bytes(5), int64Bytes(5), 0, -1}, []string{"5"}, []string{"4", "6"}, false, true},
		"no bounds":               {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{nil, nil, 2, -1}, []string{"null", "5"}, nil, true, false},
		"no upper bound":          {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{int64Bytes(5), nil, 0, -1}, []string{"null", "4"}, nil, true, false},
		"promoted from int":       {iceberg.PrimitiveTypes.Int64, "c0", columnMetrics{int32Bytes(-1), int32Bytes(5), 0, -1}, []string{"-1", "5"}, []string{"-2", "6"}, false, false},
		"bounds of another type":  {iceberg.PrimitiveTypes.Timestamp, "c0", columnMetrics{int32Bytes(1), int32Bytes(5), 0, -1}, []string{`"1970-01-01"`}, nil, true, false},
		"decimal":                 {iceberg.DecimalTypeOf(9, 2), "c0", columnMetrics{[]byte{0xff}, []byte{1, 0}, 0, -1}, []string{`"-0.01"`, `"2.56"`}, []string{`"-0.02"`, `"2.57"`}, false, false},
		"double":                  {iceberg.PrimitiveTypes.Float64, "c0", columnMetrics{float64Bytes(0), float64Bytes(5), 0, 0}, []string{"-0.0", "5"}, []string{"-1", "5.1"}, false, false},
		"NaNs":                    {iceberg.PrimitiveTypes.Float64, "c0", columnMetrics{float64Bytes(1), float64Bytes(5), 0, 3}, []string{"null", "-1e300", "1e300"}, nil, false, false},
		"only NaNs":               {iceberg.PrimitiveTypes.Float64, "c0", columnMetrics{nil, nil, 4, 6}, []string{"null", "1e300"}, nil, false, true},
		"NaNs not counted":        {iceberg.PrimitiveTypes.Float64, "c0", columnMetrics{float64Bytes(1), float64Bytes(5), 0, -1}, []string{"null", "-1e300", "1e300"}, nil, true, false},
		"bounds are NaNs":         {iceberg.PrimitiveTypes.Float64, "c0", columnMetrics{float64Bytes(1), float64Bytes(math.NaN()), 0, 0}, []string{"1e300"}, nil, true, false},
		"promoted from float":     {iceberg.PrimitiveTypes.Float64, "c0", columnMetrics{int32Bytes(0x3f800000), int32Bytes(0x40000000), 0, 0}, []string{"1", "2"}, []string{"0.9", "2.1"}, false, false},
		"zeros":                   {iceberg.PrimitiveTypes.Float64, "c0", columnMetrics{float64Bytes(math.Copysign(0, -1)), float64Bytes(0), 0, 0}, []string{"0"}, []string{"1"}, false, true},
		"string":                  {iceberg.PrimitiveTypes.String, "c0", columnMetrics{[]byte("ab"), []byte("ac"), 0, -1}, []string{`"ab"`, `"abc"`, `"ac"`}, []string{`"aa"`, `"ad"`}, false, false},
		"same truncated prefix":   {iceberg.PrimitiveTypes.String, "c0", columnMetrics{[]byte(long + "é"), []byte(long + "ê"), 0, -1}, []string{`"` + long + `éé"`}, []string{`"y"`}, false, true},
		"empty upper bound":       {iceberg.PrimitiveTypes.String, "c0", columnMetrics{[]byte("ab"), []byte{}, 0, -1}, []string{`"aa"`, `"zz"`}, nil, true, false},
		"truncated fixed bounds":  {iceberg.FixedTypeOf(2), "c0", columnMetrics{[]byte{1}, []byte{1}, 0, -1}, []string{`"Af8="`}, nil, true, false},
		"truncated":               {iceberg.PrimitiveTypes.String, "truncate(1, c0)", columnMetrics{[]byte("ab"), []byte("ac"), 0, -1}, []string{`"a"`, `"az"`}, []string{`"b"`}, false, true},
		"days":                    {iceberg.PrimitiveTypes.Timestamp, "day(c0)", columnMetrics{int64Bytes(1), int64Bytes(86_400_000_001), 0, -1}, []string{`"1970-01-02 23:59:59"`}, []string{`"1970-01-03"`}, false, false},
		"buckets":                 {iceberg.PrimitiveTypes.Int64, "bucket(4, c0)", columnMetrics{int64Bytes(5), int64Bytes(5), 0, -1}, []string{"1", "2", "3", "4", "5"}, nil, true, false},
		"second column unbounded": {iceberg.PrimitiveTypes.Int64, "c0, c1", columnMetrics{int64Bytes(5), int64Bytes(6), 0, -1}, []string{"5", "6"}, []string{"4", "7"}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			sc := schemaOf(c.typ, iceberg.PrimitiveTypes.Int32)
			order := mustParse(t, c.order, sc)
			r := order.Range(c.metrics.file(t), func(Key) int { return 16 })
			assert.Equal(t, []bool{!c.unknown, c.tight}, []bool{r.Known, r.Tight})

			within := func(value string) bool {
				k := encodeKeys(order, fromJSON(t, sc, `{"c0":`+value+`,"c1":7}`))
				return r.Low <= string(k.At(0)) && string(k.At(0)) <= r.High
			}
			for _, v := range c.in {
				assert.True(t, within(v), "%s should be in range", v)
			}
			for _, v := range c.out {
				assert.False(t, within(v), "%s should be out of range", v)
			}
		})
	}
}
