package splice

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"testing"

	"github.com/apache/iceberg-go"
	parquetgo "github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

func TestWriter_CorpusRoundTrip(t *testing.T) {
	testenv.Integration(t)
	sc := rewritetest.CorpusSchema()
	codecs := map[string]parquet.Codec{"zstd": parquet.Zstd, "snappy": parquet.Snappy, "gzip": parquet.Gzip, "none": parquet.Uncompressed}
	for _, cell := range corpusCells() {
		for name, small := range map[string]int{"moved": 0, "joined": 1 << 20} {
			t.Run(cell.String()+"-"+name, func(t *testing.T) {
				t.Parallel()
				var files [][]byte
				for i := range 3 {
					rec, err := rewritetest.CorpusBatch(sc, cell.Nulls, 25+30*i, uint64(i))
					require.NoError(t, err)
					raw, err := rewritetest.WriteCell(cell, rec)
					require.NoError(t, err)
					files = append(files, raw)
				}
				o := columnOptions()
				o.SmallPageBytes = small
				if name == "moved" { // The output must accept the pages as they are.
					o.Codec, o.V2 = codecs[cell.Codec], cell.Version == "v2"
				}
				out, w, err := spliceFiles(sc, Options{Column: o, Workers: parallel.NewSemaphore(2), NoDictionary: cell.Encoding == "plain" && small == 0}, files...)
				require.NoError(t, err)
				assertSameValues(t, out, files...)
				c := w.metrics.Pages
				if cell.Nulls != "all" && cell.Encoding == "plain" && small == 0 {
					if cell.Version == "v2" { // Rows may span v1 pages, which are then encoded.
						assert.Zero(t, c.Encoded)
					}
					assert.Positive(t, c.Moved)
				}
				checkIndexes(t, out)
			})
		}
	}
}

func TestWriter_MixedCodecs(t *testing.T) {
	var files [][]byte
	for i, c := range []string{"zstd", "snappy", "gzip", "none"} {
		for _, v := range []string{"v1", "v2"} {
			files = append(files, sampleFile(t, rewritetest.Cell{Version: v, Encoding: "plain", Codec: c, Nulls: "some"}, uint64(i)))
		}
	}
	o := columnOptions()
	o.SmallPageBytes = 0
	out, w, err := spliceFiles(fuzzSchema(), Options{Column: o}, files...)
	require.NoError(t, err)
	assertSameValues(t, out, files...)
	assert.Positive(t, w.metrics.Pages.Encoded)
	assert.Positive(t, w.metrics.Pages.Moved)
}

func TestWriter_MixedEncodings(t *testing.T) {
	var files [][]byte
	for i, e := range []string{"dictionary", "plain", "delta", "deltabytes", "split", "dictionary"} {
		files = append(files, sampleFile(t, rewritetest.Cell{Version: "v2", Encoding: e, Codec: "zstd", Nulls: "runs"}, uint64(i)))
	}
	for _, small := range []int{0, 1 << 20} {
		for _, limit := range []int{0, 1 << 20} {
			for _, v2 := range []bool{false, true} {
				o := columnOptions()
				o.SmallPageBytes, o.DictionaryBytes, o.V2 = small, limit, v2
				out, _, err := spliceFiles(fuzzSchema(), Options{Column: o, Workers: parallel.NewSemaphore(3)}, files...)
				require.NoError(t, err)
				assertSameValues(t, out, files...)
			}
		}
	}
}

func TestWriter_ChecksumMismatch(t *testing.T) {
	o := columnOptions()
	o.SmallPageBytes = 1 << 20
	raw := sampleFile(t, rewritetest.Cell{Version: "v2", Encoding: "plain", Codec: "none"}, 1)
	raw, _, err := spliceFiles(fuzzSchema(), Options{Column: o}, raw, raw) // rewritten pages have checksums
	require.NoError(t, err)
	f, err := OpenBytes(raw, &schema.Resolver{Schema: fuzzSchema()}, nil)
	require.NoError(t, err)
	m := f.Footer.RowGroups[0].Columns[0].Meta
	h, n, err := parquet.ReadPageHeader(raw[m.DataPageOffset:])
	require.NoError(t, err)
	body := raw[m.DataPageOffset+int64(n):][:h.Compressed]
	require.NotNil(t, h.CRC)
	require.Equal(t, crc32.ChecksumIEEE(body), uint32(*h.CRC))

	corrupted := bytes.Clone(raw)
	corrupted[m.DataPageOffset+int64(n)+int64(h.Compressed)/2] ^= 1
	_, _, err = spliceFiles(fuzzSchema(), Options{Column: o}, corrupted)
	require.ErrorIs(t, err, parquet.ErrChecksum)
}

func TestWriter_MergesPlainAndDictionaryInputs(t *testing.T) {
	files := eventFiles(t, false, true, false, false, true, true, false)
	for _, page := range []int{1 << 20, 20_000} {
		o := columnOptions()
		o.SmallPageBytes, o.DictionaryBytes, o.PageBytes = 1<<20, 0, page
		out, w, err := spliceFiles(rewritetest.EventSchema(), Options{Column: o, Workers: parallel.NewSemaphore(2)}, files...)
		require.NoError(t, err)
		assertSameValues(t, out, files...)
		checkIndexes(t, out)
		assert.Positive(t, w.metrics.Pages.Encoded)
		assert.Zero(t, dataPages(t, rewritetest.EventSchema(), out)[parquet.RLEDictionary])
	}
}

func TestWriter_MergesMixedPageVersions(t *testing.T) {
	for _, required := range []bool{false, true} {
		sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "n", Type: iceberg.PrimitiveTypes.Int64, Required: required})
		var files [][]byte
		for i, version := range []string{"v1", "v2", "v1"} {
			rec, err := rewritetest.CorpusBatch(sc, "none", 60, uint64(i))
			require.NoError(t, err)
			raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: version, Encoding: "plain", Codec: "zstd"}, rec)
			require.NoError(t, err)
			files = append(files, raw)
		}

		for _, v2 := range []bool{false, true} {
			o := columnOptions()
			o.SmallPageBytes, o.V2 = 1<<20, v2
			out, w, err := spliceFiles(sc, Options{Column: o}, files...)
			require.NoError(t, err)
			assertSameValues(t, out, files...)
			checkIndexes(t, out)
			assert.Zero(t, w.metrics.Pages.BytesMoved, "compressed bodies must not be concatenated")
		}
	}
}

// dataPages counts the data pages of a file by encoding.
func dataPages(t *testing.T, sc *iceberg.Schema, raw []byte) map[parquet.Encoding]int {
	t.Helper()
	f, err := OpenBytes(raw, &schema.Resolver{Schema: sc}, nil)
	require.NoError(t, err)
	out := make(map[parquet.Encoding]int)
	for _, g := range f.Footer.RowGroups {
		for i, c := range f.Schema.Columns() {
			m := g.Columns[f.Origin(i).Source].Meta
			start := m.Start()
			chunk, err := parquet.ParseChunk(raw[start:start+m.TotalCompressed], m, c.Descriptor)
			require.NoError(t, err)

			for i := range chunk.Pages {
				out[chunk.Pages[i].Encoding()]++
			}
		}
	}
	return out
}

var deltaEncodings = parquet.SetOf(parquet.DeltaBinaryPacked, parquet.DeltaLengthByteArray, parquet.DeltaByteArray)

func TestWriter_MergesDeltaPages(t *testing.T) {
	for _, version := range []string{"v1", "v2"} {
		delta := map[parquet.Encoding]int{parquet.DeltaBinaryPacked: 1, parquet.DeltaLengthByteArray: 1, parquet.Plain: 1}
		booleans := map[string]parquet.Encoding{"v1": parquet.Plain, "v2": parquet.RLE}[version]
		delta[booleans]++

		for name, want := range map[string]map[parquet.Encoding]int{
			"delta":      delta,
			"deltabytes": {parquet.Plain: 3, parquet.DeltaByteArray: 1},
		} {
			for _, nulls := range []string{"none", "some", "runs", "all"} {
				var files [][]byte
				for i := range 6 {
					files = append(files, sampleFile(t, rewritetest.Cell{Version: version, Encoding: name, Codec: "zstd", Nulls: nulls}, uint64(i)))
				}
				o := columnOptions()
				o.V2, o.DictionaryBytes = version == "v2", 0
				o.SharedEncodings = deltaEncodings
				if nulls == "all" { // Pages without values do not pass on their encoding.
					want = map[parquet.Encoding]int{parquet.Plain: 4}
				}
				out, w, err := spliceFiles(fuzzSchema(), Options{Column: o}, files...)
				require.NoError(t, err)
				assert.Equal(t, want, dataPages(t, fuzzSchema(), out), "%s %s", version, nulls)
				assert.Zero(t, w.metrics.Pages.Moved)
				assert.EqualValues(t, 4, w.metrics.Pages.Encoded)
				assertSameValues(t, out, files...)
			}
		}
	}
}

func TestWriter_RespectsPageSize(t *testing.T) {
	for _, name := range []string{"delta", "deltabytes"} {
		var files [][]byte
		for i := range 20 {
			files = append(files, sampleFile(t, rewritetest.Cell{Version: "v2", Encoding: name, Codec: "none"}, uint64(i)))
		}

		o := columnOptions()
		o.DictionaryBytes = 0
		o.SharedEncodings = deltaEncodings
		o.PageBytes = 2000 // five files of 50 numbers
		out, _, err := spliceFiles(fuzzSchema(), Options{Column: o}, files...)
		require.NoError(t, err)
		assertSameValues(t, out, files...)

		pages := dataPages(t, fuzzSchema(), out)
		if name == "delta" {
			assert.Equal(t, 4, pages[parquet.DeltaBinaryPacked])
			assert.InDelta(t, 8, pages[parquet.DeltaLengthByteArray], 4)
		} else {
			assert.InDelta(t, 8, pages[parquet.DeltaByteArray], 4)
		}
	}
}

// fixedRow has one delta-encoded fixed-length column.
type fixedRow struct {
	Value [5]byte `parquet:"value,delta,id(1)"`
}

func TestWriter_MergesFixedLengthDeltaPages(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "value", Type: iceberg.FixedTypeOf(5)})
	var files [][]byte
	var want []fixedRow
	for i := range 4 {
		var rows []fixedRow
		for n := range 30 {
			rows = append(rows, fixedRow{[5]byte([]byte(fmt.Sprintf("%d-%03d", i, n/3)))})
		}

		var raw bytes.Buffer
		require.NoError(t, parquetgo.Write(&raw, rows, parquetgo.DataPageStatistics(true)))
		files, want = append(files, raw.Bytes()), append(want, rows...)
	}
	out, w, err := spliceFiles(sc, Options{Column: columnOptions(), Fields: map[int]FieldOptions{1: {NoDictionary: true}}}, files...)
	require.NoError(t, err)
	assert.Equal(t, map[parquet.Encoding]int{parquet.Plain: 1}, dataPages(t, sc, out), "arrow-go cannot read the input encoding")
	assert.EqualValues(t, 1, w.metrics.Pages.Encoded)

	got, err := parquetgo.Read[fixedRow](bytes.NewReader(out), int64(len(out)))
	require.NoError(t, err)
	assert.Equal(t, want, got)
}

// Spark's vectorized reader returns wrong rows if a dictionary-encoded page follows a page with
// another encoding.
func TestWriter_DictionaryEncodedPagesComeFirst(t *testing.T) {
	for _, version := range []string{"v1", "v2"} {
		newFile := func(encoding, nulls string, seed uint64) []byte {
			return sampleFile(t, rewritetest.Cell{Version: version, Encoding: encoding, Codec: "zstd", Nulls: nulls}, seed)
		}
		for name, c := range map[string]struct {
			files             [][]byte
			startsWithIndices bool
		}{
			"indices, then values":          {[][]byte{newFile("dictionary", "some", 1), newFile("plain", "some", 2)}, true},
			"values, then indices":          {[][]byte{newFile("plain", "some", 1), newFile("dictionary", "some", 2)}, false},
			"indices, values, then indices": {[][]byte{newFile("dictionary", "some", 1), newFile("plain", "some", 2), newFile("dictionary", "some", 3)}, true},
			"deltas, then indices":          {[][]byte{newFile("delta", "some", 1), newFile("dictionary", "some", 2)}, false},
			"nulls, then indices":           {[][]byte{newFile("plain", "all", 1), newFile("dictionary", "some", 2)}, false},
		} {
			t.Run(version+" "+name, func(t *testing.T) {
				for _, small := range []int{0, 1 << 20} {
					o := columnOptions()
					o.Codec, o.SmallPageBytes, o.PageRows = parquet.Uncompressed, small, 50
					out, _, err := spliceFiles(fuzzSchema(), Options{Column: o}, c.files...)
					require.NoError(t, err)
					if c.startsWithIndices {
						assert.Positive(t, dataPages(t, fuzzSchema(), out)[parquet.RLEDictionary])
					}
					assertDictionaryPagesFirst(t, fuzzSchema(), out)
					assertSameValues(t, out, c.files...)
				}
			})
		}
	}
}
