//go:build interop

package interop

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parquet/zstdframe"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/pagetest"
)

func TestFrames_DecodeWithLibzstdAndAircompressor(t *testing.T) {
	java := oracle.Start(t)
	var e zstdframe.Encoder
	for seed := range uint64(150) {
		page := pagetest.Random(rand.New(rand.NewPCG(seed, 1)))
		for name, encode := range map[string]func(dst, src []byte) []byte{"Huffman": e.AppendHuffman, "integers": e.AppendIntegers, "fractions": e.AppendFractions} {
			require.NoError(t, java.CheckFrame(t, encode(nil, page), page), "%s, seed %d", name, seed)
		}
	}
	require.Error(t, java.CheckFrame(t, e.AppendIntegers(nil, []byte("one page")), []byte("another!")))
}
