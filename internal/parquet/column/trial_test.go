package column

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

// The values of each input are unique, so no input has a dictionary.
func TestBuild_ImprovesPlainPages(t *testing.T) {
	const files, rows = 20, 2000
	desc := optional(parquet.ByteArray)
	for name, c := range map[string]struct {
		distinct, dictionaryBytes int
		codec                     parquet.Codec
		moved                     int64
		hasDictionary             bool
	}{
		"values repeat across inputs": {distinct: 3 * rows, dictionaryBytes: 1 << 20, codec: parquet.Zstd, hasDictionary: true},
		"dictionaries are disabled":   {distinct: 3 * rows, codec: parquet.Zstd, moved: files},
		"the dictionary is too small": {distinct: 3 * rows, dictionaryBytes: 1000, codec: parquet.Zstd, moved: files},
		"unique values":               {distinct: files * rows, dictionaryBytes: 2 << 20, codec: parquet.Zstd, moved: files},
		"another codec":               {distinct: files * rows, dictionaryBytes: 2 << 20, codec: parquet.Snappy},
	} {
		t.Run(name, func(t *testing.T) {
			o := testOptions()
			o.Codec = c.codec
			var inputs []Input
			var want []entry
			for file := range files {
				for row := range rows {
					r := rand.NewPCG(1, uint64((file*rows+row)%c.distinct))
					want = append(want, entry{def: 1, value: fmt.Sprintf("%x%x", r.Uint64(), r.Uint64())})
				}
				inputs = append(inputs, encodeInput(t, vectorOf(desc, want[file*rows:]), o))
			}

			o.Codec = parquet.Zstd
			o.DictionaryBytes = c.dictionaryBytes
			out, err := Build(desc, inputs, &Decisions{}, o)
			require.NoError(t, err)
			assert.Equal(t, c.moved, out.Counts.Moved)
			assert.Equal(t, c.hasDictionary, out.DictionarySize > 0)
			assert.Equal(t, want, entriesOf(decodeInput(t, desc, asInput(t, desc, out, o), o)))
		})
	}
}
