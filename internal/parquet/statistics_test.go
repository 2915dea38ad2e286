package parquet

import (
	"encoding/binary"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func f64(v float64) []byte { return binary.LittleEndian.AppendUint64(nil, math.Float64bits(v)) }
func i32(v int32) []byte   { return binary.LittleEndian.AppendUint32(nil, uint32(v)) }

func TestCompareValues(t *testing.T) {
	decimal := ColumnDescriptor{Type: FixedLenByteArray, TypeLength: 2, SignedBytes: true}
	byteArray := ColumnDescriptor{Type: ByteArray}
	for name, c := range map[string]struct {
		desc        ColumnDescriptor
		small, high []byte
	}{
		"negative number":         {ColumnDescriptor{Type: Int32}, i32(-1), i32(0)},
		"negative float":          {ColumnDescriptor{Type: Double}, f64(-2), f64(1)},
		"negative decimal":        {decimal, []byte{0xff, 0xfe}, []byte{0x00, 0x01}},
		"decimals of two lengths": {ColumnDescriptor{Type: ByteArray, SignedBytes: true}, []byte{0xff, 0x00}, []byte{0x80}},
		"bytes compare unsigned":  {byteArray, []byte{0x01}, []byte{0xff}},
		"shorter string":          {byteArray, []byte("a"), []byte("aa")},
	} {
		assert.Negative(t, CompareValues(c.desc, c.small, c.high), name)
		assert.Positive(t, CompareValues(c.desc, c.high, c.small), name)
		assert.Zero(t, CompareValues(c.desc, c.high, c.high), name)
	}
}

func TestSummaryOf_InvalidStatistics(t *testing.T) {
	no, nulls, many := false, int64(0), int64(11)
	double := ColumnDescriptor{Type: Double, MaxDef: 1}
	for name, s := range map[string]*Statistics{
		"none":              nil,
		"no null count":     {Min: f64(1), Max: f64(2)},
		"too many nulls":    {NullCount: &many, Min: f64(1), Max: f64(2)},
		"no bounds":         {NullCount: &nulls},
		"only one bound":    {NullCount: &nulls, Min: f64(1)},
		"NaN bound":         {NullCount: &nulls, Min: f64(1), Max: f64(math.NaN())},
		"truncated":         {NullCount: &nulls, Min: f64(1), Max: f64(2), MaxExact: &no},
		"wrong size":        {NullCount: &nulls, Min: []byte{1}, Max: f64(2)},
		"min above max":     {NullCount: &nulls, Min: f64(3), Max: f64(2)},
		"empty and bounded": {NullCount: &nulls, Min: []byte{}, Max: []byte{}},
	} {
		assert.True(t, SummaryOf(double, s, 10).Unknown, name)
	}

	all := int64(10)
	assert.Equal(t, Summary{Nulls: 10}, SummaryOf(double, &Statistics{NullCount: &all}, 10))
	zero := SummaryOf(double, &Statistics{NullCount: &nulls, Min: f64(0), Max: f64(math.Copysign(0, -1))}, 10)
	assert.Equal(t, Summary{Min: f64(math.Copysign(0, -1)), Max: f64(0)}, zero, "zero bounds are widened to -0 and +0")
}

func TestChunkStatistics_TruncatesBounds(t *testing.T) {
	desc := ColumnDescriptor{Type: ByteArray}
	for _, long := range []string{
		strings.Repeat("a", 5000), strings.Repeat("é", 5000), "x" + strings.Repeat("\U0010ffff", 2000), strings.Repeat("퟿", 3000),
		"\x01" + strings.Repeat("\xff", 5000),
	} {
		s := Summary{Min: []byte(long), Max: []byte(long)}
		st := s.ChunkStatistics(desc)
		assert.Less(t, len(st.Min), 100)
		assert.Less(t, len(st.Max), 100)
		assert.Negative(t, CompareValues(desc, st.Min, s.Min))
		assert.Positive(t, CompareValues(desc, st.Max, s.Max))
		assert.False(t, *st.MinExact)
		assert.False(t, *st.MaxExact)
	}

	s := Summary{Max: []byte(strings.Repeat("\xff", 5000)), Min: []byte("a")}
	assert.Nil(t, s.ChunkStatistics(desc).Max, "no truncated upper bound exists")
	assert.Nil(t, NewColumnIndex(desc, []Summary{s}, []int{3}))
}

func TestNewColumnIndex(t *testing.T) {
	desc := ColumnDescriptor{Type: Int32, MaxDef: 1}
	bounds := func(low, high int32) Summary { return Summary{Min: i32(low), Max: i32(high)} }
	index := NewColumnIndex(desc, []Summary{bounds(1, 2), {Nulls: 5}, bounds(2, 9)}, []int{5, 5, 5})
	require.NotNil(t, index)
	assert.Equal(t, []bool{false, true, false}, index.NullPages)
	assert.Equal(t, []int64{0, 5, 0}, index.NullCounts)
	assert.EqualValues(t, 1, index.Order)
	assert.EqualValues(t, 2, NewColumnIndex(desc, []Summary{bounds(5, 6), bounds(1, 2)}, []int{5, 5}).Order)
	assert.EqualValues(t, 0, NewColumnIndex(desc, []Summary{bounds(1, 9), bounds(2, 3)}, []int{5, 5}).Order)
	assert.Nil(t, NewColumnIndex(desc, []Summary{bounds(1, 2), {Unknown: true}}, []int{5, 5}))
	assert.Nil(t, NewColumnIndex(desc, []Summary{bounds(1, 2), {Nulls: 1}}, []int{5, 5}), "a page has values but no bounds")
}
