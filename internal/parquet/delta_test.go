package parquet

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"

	parquetgo "github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// edgeCaseSeries returns integer sequences that cover the edge cases of the encoding.
func edgeCaseSeries(rnd *rand.Rand, n int, size IntBits) map[string][]int64 {
	out := make(map[string][]int64)
	for name, next := range map[string]func(i int) int64{
		"equal":    func(int) int64 { return -7 },
		"rising":   func(i int) int64 { return int64(i) * 3 },
		"few bits": func(int) int64 { return rnd.Int64N(100) - 50 },
		"any":      func(int) int64 { return size.wrap(int64(rnd.Uint64())) },
		"60 bits":  func(int) int64 { return size.wrap(int64(rnd.Uint64() >> 4)) },
		"extremes": func(int) int64 {
			return []int64{size.wrap(math.MinInt32), math.MaxInt32, 0, -1, int64(math.MinInt64) >> (64 - size), math.MaxInt64 >> (64 - size)}[rnd.IntN(6)]
		},
		"outliers": func(i int) int64 {
			if i%50 == 49 {
				return math.MaxInt32
			}
			return int64(i)
		},
	} {
		values := make([]int64, n)
		for i := range values {
			values[i] = next(i)
		}
		out[name] = values
	}
	return out
}

func TestDelta_RoundTrip(t *testing.T) {
	const seed = 11
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, seed))
	for _, size := range []IntBits{Int32Bits, Int64Bits} {
		for _, n := range []int{0, 1, 2, 31, 32, 33, 34, 127, 128, 129, 130, 161, 1000} {
			for name, values := range edgeCaseSeries(rnd, n, size) {
				raw := EncodeDelta([]byte("before"), values, size)[len("before"):]
				got, rest, err := DecodeDelta([]int64{1}, append(raw[:len(raw):len(raw)], "after"...), n, size)
				require.NoError(t, err)
				assert.Equal(t, "after", string(rest))
				assert.Equal(t, append([]int64{1}, values...), got, "%s: %d values of %d bits", name, n, size)
				if n > 0 {
					assert.Equal(t, values, decodeWithParquetGo(t, raw, n, size), "%s: %d values of %d bits", name, n, size)
				}
				got, rest, err = DecodeDelta(nil, encodeWithParquetGo(t, values, size), n, size)
				require.NoError(t, err)
				assert.Empty(t, rest)
				assert.Equal(t, values, append([]int64{}, got...), "%s: %d values of %d bits", name, n, size)
				for _, other := range []int{n - 1, n + 1, -1} {
					_, _, err = DecodeDelta(nil, raw, other, size)
					require.ErrorIs(t, err, ErrCorrupt)
				}
			}
		}
	}
}

func decodeWithParquetGo(t *testing.T, raw []byte, n int, size IntBits) []int64 {
	t.Helper()
	if size == Int64Bits {
		got, err := parquetgo.DeltaBinaryPacked.DecodeInt64(make([]int64, n), raw)
		require.NoError(t, err)
		return got
	}
	got, err := parquetgo.DeltaBinaryPacked.DecodeInt32(make([]int32, n), raw)
	require.NoError(t, err)
	out := make([]int64, len(got))
	for i, v := range got {
		out[i] = int64(v)
	}
	return out
}

func encodeWithParquetGo(t *testing.T, values []int64, size IntBits) []byte {
	t.Helper()
	if size == Int64Bits {
		raw, err := parquetgo.DeltaBinaryPacked.EncodeInt64(nil, values)
		require.NoError(t, err)
		return raw
	}
	narrow := make([]int32, len(values))
	for i, v := range values {
		narrow[i] = int32(v)
	}
	raw, err := parquetgo.DeltaBinaryPacked.EncodeInt32(nil, narrow)
	require.NoError(t, err)
	return raw
}

// deltaStream returns a DELTA_BINARY_PACKED header followed by rest.
func deltaStream(block, miniblocks, total uint64, first int64, rest ...byte) []byte {
	var out []byte
	for _, v := range []uint64{block, miniblocks, total} {
		out = binary.AppendUvarint(out, v)
	}
	return append(binary.AppendVarint(out, first), rest...)
}

func TestDelta_SpecExample(t *testing.T) {
	// The second example of the specification: 7, 5, 3, 1, 2, 3, 4, 5.
	raw := deltaStream(128, 4, 8, 7, 3, 2, 0, 0, 0, 0xc0, 0x3f, 0, 0, 0, 0, 0, 0)
	want := []int64{7, 5, 3, 1, 2, 3, 4, 5}
	got, rest, err := DecodeDelta(nil, raw, 8, Int64Bits)
	require.NoError(t, err)
	assert.Empty(t, rest)
	assert.Equal(t, want, got)
	assert.Equal(t, raw, EncodeDelta(nil, want, Int64Bits))
}

func TestDecodeDelta_WriterVariations(t *testing.T) {
	for name, raw := range map[string][]byte{
		"padding cut off":             deltaStream(128, 4, 3, 5, 0, 8, 0, 0, 0, 1, 0),
		"widths of unused miniblocks": append(deltaStream(128, 4, 3, 5, 0, 8, 200, 201, 255, 1), make([]byte, 31)...),
		"different block size":        append(deltaStream(2048, 8, 3, 5, 0, 8, 0, 0, 0, 0, 0, 0, 0, 1), make([]byte, 255)...),
	} {
		got, rest, err := DecodeDelta(nil, raw, 3, Int32Bits)
		require.NoError(t, err, name)
		assert.Empty(t, rest, name)
		assert.Equal(t, []int64{5, 6, 6}, got, name)
	}
}

func TestDecodeDelta_WideInt32Deltas(t *testing.T) {
	values := []int64{math.MaxInt32, math.MinInt32, math.MaxInt32, -1, math.MinInt32, 0}
	raw := deltaStream(128, 4, uint64(len(values)), values[0])
	raw = appendDeltaBlock(raw, []int64{math.MinInt32 - math.MaxInt32, math.MaxInt32 - math.MinInt32, -1 - math.MaxInt32, math.MinInt32 + 1, -math.MinInt32})
	got, rest, err := DecodeDelta(nil, raw, len(values), Int32Bits)
	require.NoError(t, err)
	assert.Empty(t, rest)
	assert.Equal(t, values, got)
	assert.Equal(t, values, decodeWithParquetGo(t, EncodeDelta(nil, got, Int32Bits), len(values), Int32Bits), "written with 32 bits again")
}

func TestDecodeDelta_Corrupt(t *testing.T) {
	for name, raw := range map[string][]byte{
		"empty":                  nil,
		"truncated header":       {0x80, 0x01, 0x04},
		"unterminated varint":    {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
		"no first value":         deltaStream(128, 4, 3, 0)[:4],
		"zero block size":        deltaStream(0, 4, 3, 5, 0, 0, 0, 0, 0),
		"no miniblocks":          deltaStream(128, 0, 3, 5, 0),
		"uneven miniblocks":      deltaStream(97, 3, 3, 5, 0, 0, 0, 0),
		"miniblocks too small":   deltaStream(128, 16, 3, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0),
		"huge block":             deltaStream(1<<40, 4, 3, 5, 0, 0, 0, 0, 0),
		"more values":            deltaStream(128, 4, 1<<60, 5, 0, 0, 0, 0, 0),
		"fewer values":           deltaStream(128, 4, 2, 5, 0, 0, 0, 0, 0),
		"first value too large":  deltaStream(128, 4, 3, math.MaxInt32+1, 0, 0, 0, 0, 0),
		"no block":               deltaStream(128, 4, 3, 5),
		"truncated widths":       deltaStream(128, 4, 3, 5, 0, 0, 0),
		"width over 64 bits":     append(deltaStream(128, 4, 3, 5, 0, 65, 0, 0, 0), make([]byte, 400)...),
		"truncated values":       deltaStream(128, 4, 3, 5, 0, 8, 0, 0, 0, 1),
		"unterminated min delta": deltaStream(128, 4, 3, 5, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff),
	} {
		got, _, err := DecodeDelta([]int64{9}, raw, 3, Int32Bits)
		require.ErrorIs(t, err, ErrCorrupt, name)
		assert.Equal(t, []int64{9}, got, name)
	}

	_, _, err := DecodeDelta(nil, deltaStream(128, 4, math.MaxUint64, 5, 0, 0, 0, 0, 0), -1, Int64Bits)
	require.ErrorIs(t, err, ErrCorrupt)
}

func FuzzDecodeDelta(f *testing.F) {
	f.Add(deltaStream(128, 4, 8, 7, 3, 2, 0, 0, 0, 0xc0, 0x3f, 0, 0, 0, 0, 0, 0), uint16(8), true)
	f.Add(EncodeDelta(nil, []int64{math.MaxInt64, math.MinInt64, 0, 5}, Int64Bits), uint16(4), true)
	f.Add(EncodeDelta(nil, []int64{math.MaxInt32, math.MinInt32, 0, 5}, Int32Bits), uint16(4), false)
	f.Add(deltaStream(2048, 8, 3000, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9, 1, 2, 3, 4, 5, 6, 7, 8), uint16(3000), false)
	f.Add(deltaStream(128, 4, 0, 0), uint16(0), false)
	f.Fuzz(func(t *testing.T, raw []byte, n uint16, wide bool) {
		size := Int32Bits
		if wide {
			size = Int64Bits
		}

		got, rest, err := DecodeDelta(nil, raw, int(n), size)
		if err != nil {
			return
		}
		if len(got) != int(n) || len(rest) > len(raw) {
			t.Fatalf("%d values, not %d", len(got), n)
		}

		for _, v := range got {
			if size.wrap(v) != v {
				t.Fatalf("%d in %d bits", v, size)
			}
		}

		roundTripped, rest, err := DecodeDelta(nil, EncodeDelta(nil, got, size), int(n), size)
		if err != nil || len(rest) > 0 {
			t.Fatalf("round trip: %v, %d trailing bytes", err, len(rest))
		}
		for i := range got {
			if roundTripped[i] != got[i] {
				t.Fatalf("value %d became %d", got[i], roundTripped[i])
			}
		}
	})
}
