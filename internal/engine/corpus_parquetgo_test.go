package engine

import (
	"bytes"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"
	"github.com/parquet-go/parquet-go/encoding"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// encodedNode wraps a field of an existing file and overrides its encoding.
type encodedNode struct {
	parquet.Field
	encodingName string
}

// Fields implements parquet.Node.
func (n encodedNode) Fields() []parquet.Field {
	inner := n.Field.Fields()
	out := make([]parquet.Field, len(inner))
	for i, f := range inner {
		out[i] = encodedNode{f, n.encodingName}
	}
	return out
}

// Encoding implements parquet.Node.
func (n encodedNode) Encoding() encoding.Encoding {
	if !n.Leaf() {
		return n.Field.Encoding()
	}

	kind := n.Type().Kind()
	isInteger := kind == parquet.Int32 || kind == parquet.Int64
	switch {
	case n.encodingName == "dictionary" && kind != parquet.Boolean:
		return &parquet.RLEDictionary
	case n.encodingName == "delta" && isInteger:
		return &parquet.DeltaBinaryPacked
	case n.encodingName == "delta" && kind == parquet.ByteArray:
		return &parquet.DeltaLengthByteArray
	case n.encodingName == "delta" && kind == parquet.Boolean:
		return &parquet.RLE
	case n.encodingName == "deltabytes" && kind == parquet.ByteArray, n.encodingName == "prefixed" && kind == parquet.FixedLenByteArray:
		return &parquet.DeltaByteArray
	case n.encodingName == "split" && (kind == parquet.Float || kind == parquet.Double):
		return &parquet.ByteStreamSplit
	default:
		return &parquet.Plain
	}
}

// rewriteWithParquetGo re-encodes a Parquet file with parquet-go, using the settings in cell.
func rewriteWithParquetGo(t *testing.T, cell rewritetest.Cell, raw []byte) []byte {
	t.Helper()
	in, err := parquet.OpenFile(bytes.NewReader(raw), int64(len(raw)))
	require.NoError(t, err)
	codecs := map[string]compress.Codec{"zstd": &parquet.Zstd, "snappy": &parquet.Snappy, "gzip": &parquet.Gzip, "none": &parquet.Uncompressed}
	version := 1
	if cell.Version == "v2" {
		version = 2
	}

	var out bytes.Buffer
	w := parquet.NewWriter(&out, parquet.NewSchema("table", encodedNode{in.Root(), cell.Encoding}), parquet.Compression(codecs[cell.Codec]),
		parquet.DataPageVersion(version), parquet.DataPageStatistics(true), parquet.PageBufferSize(512))
	for _, g := range in.RowGroups() {
		rows := g.Rows()
		_, err := parquet.CopyRows(w, rows)
		require.NoError(t, err)
		require.NoError(t, rows.Close())
	}
	require.NoError(t, w.Close())
	return out.Bytes()
}

func TestParquetGoFiles_Spliced(t *testing.T) {
	testenv.Integration(t)
	for i, cell := range corpusCells() {
		t.Run(cell.String(), func(t *testing.T) {
			t.Parallel()
			e := newFixture(t, rewritetest.CorpusSchema(), *iceberg.UnpartitionedSpec, nil)
			for n := range 2 {
				rec, err := rewritetest.CorpusBatch(e.Load().Schema(), cell.Nulls, 30+40*n, uint64(10*i+n))
				require.NoError(t, err)
				raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v1", Encoding: "plain", Codec: "none"}, rec)
				require.NoError(t, err)
				e.addRawFile(rewriteWithParquetGo(t, cell, raw), rec.NumRows())
			}

			res := e.compareWithInputs()
			assert.EqualValues(t, 100, res.RowsOut)
			assert.Zero(t, res.Pages.ChunksConverted, "every page is spliced")
		})
	}
}
