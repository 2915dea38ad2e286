package column

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestDictionary_KeepsFirstIndexUntilReset(t *testing.T) {
	const n = 5000 // enough to grow the hash table several times
	var d dictionary
	for width, typ := range map[int]parquet.Type{4: parquet.Int32, 8: parquet.Int64, 3: parquet.ByteArray} {
		d.reset(optional(typ))
		for i := range 2 * n {
			value := []byte(plainLong(i % n << 3))[:width]
			require.EqualValues(t, i%n, d.lookupOrAdd(value))
			require.Equal(t, value, d.values.value(uint32(i%n)))
		}
		assert.Equal(t, n, d.values.len())
	}
}

func TestDictionary_NumbersWithEqualLowBits(t *testing.T) {
	const n = maxSparseSlots
	v := longs(2*n, func(i int) int { return i % n << 32 })
	var d dictionary
	d.reset(v.desc)

	once := consecutiveSlots(nil, n)
	assert.True(t, slices.Equal(slices.Concat(once, once), d.index(v, 8*n).slots))
}

func TestDictionary_ChosenByCompressedSize(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	random := make([]int, 4096)
	for i := range random {
		random[i] = r.Int()
	}
	pairs := longs(8192, func(i int) int { return random[i/2] })

	for name, c := range map[string]struct {
		v     *Vector
		codec parquet.Codec
		want  bool
	}{
		"few values":                     {longs(8192, func(int) int { return random[r.IntN(10)] }), parquet.Zstd, true},
		"unique values":                  {longs(4096, func(i int) int { return random[i] }), parquet.Zstd, false},
		"scattered repeats":              {longs(40_000, func(int) int { return random[r.IntN(4096)] }), parquet.Zstd, true},
		"many unique values":             {longs(40_000, func(int) int { return r.Int() }), parquet.Zstd, false},
		"a long cycle":                   {longs(99_000, func(i int) int { return i % 33_000 }), parquet.Uncompressed, true},
		"adjacent repeats":               {pairs, parquet.Zstd, false},
		"adjacent repeats, uncompressed": {pairs, parquet.Uncompressed, true},
	} {
		o := testOptions()
		o.Codec = c.codec
		assert.Equal(t, c.want, encodeInput(t, c.v, o).Source.Chunk.Dictionary != nil, name)
	}
}

func TestDictionary_ReusesDecision(t *testing.T) {
	o, decisions := testOptions(), &Decisions{}
	usesDictionary := func(v *Vector) bool {
		out, err := Encode(v, decisions, o)
		require.NoError(t, err)
		return out.DictionarySize > 0
	}
	unique, repeated := longs(1000, func(i int) int { return i }), longs(1000, func(i int) int { return i % 3 })

	require.False(t, usesDictionary(unique))
	for range decisionReuseCount {
		assert.False(t, usesDictionary(repeated))
	}
	assert.True(t, usesDictionary(repeated), "the decision has expired")

	require.False(t, usesDictionary(unique))
	assert.True(t, usesDictionary(decodeInput(t, repeated.desc, encodeInput(t, repeated, o), o)), "a small input dictionary overrides the decision")
}

func TestDictionary_DecidesAgainForOtherData(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	o, decisions := testOptions(), &Decisions{}
	o.SmallPageBytes = 1 << 20
	plain := o
	plain.DictionaryBytes = 0
	usesDictionary := func(v *Vector) bool {
		out, err := Build(v.desc, []Input{encodeInput(t, v, plain)}, decisions, o)
		require.NoError(t, err)
		return out.DictionarySize > 0
	}

	require.False(t, usesDictionary(longs(1000, func(int) int { return r.Int() })))
	assert.True(t, usesDictionary(longs(1000, func(int) int { return r.IntN(3) })))
}

func TestDictionary_StaysClosedAfterOverflow(t *testing.T) {
	o := testOptions()
	o.DictionaryBytes = 100
	unique, repeated := longs(100, func(i int) int { return i }), longs(100, func(i int) int { return i % 3 })
	e := newEncoder(newChunkWriter(unique.desc, &Decisions{}, o, o.Buffers.get()))

	var want []entry
	for _, v := range []*Vector{repeated, longs(100, func(i int) int { return i % 9 }), unique, repeated} {
		require.NoError(t, e.encode(v))
		want = append(want, entriesOf(v)...)
	}
	out, err := e.finish()
	require.NoError(t, err)

	in := asInput(t, unique.desc, out, o)
	assert.Equal(t, want, entriesOf(decodeInput(t, unique.desc, in, o)))
	assert.EqualValues(t, 9, in.Source.Chunk.Dictionary.Header.Dictionary.NumValues)
	for n, p := range in.Source.Chunk.Pages {
		assert.Equal(t, n < 2, p.Encoding().IsDictionary(), "page %d", n)
	}
}

// Each row is a list of seven values, and the dictionary fills up in the middle of a row.
func TestDictionary_ServesRowsUntilFull(t *testing.T) {
	for _, typ := range []parquet.Type{parquet.Int64, parquet.ByteArray} {
		desc := parquet.ColumnDescriptor{Type: typ, MaxDef: 1, MaxRep: 1}
		want := make([]entry, 7000)
		for i := range want {
			want[i] = entry{def: 1, rep: min(1, i%7), value: plainLong(i / 20)}
		}
		o := testOptions()
		o.DictionaryBytes = 1200

		in := encodeInput(t, vectorOf(desc, want), o)
		assert.Equal(t, want, entriesOf(decodeInput(t, desc, in, o)))
		assert.False(t, in.Source.splitsRows())
		require.NotNil(t, in.Source.Chunk.Dictionary)
		assert.LessOrEqual(t, int(in.Source.Chunk.Dictionary.Header.Uncompressed), o.DictionaryBytes)
	}
}
