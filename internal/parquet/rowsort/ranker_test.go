package rowsort

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRanker_MatchesLinearSearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	// A tiny alphabet and long values produce shared prefixes and tied digits.
	value := func(prefix string) []byte {
		v := []byte(prefix)
		for range random.IntN(14) {
			v = append(v, byte(random.IntN(2)))
		}
		return v
	}

	for _, size := range []int{2, 3, 50, 5000} {
		var sample [][]byte
		for range size {
			sample = append(sample, value("mm"))
		}
		r := newRanker(sample)

		for range 2000 {
			v, want := value([]string{"", "a", "m", "mm", "mm", "z"}[random.IntN(6)]), 0
			for _, boundary := range r.boundaries {
				if bytes.Compare(boundary, v) <= 0 {
					want++
				}
			}
			require.Equal(t, want, r.boundariesUpTo(v), "%x", v)
		}
	}
}
