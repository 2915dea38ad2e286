package column

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

// samplePages returns pages that each favor another way to compress them.
func samplePages(t *testing.T) (text, random, coordinates, floats []byte) {
	t.Helper()
	for _, name := range []string{"vector.go", "decoder.go", "dictionary.go", "builder.go", "chunkwriter.go", "encoder.go"} {
		content, err := os.ReadFile(name)
		require.NoError(t, err)
		text = append(text, content...)
	}

	source := rand.NewChaCha8([32]byte{})
	random = make([]byte, len(text))
	_, _ = source.Read(random)
	rnd := rand.New(source)
	for range 20_000 {
		coordinates = binary.LittleEndian.AppendUint64(coordinates, math.Float64bits(float64(rnd.IntN(9_000_000))/1e5))
		floats = binary.LittleEndian.AppendUint64(floats, math.Float64bits(200*rnd.Float64()))
	}
	return text, random, coordinates, floats
}

// compressAndCheck returns the compressed size of a page.
func compressAndCheck(t *testing.T, choice *levelChoice, plain []byte, o Options) int {
	t.Helper()
	const levels = "levels"
	body, err := choice.compress([]byte(levels), plain, o)
	require.NoError(t, err)
	require.Equal(t, levels, string(body[:len(levels)]))
	decoded, err := o.Codecs.Decode(o.Codec, nil, body[len(levels):], len(plain))
	require.NoError(t, err)
	require.Equal(t, plain, decoded)
	return len(body) - len(levels)
}

func TestLevelChoice_Sizes(t *testing.T) {
	text, random, coordinates, floats := samplePages(t)
	o := testOptions()
	o.HigherCodecs = parquet.NewHigherZstdPools()
	for name, c := range map[string]struct {
		page     []byte
		want     *parquet.CodecPool
		maxRatio float64 // to the size at level 1
	}{
		"text":          {text, o.HigherCodecs[1], 0.93},
		"coordinates":   {coordinates, o.HigherCodecs[0], 0.9},
		"random floats": {floats, o.Codecs, 0.97},
		"random bytes":  {random, o.Codecs, 1},
	} {
		atLevel1 := compressAndCheck(t, &levelChoice{}, c.page, testOptions())
		var choice levelChoice
		for _, page := range []string{"sampled", "next"} {
			size := compressAndCheck(t, &choice, c.page, o)
			assert.LessOrEqual(t, float64(size)/float64(atLevel1), c.maxRatio, "%s, %s page", name, page)
			assert.Same(t, c.want, choice.codecs, name)
		}
	}
}

func TestLevelChoice_FollowsTheData(t *testing.T) {
	text, random, _, _ := samplePages(t)
	o := testOptions()
	o.HigherCodecs = parquet.NewHigherZstdPools()
	var choice levelChoice
	isHigherFor := func(plain []byte) bool {
		t.Helper()
		compressAndCheck(t, &choice, plain, o)
		return choice.codecs != o.Codecs
	}

	for range 1 + firstLevelReuseFactor {
		assert.False(t, isHigherFor(random))
	}
	assert.True(t, isHigherFor(text), "the first choice expires early")
	for range levelReuseFactor {
		assert.True(t, isHigherFor(random), "the choice is reused")
	}
	assert.False(t, isHigherFor(random[:20]))
	assert.True(t, isHigherFor(text), "a tiny page does not decide for a large one")
}
