package parquet

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// skewedBytes returns random bytes whose entropy is about 7.7 bits.
func skewedBytes(n int) []byte {
	rnd := rand.New(rand.NewPCG(1, 2))
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rnd.IntN(256))
		if i%12 == 0 {
			b[i] = 7
		}
	}
	return b
}

func TestEncodeHuffman_WritesZstdFrames(t *testing.T) {
	reader, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	require.NoError(t, err)
	defer reader.Close()

	p := NewCodecPool(Zstd, 1)
	block, random := skewedBytes(zstdBlockBytes), zstdInputs()["random"]
	for name, c := range map[string]struct {
		src      []byte
		maxRatio float64
	}{
		"the smallest":        {skewedBytes(minHuffmanBytes), 1.02},
		"part of a block":     {skewedBytes(30_000), 0.98},
		"one block":           {block, 0.98},
		"a tiny last block":   {skewedBytes(zstdBlockBytes + 1), 0.98},
		"the largest":         {skewedBytes(maxHuffmanFrameBytes), 0.98},
		"few distinct bytes":  {slices.Repeat([]byte{0, 1}, 600), 0.2},
		"only stored blocks":  {random, 1.001},
		"some stored blocks":  {slices.Concat(block, random[:zstdBlockBytes], block), 0.99},
		"a block of one byte": {slices.Concat(make([]byte, zstdBlockBytes), block), 0.99},
	} {
		const prefix = "levels"
		body, ok := p.EncodeHuffman([]byte(prefix), c.src, math.MaxInt)
		require.True(t, ok, name)
		require.Equal(t, prefix, string(body[:len(prefix)]), name)

		frame := body[len(prefix):]
		decoded, err := reader.DecodeAll(frame, nil)
		require.NoError(t, err, name)
		assert.True(t, slices.Equal(c.src, decoded), name)
		assert.LessOrEqual(t, float64(len(frame))/float64(len(c.src)), c.maxRatio, name)
	}
}

func TestEncodeHuffman_Declines(t *testing.T) {
	for name, c := range map[string]struct{ size, maxBytes int }{
		"empty":            {0, math.MaxInt},
		"too short":        {minHuffmanBytes - 1, math.MaxInt},
		"too long":         {maxHuffmanFrameBytes + 1, math.MaxInt},
		"saves too little": {30_000, 27_000},
	} {
		body, ok := NewCodecPool(Zstd, 1).EncodeHuffman([]byte("levels"), skewedBytes(c.size), c.maxBytes)
		assert.False(t, ok, name)
		assert.Equal(t, "levels", string(body), name)
	}
}
