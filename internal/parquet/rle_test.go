package parquet

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/parquet-go/bitpack/unsafecast"
	"github.com/parquet-go/parquet-go/encoding/rle"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRLE_RoundTrip(t *testing.T) {
	const seed = 7
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, seed))
	for width := uint(0); width <= maxRLEWidth; width++ {
		for _, n := range []int{0, 1, 7, 8, 9, 63, 64, 65, 1000, 5000} {
			values := make([]uint32, n)
			for i := range values {
				switch {
				case i > 0 && rnd.IntN(3) > 0 && i%100 < 60:
					values[i] = values[i-1]
				case width > 0:
					values[i] = rnd.Uint32() >> (32 - width)
				}
			}

			raw := EncodeRLE(nil, values, width)
			got, err := DecodeRLE(nil, raw, width, n)
			require.NoError(t, err)
			assert.Equal(t, values, append([]uint32{}, got...), "width %d, %d values", width, n)

			want, zeros := uint32(0), 0
			for _, v := range values {
				if v == want {
					zeros++
				}
			}

			equal, first, err := CountRLE(raw, width, n, want)
			require.NoError(t, err)
			assert.Equal(t, zeros, equal, "width %d, %d values", width, n)

			if n > 0 {
				assert.Equal(t, values[0], first)
				_, err = DecodeRLE(nil, raw, width, n+100000)
				if width > 0 {
					require.ErrorIs(t, err, ErrCorrupt)
				}
			}
		}
	}
}

// encodeAndCheck returns the encoded values, after parquet-go has decoded them.
func encodeAndCheck(t *testing.T, values []uint32, width uint) []byte {
	t.Helper()
	raw := EncodeRLE(nil, values, width)
	reader := rle.Encoding{BitWidth: int(width)}
	decoded, err := reader.DecodeInt32(nil, raw)
	require.NoError(t, err, "width %d", width)
	require.GreaterOrEqual(t, len(decoded), len(values), "width %d", width)
	require.Less(t, len(decoded), len(values)+8, "width %d: only the last group has padding", width)
	require.Equal(t, values, unsafecast.Slice[uint32](decoded[:len(values)]), "width %d", width)
	return raw
}

func TestEncodeRLE_RunsOfAnyLength(t *testing.T) {
	const seed = 7
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, seed))
	for width := uint(1); width <= maxRLEWidth; width++ {
		for _, longestRun := range []int{1, 3, 12, 50} {
			for _, n := range []int{1, 7, 8, 9, 33, 1000, maxPackedValues + 1, 3*maxPackedValues + rnd.IntN(8)} {
				var values []uint32
				for len(values) < n {
					values = appendRepeated(values, rnd.Uint32()>>(32-width), 1+rnd.IntN(longestRun))
				}
				encodeAndCheck(t, values[:n], width)
			}
		}
	}
}

func TestEncodeRLE_Size(t *testing.T) {
	distinct := []uint32{1, 0, 1, 0, 1, 0, 1, 0}
	run := func(v uint32, n int) []uint32 { return appendRepeated(nil, v, n) }
	for name, c := range map[string]struct {
		values []uint32
		width  uint
		size   int
	}{
		"no runs":                         {slices.Repeat(distinct, 10), 12, 1 + 10*12},
		"runs end where the values do":    {slices.Concat(distinct, run(2, 21), run(3, 21), run(4, 22)), 12, 1 + 12 + 3*3},
		"short runs of wide values":       {slices.Concat(run(2, 3), run(3, 4), run(4, 5)), 12, 3 * 3},
		"short runs of levels are packed": {slices.Repeat(slices.Concat(distinct, run(1, 8)), 10), 1, 1 + 20},
		"long runs of levels":             {slices.Concat(distinct, run(1, 45), run(0, 45)), 1, 1 + 1 + 2*2},
	} {
		assert.Len(t, encodeAndCheck(t, c.values, c.width), c.size, name)
	}
}

func TestRLE_SpecExample(t *testing.T) {
	got, err := DecodeRLE(nil, []byte{0x03, 0x88, 0xc6, 0xfa}, 3, 8) // the example of the specification: 0 to 7
	require.NoError(t, err)
	assert.Equal(t, []uint32{0, 1, 2, 3, 4, 5, 6, 7}, got)
	assert.Equal(t, []byte{0x03, 0x88, 0xc6, 0xfa}, EncodeRLE(nil, got, 3))
	got, err = DecodeRLE(nil, []byte{0x14, 0x05}, 3, 10)
	require.NoError(t, err)
	assert.Equal(t, []uint32{5, 5, 5, 5, 5, 5, 5, 5, 5, 5}, got)
}

func TestDecodeRLE_Corrupt(t *testing.T) {
	for name, raw := range map[string][]byte{
		"empty":                 nil,
		"unterminated varint":   {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
		"empty run":             {0x00, 0x01},
		"empty packed run":      {0x01},
		"run without value":     {0x10},
		"value wider than bits": {0x10, 0xff},
		"truncated packed run":  {0x03, 0x88},
	} {
		_, err := DecodeRLE(nil, raw, 3, 8)
		require.ErrorIs(t, err, ErrCorrupt, name)
	}

	_, err := DecodeRLE(nil, nil, 33, 1)
	require.ErrorIs(t, err, ErrCorrupt)
}

func FuzzDecodeRLE(f *testing.F) {
	f.Add([]byte{0x03, 0x88, 0xc6, 0xfa}, uint8(3), uint16(8))
	f.Add([]byte{0x14, 0x05}, uint8(3), uint16(10))
	f.Add([]byte{0xff, 0xff, 0xff, 0x0f, 0x05}, uint8(31), uint16(65535))
	f.Fuzz(func(t *testing.T, raw []byte, width uint8, n uint16) {
		got, err := DecodeRLE(nil, raw, uint(width), int(n))
		equal, first, countErr := CountRLE(raw, uint(width), int(n), 1)
		if (err == nil) != (countErr == nil) && width <= maxRLEWidth {
			t.Fatalf("DecodeRLE returned %v, but CountRLE returned %v", err, countErr)
		}
		if err != nil {
			return
		}

		if len(got) != int(n) {
			t.Fatalf("%d values, not %d", len(got), n)
		}
		ones := 0
		for _, v := range got {
			if v == 1 {
				ones++
			}
		}

		if ones != equal || (n > 0 && width > 0 && got[0] != first) {
			t.Fatalf("counted %d, first %d; there are %d, first %d", equal, first, ones, got[0])
		}
		roundTripped, err := DecodeRLE(nil, EncodeRLE(nil, got, uint(width)), uint(width), int(n))
		if err != nil || len(roundTripped) != len(got) {
			t.Fatalf("encoded again: %v", err)
		}

		for i := range got {
			if roundTripped[i] != got[i] {
				t.Fatalf("value %d became %d", got[i], roundTripped[i])
			}
		}
	})
}

func TestEncodeRLE_ZeroesPadding(t *testing.T) {
	for width := uint(1); width <= maxRLEWidth; width++ {
		for n := 1; n < 8; n++ {
			dirty := make([]byte, 256)
			for i := range dirty {
				dirty[i] = 0xff
			}

			values := make([]uint32, n)
			for i := range values {
				values[i] = uint32(i % 2)
			}
			assert.Equal(t, EncodeRLE(nil, values, width), EncodeRLE(dirty[:0], values, width), "width %d, %d values", width, n)

			all, err := DecodeRLE(nil, EncodeRLE(dirty[:0], values, width), width, 8)
			require.NoError(t, err)
			assert.Equal(t, make([]uint32, 8-n), all[n:], "width %d, %d values", width, n)
		}
	}
}
