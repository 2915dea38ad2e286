package parquet

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRLEReader_ResumesAnywhere(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	for _, width := range []uint{0, 1, 2, 7, 13, 32} {
		var values []uint32
		for len(values) < 20_000 {
			length := []int{1, 1, 1, 1, 1, 1, 1, 3, 70}[random.IntN(9)]
			values = append(values, slices.Repeat([]uint32{uint32(random.Uint64N(1 << width))}, length)...)
		}

		r := NewRLEReader(EncodeRLE(nil, values, width), width, len(values))
		for len(values) > 0 {
			n := 1 + random.IntN(min(len(values), 1<<random.IntN(10)))
			want := values[n-1]
			switch random.IntN(4) {
			case 0:
				got, err := r.Append(nil, n)
				require.NoError(t, err)
				require.Equal(t, values[:n], got)
			case 1:
				equal, err := r.Count(n, want)
				require.NoError(t, err)
				for _, v := range values[:n] {
					if v == want {
						equal--
					}
				}
				require.Zero(t, equal)
			case 2:
				require.NoError(t, r.Skip(n))
			default:
				require.NoError(t, r.SkipUntil(want))
				n = slices.Index(values, want)
			}
			values = values[n:]
			require.Len(t, values, r.Len())
		}
		assert.ErrorIs(t, r.Skip(1), ErrCorrupt, "the stream has ended")
	}
}

func TestRLEReader_SkipRun(t *testing.T) {
	skips := func(b []byte, n int, v uint32) bool {
		r := NewRLEReader(b, 2, n)
		skipped := r.SkipRun(n, v)
		assert.Equal(t, skipped, r.Len() == 0)
		return skipped
	}

	run := AppendRLERun(nil, 3, 2, 100)
	assert.True(t, skips(run, 100, 3))
	assert.True(t, skips(run, 99, 3), "the run length may include padding")
	assert.False(t, skips(run, 101, 3), "the run ends early")
	assert.False(t, skips(run, 100, 2), "different value")
	assert.False(t, skips(run[:1], 100, 3), "truncated run")
	assert.False(t, skips(EncodeRLE(nil, []uint32{3, 1, 3}, 2), 3, 3), "packed")
	assert.False(t, skips(nil, 1, 3))
}
