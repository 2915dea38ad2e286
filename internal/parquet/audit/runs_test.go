package audit

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/parquet-go/parquet-go/encoding/rle"
	"github.com/stretchr/testify/require"
)

func TestRunReader_ResumesAnywhere(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	for _, width := range []int{1, 2, 7, 13} {
		var want []int32
		for len(want) < 20_000 {
			length := []int{1, 1, 1, 1, 1, 1, 1, 3, 70}[random.IntN(9)]
			want = append(want, slices.Repeat([]int32{random.Int32N(1 << width)}, length)...)
		}
		encoded, err := (&rle.Encoding{BitWidth: width}).EncodeInt32(nil, want)
		require.NoError(t, err)

		r, err := newIndexReader(append([]byte{byte(width)}, encoded...), len(want))
		require.NoError(t, err)
		var got []int32
		for len(want) > 0 {
			n := 1 + random.IntN(min(len(want), 1<<random.IntN(10)))
			got, err = r.read(got, n)
			require.NoError(t, err)
			require.Equal(t, want[:n], got)
			want = want[n:]
		}
	}
}

// Only the padding after the last value may be missing, wherever the reads end.
func TestRunReader_RejectsTruncatedGroup(t *testing.T) {
	threeOfEight := []byte{8, 1<<1 | 1, 10, 11, 12}
	for values, want := range map[int]error{3: nil, 4: errShortPage} {
		r, err := newIndexReader(threeOfEight, values)
		require.NoError(t, err)
		_, err = r.read(nil, 2)
		require.ErrorIs(t, err, want)
	}
}
