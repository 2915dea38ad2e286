package splice

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
)

func columnOptions() column.Options {
	return column.Options{
		Codecs: parquet.NewCodecPool(parquet.Zstd, 1), Codec: parquet.Zstd, V2: true,
		PageRows: 20_000, PageBytes: 1 << 20, DictionaryBytes: 1 << 20, SmallPageBytes: 16 << 10,
	}
}

var errNoRows = errors.New("no rows")

// spliceFiles splices files in memory into one row group.
func spliceFiles(sc *iceberg.Schema, o Options, files ...[]byte) ([]byte, *testWriter, error) {
	var rowGroups []RowGroup
	for i, raw := range files {
		f, err := OpenFile(bytes.NewReader(raw), int64(len(raw)), &schema.Resolver{Schema: sc}, nil)
		if err != nil {
			return nil, nil, fmt.Errorf("file %d: %w", i, err)
		}

		for _, rg := range f.RowGroups() {
			if rg, err = rg.Load(); err != nil {
				return nil, nil, err
			}
			rowGroups = append(rowGroups, rg)
		}
	}

	if len(rowGroups) == 0 {
		return nil, nil, errNoRows
	}
	var out bytes.Buffer
	w := newTestWriter(&out, rowGroups[0].File.Schema, o)
	if err := w.concatenate(context.Background(), rowGroups); err != nil {
		return nil, nil, err
	}

	if err := w.finish(); err != nil {
		return nil, nil, err
	}
	return out.Bytes(), w, nil
}

// readTable decodes a whole file.
func readTable(t testing.TB, raw []byte) arrow.Table {
	t.Helper()
	tbl, err := pqarrow.ReadTable(t.Context(), bytes.NewReader(raw), nil, pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
	require.NoError(t, err)
	return tbl
}

// assertSameValues asserts that out holds the concatenated values of the input files.
func assertSameValues(t testing.TB, out []byte, in ...[]byte) {
	t.Helper()
	got := readTable(t, out)
	tables := make([]arrow.Table, len(in))
	for i := range in {
		tables[i] = readTable(t, in[i])
	}
	require.Equal(t, tables[0].NumCols(), got.NumCols())

	for c := range int(got.NumCols()) {
		var want []arrow.Array
		for _, tbl := range tables {
			want = append(want, tbl.Column(c).Data().Chunks()...)
		}

		a, err := array.Concatenate(want, memory.DefaultAllocator)
		require.NoError(t, err)
		b, err := array.Concatenate(got.Column(c).Data().Chunks(), memory.DefaultAllocator)
		require.NoError(t, err)
		if !array.ApproxEqual(a, b, array.WithNaNsEqual(true)) || !array.Equal(bitsOf(a), bitsOf(b)) {
			t.Errorf("column %s: %v is not %v", got.Column(c).Name(), b, a)
		}
	}
}

// bitsOf reinterprets a float64 array as integers, so that NaN equals itself. It returns an empty
// array for other types.
func bitsOf(a arrow.Array) arrow.Array {
	if a.DataType().ID() == arrow.FLOAT64 {
		return array.NewInt64Data(array.NewData(arrow.PrimitiveTypes.Int64, a.Len(), a.Data().Buffers(), nil, a.NullN(), a.Data().Offset()))
	}
	return array.NewNull(0)
}

// checkIndexes validates the offset indexes and row group positions with arrow-go.
func checkIndexes(t testing.TB, raw []byte) {
	t.Helper()
	pf, err := file.NewParquetReader(bytes.NewReader(raw))
	require.NoError(t, err)
	for g := range pf.NumRowGroups() {
		index, err := pf.GetPageIndexReader().RowGroup(g)
		require.NoError(t, err)
		if index == nil {
			continue
		}

		unindexed := 0
		for c := range pf.RowGroup(g).NumColumns() {
			oi, err := index.GetOffsetIndex(c)
			require.NoError(t, err)
			if oi == nil {
				unindexed++
				continue
			}

			before := int64(-1)
			for _, loc := range oi.GetPageLocations() {
				assert.Greater(t, loc.FirstRowIndex, before)
				before = loc.FirstRowIndex
			}
		}

		if unindexed > 0 {
			assert.Equal(t, pf.RowGroup(g).NumColumns(), unindexed, "Trino and arrow-rs fail where only some columns have an offset index")
		}
	}

	// parquet-mr, and therefore Spark, assigns a row group to the split that contains its midpoint:
	// the offset of its first column plus half of its size.
	end := int64(len(raw))
	for g := pf.NumRowGroups() - 1; g >= 0; g-- {
		first, err := pf.MetaData().RowGroup(g).ColumnChunk(0)
		require.NoError(t, err)
		start := first.DataPageOffset()
		if first.HasDictionaryPage() {
			start = first.DictionaryPageOffset()
		}
		assert.Less(t, start+pf.MetaData().RowGroup(g).TotalCompressedSize()/2, end, "row group %d", g)
		end = start
	}
}

// sampleFile returns a 50-row file with the columns of fuzzSchema.
func sampleFile(t *testing.T, cell rewritetest.Cell, seed uint64) []byte {
	t.Helper()
	rec, err := rewritetest.CorpusBatch(fuzzSchema(), cell.Nulls, 50, seed)
	require.NoError(t, err)
	raw, err := rewritetest.WriteCell(cell, rec)
	require.NoError(t, err)
	return raw
}

func eventFiles(t *testing.T, dictionary ...bool) [][]byte {
	t.Helper()
	var out [][]byte
	for i, d := range dictionary {
		raw, err := rewritetest.EventFile(rewritetest.EventSchema(), 1150, uint64(i), d)
		require.NoError(t, err)
		out = append(out, raw)
	}
	return out
}

func bloomFilterOn(fieldID int) map[int]FieldOptions {
	return map[int]FieldOptions{fieldID: {Bloom: &column.BloomOptions{FalsePositiveRate: 0.01, MaxBytes: 1 << 20}}}
}

// jsonFile writes the given number of rows, each a JSON object, with arrow-go.
func jsonFile(t testing.TB, sc *iceberg.Schema, cell rewritetest.Cell, rows int, row func(int) string) []byte {
	t.Helper()
	objects := make([]string, rows)
	for i := range objects {
		objects[i] = row(i)
	}

	as, err := table.SchemaToArrowSchemaWithOptions(sc, table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, as, strings.NewReader("["+strings.Join(objects, ",")+"]"))
	require.NoError(t, err)
	raw, err := rewritetest.WriteCell(cell, rec)
	require.NoError(t, err)
	return raw
}

// loadRowGroup loads the only row group of a file.
func loadRowGroup(t testing.TB, sc *iceberg.Schema, raw []byte) RowGroup {
	t.Helper()
	f, err := OpenBytes(raw, &schema.Resolver{Schema: sc}, nil)
	require.NoError(t, err)
	require.Len(t, f.RowGroups(), 1)
	rg, err := f.RowGroups()[0].Load()
	require.NoError(t, err)
	return rg
}

// concatenate writes loaded row groups as a file with one row group.
func concatenate(t testing.TB, o Options, rowGroups ...RowGroup) ([]byte, *testWriter) {
	t.Helper()
	var out bytes.Buffer
	w := newTestWriter(&out, rowGroups[0].File.Schema, o)
	require.NoError(t, w.concatenate(t.Context(), rowGroups))
	err := w.finish()
	require.NoError(t, err)
	return out.Bytes(), w
}

// testWriter builds and writes row groups, and keeps the metrics of the finished file.
type testWriter struct {
	*Writer

	metrics Metrics
}

func newTestWriter(out io.Writer, s *schema.Schema, o Options) *testWriter {
	return &testWriter{Writer: NewBuilder(s, o).NewWriter(out)}
}

func (w *testWriter) concatenate(ctx context.Context, rowGroups []RowGroup) error {
	built, err := w.builder.Concatenate(ctx, rowGroups)
	if err != nil {
		return err
	}
	return w.Write(ctx, built)
}

func (w *testWriter) finish() (err error) {
	w.metrics, err = w.Close(context.Background())
	return err
}

// nans returns the NaN counts by field ID.
func (w *testWriter) nans() map[int]int64 {
	counts := make(map[int]int64)
	for _, c := range w.metrics.Columns {
		if c.HasNaNCount {
			counts[c.ID] = c.NaNs
		}
	}
	return counts
}
