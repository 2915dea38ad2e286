package engine

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

// writerSchema has nested columns and a column name that must be sanitized for Parquet.
var writerSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64, Required: true},
	iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
	iceberg.NestedField{ID: 3, Name: "odd name", Type: iceberg.PrimitiveTypes.Float64},
	iceberg.NestedField{ID: 4, Name: "tags", Type: &iceberg.ListType{ElementID: 5, Element: iceberg.PrimitiveTypes.String}},
	iceberg.NestedField{ID: 6, Name: "m", Type: &iceberg.MapType{KeyID: 7, KeyType: iceberg.PrimitiveTypes.String, ValueID: 8, ValueType: iceberg.PrimitiveTypes.Int64}},
	iceberg.NestedField{ID: 9, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 10, Name: "x", Type: iceberg.PrimitiveTypes.Int32}}}},
)

const writerRows = 12_000

// stringValue returns the value of column s in row i. There are 3000 distinct values.
func stringValue(i int) string { return fmt.Sprintf("text-%04d-%020d", i%3000, i%3000) }

// writeOutput compacts a writerSchema table with the given properties and opens its only output.
func writeOutput(t *testing.T, props iceberg.Properties, o planner.Options) (iceberg.DataFile, *file.Reader) {
	t.Helper()
	return writeOutputRows(t, writerRows, props, o)
}

// smallRowCount is the row count for tests that do not depend on sizes.
const smallRowCount = 600

func writeOutputRows(t *testing.T, rows int, props iceberg.Properties, o planner.Options) (iceberg.DataFile, *file.Reader) {
	t.Helper()
	e := newFixture(t, writerSchema, *iceberg.UnpartitionedSpec, props)
	sc, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{})
	require.NoError(t, err)

	for f := range 2 {
		b := array.NewRecordBuilder(memory.DefaultAllocator, sc)
		for i := f * rows / 2; i < (f+1)*rows/2; i++ {
			b.Field(0).(*array.Int64Builder).Append(int64(i))
			if i%7 == 0 {
				b.Field(1).AppendNull()
			} else {
				b.Field(1).(*array.StringBuilder).Append(stringValue(i))
			}
			b.Field(2).(*array.Float64Builder).Append(map[bool]float64{true: math.NaN(), false: float64(i)}[i%10 == 0])
			tags := b.Field(3).(*array.ListBuilder)
			tags.Append(true)
			for _, tag := range []string{"tag-" + stringValue(i), "tag"}[:i%3%2+1] {
				tags.ValueBuilder().(*array.StringBuilder).Append(tag)
			}
			m := b.Field(4).(*array.MapBuilder)
			m.Append(true)
			m.KeyBuilder().(*array.StringBuilder).Append("key-" + stringValue(i))
			m.ItemBuilder().(*array.Int64Builder).Append(int64(i))
			st := b.Field(5).(*array.StructBuilder)
			st.Append(true)
			st.FieldBuilder(0).(*array.Int32Builder).Append(int32(i % 100))
		}
		e.AppendBatch(b.NewRecordBatch())
		b.Release()
	}

	o.RewriteAll = true
	done := e.compact(o, Options{}) // also verifies row checksums
	require.Len(t, done.results, 1)
	require.Len(t, done.results[0].Outputs, 1)

	df := done.results[0].Outputs[0]
	assertExactMetrics(t, done.tbl, []iceberg.DataFile{df})
	return df, openParquet(t, df)
}

func openParquet(t *testing.T, df iceberg.DataFile) *file.Reader {
	t.Helper()
	raw, err := os.ReadFile(strings.TrimPrefix(df.FilePath(), "file://"))
	require.NoError(t, err)
	pf, err := file.NewParquetReader(bytes.NewReader(raw))
	require.NoError(t, err)
	return pf
}

// columnChunk returns the chunk metadata and column ordinal of a field in a row group.
func columnChunk(t *testing.T, pf *file.Reader, group, id int) (*metadata.ColumnChunkMetaData, int) {
	t.Helper()
	leaf, found := leafOrdinals(pf.MetaData().Schema)[id]
	require.True(t, found, "column of field %d", id)
	chunk, err := pf.MetaData().RowGroup(group).ColumnChunk(leaf)
	require.NoError(t, err)
	return chunk, leaf
}

func TestParquet_Footer(t *testing.T) {
	df, pf := writeOutput(t, iceberg.Properties{"write.parquet.row-group-limit": "5000"}, planner.Options{})
	assert.Len(t, leafOrdinals(pf.MetaData().Schema), 7, "every column has a field ID")

	var stored iceberg.Schema
	require.NoError(t, json.Unmarshal([]byte(*pf.MetaData().KeyValueMetadata().FindValue("iceberg.schema")), &stored))
	assert.True(t, writerSchema.Equals(&stored))
	assert.EqualValues(t, sizeOnDisk(t, df), df.FileSizeBytes())

	var offsets []int64
	for i := range pf.NumRowGroups() {
		assert.LessOrEqual(t, pf.MetaData().RowGroup(i).NumRows(), int64(5000))
		chunk, _ := columnChunk(t, pf, i, 1)
		offset := chunk.DataPageOffset()
		if chunk.HasDictionaryPage() {
			offset = chunk.DictionaryPageOffset()
		}
		offsets = append(offsets, offset)
		assert.Equal(t, compress.Codecs.Zstd, chunk.Compression())
	}
	assert.Greater(t, len(offsets), 2)
	assert.Equal(t, offsets, df.SplitOffsets())
	assert.Equal(t, new(0), df.SortOrderID())
	assert.Empty(t, sortingColumnsOf(pf))
}

func sizeOnDisk(t *testing.T, df iceberg.DataFile) int64 {
	t.Helper()
	info, err := os.Stat(strings.TrimPrefix(df.FilePath(), "file://"))
	require.NoError(t, err)
	return info.Size()
}

func sortingColumnsOf(pf *file.Reader) (out []string) {
	for _, c := range pf.MetaData().RowGroups[0].SortingColumns {
		out = append(out, fmt.Sprintf("%d desc=%t nulls first=%t", c.ColumnIdx, c.Descending, c.NullsFirst))
	}
	return out
}

// The footer lists the longest prefix of the sort order that Parquet can express.
func TestParquet_SortingColumns(t *testing.T) {
	for by, want := range map[string][]string{
		"s desc, id":             {"1 desc=true nulls first=false", "0 desc=false nulls first=true"},
		"st.x nulls last, s":     {"6 desc=false nulls first=false", "1 desc=false nulls first=true"},
		"s, bucket(4, id), st.x": {"1 desc=false nulls first=true"},
		"bucket(4, id), s":       nil,
		`"odd name", s`:          nil,
		`id, "odd name", s`:      {"0 desc=false nulls first=true"},
	} {
		t.Run(by, func(t *testing.T) {
			_, pf := writeOutputRows(t, smallRowCount, nil, planner.Options{SortBy: by})
			assert.Equal(t, want, sortingColumnsOf(pf))
		})
	}
}

// The page index has the correct location and bounds for every page.
func TestParquet_PageIndex(t *testing.T) {
	for version := range 2 {
		t.Run(fmt.Sprint(version+1), func(t *testing.T) {
			_, pf := writeOutput(t, iceberg.Properties{
				"write.parquet.page-size-bytes": "16384", "write.parquet.row-group-limit": "7000", "write.parquet.page-version": fmt.Sprint(version + 1),
			}, planner.Options{})

			first := int64(0)
			for group := range pf.NumRowGroups() {
				index, err := pf.GetPageIndexReader().RowGroup(group)
				require.NoError(t, err)
				rows := pf.MetaData().RowGroup(group).NumRows()
				for id := range leafOrdinals(pf.MetaData().Schema) {
					chunk, ordinal := columnChunk(t, pf, group, id)
					columns, err := index.GetColumnIndex(ordinal)
					require.NoError(t, err)
					offsets, err := index.GetOffsetIndex(ordinal)
					require.NoError(t, err)
					pages := offsets.GetPageLocations()
					require.NotEmpty(t, pages)
					assert.Zero(t, pages[0].FirstRowIndex)
					if id == 3 {
						require.Nil(t, columns, "a chunk with NaNs has no column index")
						continue
					}
					require.NotNil(t, columns, "column index of field %d", id)
					require.Len(t, columns.GetMinValues(), len(pages))

					stats, err := chunk.Statistics()
					require.NoError(t, err)
					assert.Equal(t, stats.NullCount(), sum(columns.GetNullCounts()), "nulls of field %d", id)
					if id == 1 {
						assertIDPages(t, columns, pages, first, rows)
					}
					if id == 2 {
						assertStringPages(t, columns, pages, first, rows)
					}
				}
				first += rows
			}
			require.EqualValues(t, writerRows, first)
		})
	}
}

func sum(values []int64) (total int64) {
	for _, v := range values {
		total += v
	}
	return total
}

// assertIDPages checks the page bounds of the id column, whose values count up from first.
func assertIDPages(t *testing.T, columns metadata.ColumnIndex, pages []*metadata.PageLocation, first, rows int64) {
	t.Helper()
	require.Greater(t, len(pages), 2)
	for i, p := range pages {
		end := rows
		if i+1 < len(pages) {
			end = pages[i+1].FirstRowIndex
		}
		assert.EqualValues(t, first+p.FirstRowIndex, binary.LittleEndian.Uint64(columns.GetMinValues()[i]))
		assert.EqualValues(t, first+end-1, binary.LittleEndian.Uint64(columns.GetMaxValues()[i]))
	}
}

// assertStringPages checks the page bounds and null counts of column s.
func assertStringPages(t *testing.T, columns metadata.ColumnIndex, pages []*metadata.PageLocation, first, rows int64) {
	t.Helper()
	for i, p := range pages {
		end, nulls := rows, int64(0)
		if i+1 < len(pages) {
			end = pages[i+1].FirstRowIndex
		}
		for row := first + p.FirstRowIndex; row < first+end; row++ {
			if row%7 == 0 {
				nulls++
				continue
			}
			assert.LessOrEqual(t, string(columns.GetMinValues()[i]), stringValue(int(row)))
			assert.GreaterOrEqual(t, string(columns.GetMaxValues()[i]), stringValue(int(row)))
		}
		assert.Equal(t, nulls, columns.GetNullCounts()[i])
	}
}

func TestParquet_RowGroupAndPageSizes(t *testing.T) {
	_, large := writeOutput(t, nil, planner.Options{})
	assert.Equal(t, 1, large.NumRowGroups())
	defaultPages := countColumnPages(t, large, 2)

	_, small := writeOutput(t, iceberg.Properties{"write.parquet.page-size-bytes": "4096"}, planner.Options{})
	assert.Greater(t, countColumnPages(t, small, 2), 3*defaultPages)
	assert.Greater(t, countColumnPages(t, small, 1), writerRows*8/4096/2)

	_, split := writeOutput(t, iceberg.Properties{"write.parquet.row-group-size-bytes": "65536"}, planner.Options{})
	require.Greater(t, split.NumRowGroups(), 1)
	for i := range split.NumRowGroups() {
		var stored int64
		for id := range leafOrdinals(split.MetaData().Schema) {
			chunk, _ := columnChunk(t, split, i, id)
			stored += chunk.TotalCompressedSize()
		}
		assert.Less(t, stored, int64(2*65536), "row group %d", i)
	}
}

func countColumnPages(t *testing.T, pf *file.Reader, id int) int {
	t.Helper()
	index, err := pf.GetPageIndexReader().RowGroup(0)
	require.NoError(t, err)
	_, ordinal := columnChunk(t, pf, 0, id)
	offsets, err := index.GetOffsetIndex(ordinal)
	require.NoError(t, err)
	return len(offsets.GetPageLocations())
}

// Table properties control the codec, compression level, page version and dictionary encoding.
func TestParquet_WriteProperties(t *testing.T) {
	testenv.Integration(t)
	hasDictionary := func(pf *file.Reader, id int) bool {
		chunk, _ := columnChunk(t, pf, 0, id)
		return chunk.HasDictionaryPage()
	}

	for name, codec := range map[string]compress.Compression{
		"zstd": compress.Codecs.Zstd, "snappy": compress.Codecs.Snappy, "gzip": compress.Codecs.Gzip,
		"brotli": compress.Codecs.Brotli, "lz4raw": compress.Codecs.Lz4Raw, "uncompressed": compress.Codecs.Uncompressed, "ZSTD": compress.Codecs.Zstd,
	} {
		_, pf := writeOutputRows(t, smallRowCount, iceberg.Properties{"write.parquet.compression-codec": name}, planner.Options{})
		chunk, _ := columnChunk(t, pf, 0, 5)
		assert.Equal(t, codec, chunk.Compression(), name)
	}

	fast, pf := writeOutput(t, iceberg.Properties{"write.parquet.compression-codec": "gzip", "write.parquet.compression-level": "1"}, planner.Options{})
	assert.True(t, hasDictionary(pf, 2) && hasDictionary(pf, 5), "repeated strings use a dictionary")
	assert.False(t, hasDictionary(pf, 1), "unique numbers do not use a dictionary")

	best, _ := writeOutput(t, iceberg.Properties{"write.parquet.compression-codec": "gzip", "write.parquet.compression-level": "9"}, planner.Options{})
	assert.Less(t, best.FileSizeBytes(), fast.FileSizeBytes())

	for column, want := range map[string]bool{"st.x": true, "s": false} {
		_, pf = writeOutput(t, iceberg.Properties{"parquet.enable.dictionary": "false", "write.parquet.dict-encoding-enabled.column." + column: "true"},
			planner.Options{SortBy: "id"}) // Otherwise the pages would be moved.
		assert.Equal(t, want, hasDictionary(pf, 10), "enabled for %s", column)
	}

	_, pf = writeOutput(t, iceberg.Properties{"write.parquet.dict-size-bytes": "1024"}, planner.Options{})
	chunk, _ := columnChunk(t, pf, 0, 2)
	assert.Contains(t, chunk.Encodings(), parquet.Encodings.Plain, "an oversized dictionary falls back to plain encoding")

	for version, want := range map[string]bool{"1": true, "2": false} {
		_, pf := writeOutputRows(t, smallRowCount, iceberg.Properties{"write.parquet.page-version": version}, planner.Options{})
		pages, err := pf.RowGroup(0).GetColumnPageReader(0)
		require.NoError(t, err)
		require.True(t, pages.Next())
		_, v1 := pages.Page().(*file.DataPageV1)
		assert.Equal(t, want, v1, "version %s", version)
		require.NoError(t, pages.Close())
	}
}

// Metrics follow the table's default and per-column metrics modes.
func TestParquet_MetricsModes(t *testing.T) {
	const column = "write.metadata.metrics.column."
	df, _ := writeOutput(t, iceberg.Properties{
		"write.metadata.metrics.default": "none", column + "id": "full", column + "s": "truncate(4)",
		column + "odd name": "counts", column + "st.x": "full",
	}, planner.Options{})
	assert.Equal(t, "text", string(df.LowerBoundValues()[2]))
	assert.Equal(t, "texu", string(df.UpperBoundValues()[2]))
	assert.Len(t, df.LowerBoundValues()[1], 8)
	assert.Contains(t, df.ValueCounts(), 3)
	assert.NotContains(t, df.LowerBoundValues(), 3)
	assert.Contains(t, df.ValueCounts(), 10)
	assert.NotContains(t, df.ValueCounts(), 5)

	df, _ = writeOutput(t, nil, planner.Options{})
	assert.Equal(t, stringValue(0)[:16], string(df.LowerBoundValues()[2]), "bounds are truncated to 16 characters by default")

	df, _ = writeOutput(t, iceberg.Properties{"write.metadata.metrics.default": "full"}, planner.Options{})
	assert.Equal(t, stringValue(0)[:5], string(df.LowerBoundValues()[2])[:5])
	assert.Len(t, df.UpperBoundValues()[2], len(stringValue(0)))
}
