package parquet

import (
	"bytes"
	"fmt"
	"math"
	"testing"

	parquetgo "github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/encoding"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// flattenStrings converts values to parquet-go's representation.
func flattenStrings(values []string) (all []byte, offsets []uint32) {
	offsets = append(offsets, 0)
	for _, s := range values {
		all = append(all, s...)
		offsets = append(offsets, uint32(len(all)))
	}
	return all, offsets
}

func splitStrings(all []byte, offsets []uint32) (values []string) {
	for i := 1; i < len(offsets); i++ {
		values = append(values, string(all[offsets[i-1]:offsets[i]]))
	}
	return values
}

func stringPages() (out [][]string) {
	for page, n := range []int{1, 40, 300, 2} {
		var values []string
		for i := range n {
			values = append(values, fmt.Sprintf("page %d of the table/%04d", page, i/3)[:20+i%5])
			if i%7 == 3 {
				values = append(values, "")
			}
		}
		out = append(out, values)
	}
	return out
}

func errorOf(_ int64, err error) error { return err }

func TestDeltaStrings_AgreesWithParquetGo(t *testing.T) {
	var s deltaStrings
	for e, reference := range map[Encoding]encoding.Encoding{DeltaLengthByteArray: &parquetgo.DeltaLengthByteArray, DeltaByteArray: &parquetgo.DeltaByteArray} {
		for _, values := range stringPages() {
			b, offsets := flattenStrings(values)
			raw, err := reference.EncodeByteArray(nil, b, offsets)
			require.NoError(t, err)
			size, err := s.parse(raw, e, len(values), 0)
			require.NoError(t, err)
			assert.EqualValues(t, len(b)+4*len(values), size)

			b, offsets, err = reference.DecodeByteArray(nil, s.appendEncoded(nil, e), nil)
			require.NoError(t, err)
			assert.Equal(t, values, splitStrings(b, offsets))
		}
	}
}

func TestDeltaStrings_FixedLength(t *testing.T) {
	values := []byte("abcdabceabffxxxx")
	raw, err := parquetgo.DeltaByteArray.EncodeFixedLenByteArray(nil, values, 4)
	require.NoError(t, err)
	var s deltaStrings
	require.NoError(t, errorOf(s.parse(raw, DeltaByteArray, 4, 4)))
	got, err := parquetgo.DeltaByteArray.DecodeFixedLenByteArray(nil, s.appendEncoded(nil, DeltaByteArray), 4)
	require.NoError(t, err)
	assert.Equal(t, string(values), string(got))
	require.ErrorIs(t, errorOf(s.parse(raw, DeltaByteArray, 4, 5)), ErrCorrupt)
}

func TestDeltaStrings_Corrupt(t *testing.T) {
	join := func(data string, lists ...[]int64) (out []byte) {
		for _, list := range lists {
			out = EncodeDelta(out, list, Int32Bits)
		}
		return append(out, data...)
	}

	for name, raw := range map[string][]byte{
		"no lengths":      nil,
		"negative":        join("abc", []int64{4, -1}),
		"too few bytes":   join("abc", []int64{2, 2}),
		"too many bytes":  join("abcde", []int64{2, 2}),
		"overflow":        join("abc", []int64{math.MaxInt32, math.MaxInt32}),
		"too many values": join("abc", []int64{1, 1, 1}),
	} {
		require.ErrorIs(t, errorOf(new(deltaStrings).parse(raw, DeltaLengthByteArray, 2, 0)), ErrCorrupt, name)
	}

	for name, raw := range map[string][]byte{
		"no prefixes":           nil,
		"no suffixes":           join("", []int64{0, 1}),
		"negative prefix":       join("abc", []int64{0, -1}, []int64{2, 1}),
		"prefix on first value": join("abc", []int64{1, 1}, []int64{2, 1}),
		"prefix too long":       join("abc", []int64{0, 3}, []int64{2, 1}),
		"negative suffix":       join("abc", []int64{0, 1}, []int64{4, -1}),
		"too few bytes":         join("abc", []int64{0, 1}, []int64{2, 2}),
		"too many bytes":        join("abcd", []int64{0, 1}, []int64{2, 1}),
		"fewer suffixes":        join("ab", []int64{0, 1}, []int64{2}),
	} {
		require.ErrorIs(t, errorOf(new(deltaStrings).parse(raw, DeltaByteArray, 2, 0)), ErrCorrupt, name)
	}

	// The first value of a page cannot share a prefix with the previous page.
	var s deltaStrings
	require.NoError(t, errorOf(s.parse(join("abc", []int64{0, 2}, []int64{2, 1}), DeltaByteArray, 2, 0)))
	require.ErrorIs(t, errorOf(s.parse(join("x", []int64{2, 0}, []int64{1, 0}), DeltaByteArray, 2, 0)), ErrCorrupt)
}

func FuzzDeltaStrings(f *testing.F) {
	for _, values := range stringPages() {
		b, offsets := flattenStrings(values)
		for _, e := range []interface {
			EncodeByteArray(dst, src []byte, offsets []uint32) ([]byte, error)
		}{&parquetgo.DeltaLengthByteArray, &parquetgo.DeltaByteArray} {
			raw, err := e.EncodeByteArray(nil, b, offsets)
			if err != nil {
				f.Fatal(err)
			}
			f.Add(raw, uint16(len(values)), uint8(0), e == &parquetgo.DeltaByteArray)
		}
	}

	f.Fuzz(func(t *testing.T, raw []byte, n uint16, width uint8, prefixed bool) {
		e := DeltaLengthByteArray
		if prefixed {
			e = DeltaByteArray
		}

		var decoded, roundTripped deltaStrings
		size, err := decoded.parse(raw, e, int(n), int(width))
		if err != nil {
			return
		}
		if limit := int64(n) * int64(len(raw)+4); size < int64(4*int(n)) || size > limit {
			t.Fatalf("%d values of %d bytes out of %d", n, size, len(raw))
		}

		encoded := decoded.appendEncoded(nil, e)
		sizeAfter, err := roundTripped.parse(encoded, e, int(n), int(width))
		if err != nil {
			t.Fatalf("round trip: %v", err)
		}
		if !bytes.Equal(encoded, roundTripped.appendEncoded(nil, e)) || size != sizeAfter {
			t.Fatal("the round trip changed the values")
		}
	})
}

func TestDeltaStrings_FixedWidth(t *testing.T) {
	values := []string{"aaaa", "aaab", "aaab", "bbbb", "bbcc"}
	prefixes, lengths := []int64{0, 3, 4, 0, 2}, []int64{4, 1, 0, 4, 2}
	stream := append(EncodeDelta(EncodeDelta(nil, prefixes, Int32Bits), lengths, Int32Bits), "aaaabbbbbcc"...)
	var s deltaStrings
	require.NoError(t, errorOf(s.parse(stream, DeltaByteArray, len(values), 4)))
	assert.Equal(t, "levels"+"aaaaaaabaaabbbbbbbcc", string(s.appendPlain([]byte("levels"), false)))
	require.ErrorIs(t, errorOf(s.parse(stream, DeltaByteArray, len(values), 5)), ErrCorrupt)
}
