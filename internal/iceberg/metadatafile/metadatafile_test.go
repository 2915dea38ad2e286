package metadatafile

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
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

// The codec in a name does not matter, because Read detects it from the contents.
func TestLoad_ReadsEveryCodecUnderEveryName(t *testing.T) {
	for _, codec := range []string{"none", "GZIP", "zstd"} {
		meta, err := table.NewMetadata(iceberg.NewSchema(0), nil, table.UnsortedSortOrder, "file:///t", iceberg.Properties{table.MetadataCompressionKey: codec})
		require.NoError(t, err)
		document, err := json.Marshal(meta)
		require.NoError(t, err)

		for _, name := range []string{"v1.metadata.json", "v1.gz.metadata.json", "v1.metadata.json.gz", "v1.metadata.json.zst", "v1.metadata.json.zstd"} {
			location := filepath.Join(t.TempDir(), name)
			require.NoError(t, Write(icebergio.LocalFS{}, location, document, meta))
			loaded, err := Load(icebergio.LocalFS{}, location)
			require.NoError(t, err, "%s as %s", codec, name)
			require.Equal(t, meta.TableUUID(), loaded.TableUUID())
		}
	}

	_, err := Load(icebergio.LocalFS{}, filepath.Join(t.TempDir(), "v1.metadata.json"))
	require.ErrorIs(t, err, fs.ErrNotExist)
}
