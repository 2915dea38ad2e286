package column

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestEncode_PageLimits(t *testing.T) {
	flat := longs(250, func(i int) int { return i % 2 })
	lists := vectorOf(parquet.ColumnDescriptor{Type: parquet.ByteArray, MaxDef: 1, MaxRep: 1}, slices.Repeat([]entry{{1, 0, "a"}, {1, 1, "b"}}, 250))
	for name, c := range map[string]struct {
		v                       *Vector
		rows, bytes, dictionary int
	}{
		"rows":                {flat, 100, 1 << 20, 0},
		"rows of indices":     {flat, 100, 1 << 20, 100},
		"rows of nulls":       {longs(250, func(int) int { return -1 }), 100, 1 << 20, 100},
		"rows of lists":       {lists, 100, 1 << 20, 100},
		"bytes":               {flat, 1000, 800, 0},
		"bytes within a list": {lists, 1000, 993, 0},
	} {
		o := testOptions()
		o.PageRows, o.PageBytes, o.DictionaryBytes = c.rows, c.bytes, c.dictionary
		assert.Equal(t, []rowRange{{from: 0, to: 100}, {from: 100, to: 200}, {from: 200, to: 250}}, encodeInput(t, c.v, o).Source.pageRows, name)
	}
}

func TestEncode_IndicesWidenWithTheDictionary(t *testing.T) {
	o := testOptions()
	o.PageRows = 1000
	distinctByPage := []int{0, 1, 4, 100, 2, 129}
	v := longs(len(distinctByPage)*o.PageRows, func(row int) int {
		if distinct := distinctByPage[row/o.PageRows]; distinct > 0 {
			return row % distinct
		}
		return -1
	})
	in := encodeInput(t, v, o)
	assert.Equal(t, entriesOf(v), entriesOf(decodeInput(t, v.desc, in, o)))

	var widths []byte
	for _, page := range in.Source.Chunk.Pages {
		_, plain, _, err := page.Decompress(o.Codec, o.Codecs, nil)
		require.NoError(t, err)
		widths = append(widths, plain[4+binary.LittleEndian.Uint32(plain)]) // The width follows the levels.
	}
	assert.Equal(t, []byte{1, 1, 2, 7, 7, 8}, widths)
}

func TestEncode_RejectsHugeRow(t *testing.T) {
	v := vectorOf(parquet.ColumnDescriptor{Type: parquet.ByteArray, MaxDef: 1, MaxRep: 1}, []entry{{1, 0, strings.Repeat("x", 2<<20)}})
	for range 200 {
		v.slots, v.rep = append(v.slots, 0), append(v.rep, 1)
	}
	_, err := Encode(v, &Decisions{}, testOptions())
	require.ErrorContains(t, err, string(parquet.RulePageTooLarge))
}
