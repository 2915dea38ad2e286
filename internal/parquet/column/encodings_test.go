package column

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/parquet"
)

// A copied chunk is not read, and a writer may omit the encodings of the individual pages.
func TestAllowsChunk_RejectsUnknownEncoding(t *testing.T) {
	const alp = 10
	for e, want := range map[parquet.Encoding]bool{parquet.Plain: true, parquet.BitPacked: true, alp: false, 40: false} {
		m := &parquet.ColumnMetaData{Type: parquet.Double, Encodings: []parquet.Encoding{parquet.RLE, e}}
		assert.Equal(t, want, testOptions().AllowsChunk(optional(parquet.Double), m), e)
	}
}
