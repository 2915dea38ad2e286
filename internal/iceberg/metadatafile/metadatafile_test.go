package metadatafile

import (
	"bytes"
	"compress/gzip"
	"io"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
)

// Metadata files are untrusted, so their decompressed size is limited.
func TestDecompress_EnforcesSizeLimit(t *testing.T) {
	for name, writer := range map[string]func(io.Writer) io.WriteCloser{
		"gzip": func(out io.Writer) io.WriteCloser { return gzip.NewWriter(out) },
		"zstd": func(out io.Writer) io.WriteCloser {
			w, err := zstd.NewWriter(out)
			require.NoError(t, err)
			return w
		},
	} {
		content := bytes.Repeat([]byte("{"), 1<<20)
		var compressed bytes.Buffer
		w := writer(&compressed)
		_, err := w.Write(content)
		require.NoError(t, err)
		require.NoError(t, w.Close())

		plain, err := decompress(compressed.Bytes(), 1<<20)
		require.NoError(t, err, name)
		require.Equal(t, content, plain, name)

		_, err = decompress(compressed.Bytes(), 1<<20-1)
		require.ErrorContains(t, err, "after decompression", name)
	}
}
