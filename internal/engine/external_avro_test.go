package engine

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
)

// editAvroFile rewrites an Avro file in place. It removes dropKeys from the header metadata and
// applies change to each decompressed block.
func editAvroFile(t *testing.T, path string, dropKeys []string, change func([]byte) []byte) {
	t.Helper()
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "Obj\x01", string(raw[:4]))

	in, out, deflated := bytes.NewReader(raw[4:]), []byte("Obj\x01"), false
	readLong := func() int64 {
		n, err := binary.ReadVarint(in)
		require.NoError(t, err)
		return n
	}
	readString := func() string {
		b := make([]byte, readLong())
		_, err := io.ReadFull(in, b)
		require.NoError(t, err)
		return string(b)
	}

	// Copy the header metadata.
	for n := readLong(); n != 0; n = readLong() {
		if n < 0 {
			n = -n
			readLong()
		}
		for range n {
			key, value := readString(), readString()
			deflated = deflated || (key == "avro.codec" && value == "deflate")
			if !slices.Contains(dropKeys, key) {
				out = binary.AppendVarint(out, 1)
				out = append(binary.AppendVarint(out, int64(len(key))), key...)
				out = append(binary.AppendVarint(out, int64(len(value))), value...)
			}
		}
	}
	out = binary.AppendVarint(out, 0)
	sync := make([]byte, 16)
	_, err = io.ReadFull(in, sync)
	require.NoError(t, err)
	out = append(out, sync...)

	// Copy the data blocks.
	for in.Len() > 0 {
		out = binary.AppendVarint(out, readLong())
		block := []byte(readString())
		if deflated {
			block, err = io.ReadAll(flate.NewReader(bytes.NewReader(block)))
			require.NoError(t, err)
		}
		block = change(block)
		if deflated {
			var compressed bytes.Buffer
			w, err := flate.NewWriter(&compressed, flate.DefaultCompression)
			require.NoError(t, err)
			_, err = w.Write(block)
			require.NoError(t, err)
			require.NoError(t, w.Close())
			block = compressed.Bytes()
		}
		out = append(binary.AppendVarint(out, int64(len(block))), block...)
		_, err = io.ReadFull(in, sync)
		require.NoError(t, err)
		out = append(out, sync...)
	}

	require.NoError(t, os.WriteFile(path, out, 0o600))
}

// DuckDB omits format-version from manifest lists and writes file formats in lowercase. Reading
// such a list as version 1 would mistake delete files for data files.
func TestRewrite_DuckDBManifests(t *testing.T) {
	for _, version := range []string{"1", "2", "3"} {
		t.Run("v"+version, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": version})
			for i := range 3 {
				e.AppendSeries(3*i, 3)
			}
			data, _ := e.Files()
			switch version {
			case "2":
				e.deletePositions(data[0], position{data[0].FilePath(), 1})
			case "3":
				e.commitDeletionVectors(position{data[0].FilePath(), 1})
			}
			want := e.rows()
			e.mimicDuckDBMetadata()

			out := e.compact(planner.Options{RewriteAll: true}, Options{})

			require.Len(t, out.results, 1)
			assert.Equal(t, want, e.rows())
			data, deletes := e.Files()
			assert.Len(t, data, 1)
			assert.Empty(t, deletes)
			assert.Equal(t, iceberg.ParquetFile, data[0].FileFormat())
		})
	}
}

// mimicDuckDBMetadata edits the current manifests and manifest list to look like DuckDB's.
func (e *fixture) mimicDuckDBMetadata() {
	e.T.Helper()
	tbl := e.Load()
	storage, err := tbl.FS(e.T.Context())
	require.NoError(e.T, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(storage)
	require.NoError(e.T, err)

	lower := func(b []byte) []byte {
		after := bytes.ReplaceAll(b, []byte("\x0ePARQUET"), []byte("\x0eparquet"))
		after = bytes.ReplaceAll(after, []byte("\x0cPUFFIN"), []byte("\x0cpuffin"))
		require.NotEqual(e.T, b, after)
		return after
	}
	for _, m := range manifests {
		editAvroFile(e.T, strings.TrimPrefix(m.FilePath(), "file://"), nil, lower)
	}

	list := strings.TrimPrefix(tbl.CurrentSnapshot().ManifestList, "file://")
	before, err := os.ReadFile(list)
	require.NoError(e.T, err)
	editAvroFile(e.T, list, []string{"format-version"}, func(b []byte) []byte { return b })
	after, err := os.ReadFile(list)
	require.NoError(e.T, err)
	require.Contains(e.T, string(before), "format-version")
	require.NotContains(e.T, string(after), "format-version")
}
