package parquet

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/pagetest"
)

// skewedPage returns random bytes, of which some values are more frequent than others.
func skewedPage(r *rand.Rand, size int) []byte {
	page := make([]byte, size)
	for i := range page {
		page[i] = byte(min(r.IntN(256), r.IntN(256)))
	}
	return page
}

// wordsPage returns text that compresses only through matches.
func wordsPage(r *rand.Rand, size int) (page []byte) {
	for len(page) < size {
		word := rand.NewPCG(uint64(r.IntN(600)), 0).Uint64()
		page = fmt.Appendf(page, "%x ", word>>(word%32))
	}
	return page
}

func TestEncodeWith_FollowsTheData(t *testing.T) {
	for _, size := range []int{minEffortBytes - 1, 20 << 10, 200 << 10} {
		r := rand.New(rand.NewPCG(1, 2))
		p := NewCodecPool(Zstd, DefaultZstdLevel)
		var e Effort
		encode := func(page []byte) {
			out, err := p.EncodeWith(&e, AnyBytes, Zstd, []byte("levels"), page)
			require.NoError(t, err)
			require.Equal(t, "levels", string(out[:6]))
			plain, err := p.Decode(Zstd, nil, out[6:], len(page))
			require.NoError(t, err)
			require.Equal(t, page, plain)

			full, err := p.Encode(Zstd, nil, page)
			require.NoError(t, err)
			assert.LessOrEqual(t, float64(len(out)-6), 1.01*float64(len(full)), "pages of %d bytes", size)
		}

		for range 3 {
			encode(skewedPage(r, size))
		}
		assert.Equal(t, size >= minEffortBytes, e.method == huffmanOnly)
		for range 3 {
			encode(wordsPage(r, size))
		}
		assert.NotEqual(t, huffmanOnly, e.method)
	}
}

func TestEncodeWith_KeepsOtherLevels(t *testing.T) {
	p := NewCodecPool(Zstd, 9)
	var e Effort
	_, err := p.EncodeWith(&e, AnyBytes, Zstd, nil, skewedPage(rand.New(rand.NewPCG(1, 2)), 20<<10))
	require.NoError(t, err)
	assert.Zero(t, e)
}

func TestEncodeWith_ChoosesAmongTheFindersForNumbers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	cycle := make([]uint64, 700)
	for i := range cycle {
		cycle[i] = r.Uint64N(1 << 40)
	}
	kinds := []struct {
		next func(i int) uint64
		want []zstdMethod
	}{
		{func(int) uint64 { return r.Uint64N(10_000_000) }, []zstdMethod{asIntegers}},
		{func(int) uint64 { return math.Float64bits(float64(r.IntN(10_000_000)) / 100) }, []zstdMethod{asFractions}},
		{func(i int) uint64 { return cycle[i%len(cycle)] }, []zstdMethod{fullLevel, lowestLevel}}, // It needs long matches.
	}

	p := NewCodecPool(Zstd, DefaultZstdLevel)
	var e Effort
	for _, kind := range kinds {
		var size, fullSize int
		for range 2 * cheaperTrialInterval {
			page := append([]byte("levels"), pagetest.Numbers(20_000, kind.next)...)
			out, err := p.EncodeWith(&e, LongNumbers, Zstd, nil, page)
			require.NoError(t, err)
			plain, err := p.Decode(Zstd, nil, out, len(page))
			require.NoError(t, err)
			require.Equal(t, page, plain)

			full, err := p.Encode(Zstd, nil, page)
			require.NoError(t, err)
			size += len(out)
			fullSize += len(full)
		}
		assert.Contains(t, kind.want, e.method)
		assert.LessOrEqual(t, float64(size), 1.01*float64(fullSize))
	}
}
