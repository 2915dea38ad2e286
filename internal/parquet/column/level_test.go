package column

import (
	"math/rand/v2"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestLevelChoice_FollowsTheData(t *testing.T) {
	text, err := os.ReadFile("vector.go")
	require.NoError(t, err)
	random := make([]byte, len(text))
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)

	o := testOptions()
	o.StrongCodecs = parquet.NewStrongZstdPool()
	var choice levelChoice
	isStrongFor := func(plain []byte) bool {
		t.Helper()
		const levels = "levels"
		body, err := choice.compress([]byte(levels), plain, o)
		require.NoError(t, err)
		require.Equal(t, levels, string(body[:len(levels)]))
		decoded, err := o.Codecs.Decode(o.Codec, nil, body[len(levels):], len(plain))
		require.NoError(t, err)
		require.Equal(t, plain, decoded)
		return choice.isStrong
	}

	assert.False(t, isStrongFor(random[:20]))
	assert.True(t, isStrongFor(text), "a tiny page does not decide for a large one")
	for range levelReuseFactor {
		assert.True(t, isStrongFor(random), "the choice is reused")
	}
	assert.False(t, isStrongFor(random))
}
