package splice

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// memoryStore is an output that copies ranges of files in memory.
type memoryStore struct {
	bytes.Buffer
	files  [][]byte
	copied int64
}

func (m *memoryStore) CopyRange(path, version string, off, n int64) error {
	if version != "v1" {
		return fmt.Errorf("version %q", version)
	}
	var i int
	if _, err := fmt.Sscanf(path, "file-%d", &i); err != nil {
		return err
	}
	m.copied += n
	_, err := m.Write(m.files[i][off : off+n])
	return err
}

// copyAll copies the row groups of files into one file. It splices row groups that cannot be copied
// and returns the reasons.
func copyAll(t testing.TB, sc *iceberg.Schema, o Options, files ...[]byte) (out []byte, w *testWriter, skipped []error) {
	t.Helper()
	m := &memoryStore{files: files}
	fields := &schema.Resolver{Schema: sc}
	for i, raw := range files {
		f, err := OpenFile(bytes.NewReader(raw), int64(len(raw)), fields, nil)
		require.NoError(t, err)
		if w == nil {
			w = newTestWriter(m, f.Schema, o)
		}

		for _, rg := range f.RowGroups() {
			first := int64(1000 * i)
			rg = rg.WithLineage(Lineage{FirstRowID: &first, Sequence: int64(i + 1)})
			stored, err := rg.PrepareCopy(fmt.Sprintf("file-%d", i), "v1", &o)
			if err == nil {
				require.NoError(t, w.CopyRowGroup(stored))
				continue
			}

			var unsupportedErr *parquet.UnsupportedError
			require.ErrorAs(t, err, &unsupportedErr)
			skipped = append(skipped, err)
			loaded, err := rg.Load()
			require.NoError(t, err)
			require.NoError(t, w.concatenate(t.Context(), []RowGroup{loaded}))
		}
	}

	err := w.finish()
	require.NoError(t, err)
	require.EqualValues(t, w.metrics.Size, m.Len())
	return m.Bytes(), w, skipped
}

// indexedFiles returns corpus files as compactor writes them, with page indexes.
func indexedFiles(t testing.TB, sc *iceberg.Schema, cell rewritetest.Cell, o Options) (files [][]byte) {
	t.Helper()
	for i := range 3 {
		rec, err := rewritetest.CorpusBatch(sc, cell.Nulls, 25+30*i, uint64(i))
		require.NoError(t, err)
		raw, err := rewritetest.WriteCell(cell, rec)
		require.NoError(t, err)
		out, _, err := spliceFiles(sc, o, raw)
		require.NoError(t, err)
		files = append(files, out)
	}
	return files
}

func TestCopy_MatchesSplicedMetadata(t *testing.T) {
	testenv.Integration(t)
	sc := rewritetest.CorpusSchema()
	for _, cell := range corpusCells() {
		t.Run(cell.String(), func(t *testing.T) {
			t.Parallel()
			o := Options{Column: columnOptions(), CopyMode: CopyAlways, CreatedBy: "compactor version 2.1.0"}
			o.Column.SmallPageBytes = 0 // pages stay as they are
			files := indexedFiles(t, sc, cell, o)
			copied, w, skipped := copyAll(t, sc, o, files...)
			for _, err := range skipped {
				assert.ErrorContains(t, err, string(RuleUnknownBounds), "all-NaN chunks have no bounds")
			}

			if len(skipped) < len(files) {
				assert.Positive(t, w.metrics.Pages.BytesCopied)
			}
			assertSameValues(t, copied, files...)
			checkIndexes(t, copied)

			var spliced bytes.Buffer
			var recopied *testWriter
			for _, raw := range files {
				f, err := OpenBytes(raw, &schema.Resolver{Schema: sc}, nil)
				require.NoError(t, err)
				if recopied == nil {
					recopied = newTestWriter(&spliced, f.Schema, o)
				}
				for _, rg := range f.RowGroups() {
					rg, err = rg.Load()
					require.NoError(t, err)
					require.NoError(t, recopied.concatenate(context.Background(), []RowGroup{rg}))
				}
			}

			err := recopied.finish()
			require.NoError(t, err)
			assertSameStatistics(t, spliced.Bytes(), copied)
			if len(skipped) == 0 {
				assertSameLayout(t, copied, files...)
			}
		})
	}
}

// assertSameStatistics compares the metadata of two files that does not depend on their encodings.
func assertSameStatistics(t *testing.T, want, got []byte) {
	t.Helper()
	a, b := footerOf(t, want), footerOf(t, got)
	require.Equal(t, a.Schema, b.Schema)
	require.Len(t, b.RowGroups, len(a.RowGroups))

	for i := range a.RowGroups {
		require.Equal(t, a.RowGroups[i].NumRows, b.RowGroups[i].NumRows)
		for c := range a.RowGroups[i].Columns {
			x, y := a.RowGroups[i].Columns[c], b.RowGroups[i].Columns[c]
			assert.Equal(t, x.Meta.Statistics, y.Meta.Statistics, "%v", x.Meta.Path)
			assert.Equal(t, x.Meta.NumValues, y.Meta.NumValues)
		}
	}
}

// assertSameLayout checks that copied chunks have the encodings and sizes of the input chunks.
func assertSameLayout(t *testing.T, copied []byte, inputs ...[]byte) {
	t.Helper()
	var want []parquet.RowGroup
	for _, raw := range inputs {
		want = append(want, footerOf(t, raw).RowGroups...)
	}
	got := footerOf(t, copied).RowGroups
	require.Len(t, got, len(want))

	for i := range want {
		for c, x := range want[i].Columns {
			y := got[i].Columns[c]
			assert.ElementsMatch(t, x.Meta.Encodings, y.Meta.Encodings, "%v", x.Meta.Path)
			assert.Equal(t, x.Meta.TotalCompressed, y.Meta.TotalCompressed)
			assert.Equal(t, x.Meta.TotalUncompressed, y.Meta.TotalUncompressed)
			assert.Equal(t, x.ColumnIndexLength, y.ColumnIndexLength, "%v", x.Meta.Path)
		}
	}
}

func footerOf(t *testing.T, raw []byte) *parquet.FileMetaData {
	t.Helper()
	f, err := OpenBytes(raw, &schema.Resolver{Schema: rewritetest.CorpusSchema()}, nil)
	require.NoError(t, err)
	return f.Footer
}

func TestCopy_AppendsMissingColumns(t *testing.T) {
	o := Options{Column: columnOptions(), CopyMode: CopyAlways, CreatedBy: "compactor version 2.1.0"}
	var files [][]byte
	for _, raw := range eventFiles(t, false, false, false) {
		out, _, err := spliceFiles(rewritetest.EventSchema(), o, raw)
		require.NoError(t, err)
		files = append(files, out)
	}

	evolved := append(rewritetest.EventSchema().Fields(),
		iceberg.NestedField{ID: 900, Name: "added", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 901, Name: "said", Type: iceberg.PrimitiveTypes.Int64, InitialDefault: int64(7), WriteDefault: int64(7)})
	sc := iceberg.SchemaWithRowLineage(iceberg.NewSchema(0, evolved...))
	o.Fields = bloomFilterOn(901)
	out, w, skipped := copyAll(t, sc, o, files...)
	require.Empty(t, skipped)
	assert.Greater(t, w.metrics.Pages.BytesCopied, 10*w.metrics.Pages.BytesEncoded)
	checkIndexes(t, out)

	got := readTable(t, out)
	n := int(got.NumCols())
	require.Equal(t, []string{"added", "said", "_row_id", "_last_updated_sequence_number"},
		[]string{got.Column(n - 4).Name(), got.Column(n - 3).Name(), got.Column(n - 2).Name(), got.Column(n - 1).Name()})
	row := 0
	for _, chunk := range got.Column(n - 2).Data().Chunks() {
		for i := range chunk.Len() {
			assert.Equal(t, fmt.Sprint(1000*(row/1150)+row%1150), chunk.ValueStr(i))
			row++
		}
	}
	assert.Equal(t, 3*1150, row)

	output, err := OpenBytes(out, &schema.Resolver{Schema: sc}, nil)
	require.NoError(t, err)
	assert.Positive(t, output.Footer.RowGroups[2].Columns[n-3].Meta.BloomLength)
	assert.Equal(t, 3*1150, got.Column(n-4).NullN())
	assert.Equal(t, "7", got.Column(n-3).Data().Chunk(0).ValueStr(5))

	chunks := got.Column(n - 1).Data().Chunks()
	last := chunks[len(chunks)-1]
	assert.Equal(t, "3", last.ValueStr(last.Len()-1))

	// Chunks appended at the end of the file must not make each row group load the whole file.
	var loadBytes int64
	for _, rg := range output.RowGroups() {
		loadBytes += rg.LoadBytes()
	}
	assert.Less(t, loadBytes, int64(len(out)))

	recopied, _, skipped := copyAll(t, sc, o, out)
	require.Empty(t, skipped)
	assert.InEpsilon(t, len(out), len(recopied), 0.01)
	assert.True(t, got.Schema().Equal(readTable(t, recopied).Schema()))
	checkIndexes(t, recopied)
	assertSameValues(t, recopied, out)
}

func TestCopy_KeepsBloomFilters(t *testing.T) {
	sc := rewritetest.EventSchema()
	o := Options{Column: columnOptions(), CopyMode: CopyAlways, CreatedBy: "compactor version 2.1.0", Fields: bloomFilterOn(sc.Field(0).ID)}
	var files [][]byte
	for _, raw := range eventFiles(t, false, false) {
		out, _, err := spliceFiles(sc, o, raw)
		require.NoError(t, err)
		files = append(files, out)
	}

	out, _, skipped := copyAll(t, sc, o, files...)
	require.Empty(t, skipped)
	f, err := OpenBytes(out, &schema.Resolver{Schema: sc}, nil)
	require.NoError(t, err)

	for i, raw := range files {
		in, err := OpenBytes(raw, &schema.Resolver{Schema: sc}, nil)
		require.NoError(t, err)
		a, b := in.Footer.RowGroups[0].Columns[0].Meta, f.Footer.RowGroups[i].Columns[0].Meta
		require.Positive(t, b.BloomLength)
		assert.Equal(t, raw[a.BloomOffset:a.BloomOffset+int64(a.BloomLength)], out[b.BloomOffset:b.BloomOffset+int64(b.BloomLength)])
	}

	plain, _, err := spliceFiles(sc, Options{Column: columnOptions(), CreatedBy: "compactor version 2.1.0"}, eventFiles(t, false)...)
	require.NoError(t, err)
	_, _, skipped = copyAll(t, sc, o, plain)
	require.Len(t, skipped, 1)
	assert.ErrorContains(t, skipped[0], string(RuleNoBloom))
}

// Schema evolution has added or moved a column to the first position since the files were written.
func TestCopy_ChangedFirstColumn(t *testing.T) {
	o := Options{Column: columnOptions(), CopyMode: CopyAlways, CreatedBy: "compactor version 2.1.0"}
	var files [][]byte
	for _, raw := range eventFiles(t, false, false) {
		out, _, err := spliceFiles(rewritetest.EventSchema(), o, raw)
		require.NoError(t, err)
		files = append(files, out)
	}

	old := rewritetest.EventSchema().Fields()
	last := len(old) - 1
	for name, c := range map[string]struct {
		fields  []iceberg.NestedField
		skipped int
	}{
		"new": {fields: slices.Insert(slices.Clone(old), 0, iceberg.NestedField{ID: 900, Name: "added", Type: iceberg.PrimitiveTypes.String})},
		"old": {fields: slices.Insert(slices.Clone(old[:last]), 0, old[last]), skipped: 2},
	} {
		t.Run(name, func(t *testing.T) {
			sc := iceberg.NewSchema(0, c.fields...)
			out, _, skipped := copyAll(t, sc, o, files...)
			require.Len(t, skipped, c.skipped)

			for _, err := range skipped {
				require.ErrorContains(t, err, string(RuleColumnOrder))
			}
			checkIndexes(t, out)

			spliced, _, err := spliceFiles(sc, o, files...)
			require.NoError(t, err)
			assertSameValues(t, out, spliced)
		})
	}
}

func TestCopy_SkipsRowGroupWithoutLiveColumns(t *testing.T) {
	o := Options{Column: columnOptions(), CopyMode: CopyAlways, CreatedBy: "compactor version 2.1.0"}
	plain, _, err := spliceFiles(rewritetest.EventSchema(), o, eventFiles(t, false)...)
	require.NoError(t, err)
	out, _, skipped := copyAll(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 900, Name: "new", Type: iceberg.PrimitiveTypes.String}), o, plain)
	require.Len(t, skipped, 1)
	require.ErrorContains(t, skipped[0], string(RuleScattered))
	require.EqualValues(t, 1150, readTable(t, out).NumRows())
}
