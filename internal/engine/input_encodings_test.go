package engine

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// specialPages returns the kinds of pages in the files that some readers reject: the names of encodings other than
// PLAIN and dictionaries, with the prefix "nested" in lists, and "nested v2". It reads the page headers with arrow-go.
func specialPages(t *testing.T, files []iceberg.DataFile) (kinds []string) {
	t.Helper()
	for _, df := range files {
		reader, err := file.OpenParquetFile(strings.TrimPrefix(df.FilePath(), "file://"), false)
		require.NoError(t, err)
		for group := range reader.NumRowGroups() {
			for column := range reader.RowGroup(group).NumColumns() {
				prefix := ""
				if reader.MetaData().Schema.Column(column).MaxRepetitionLevel() > 0 {
					prefix = "nested "
				}
				pages, err := reader.RowGroup(group).GetColumnPageReader(column)
				require.NoError(t, err)
				for pages.Next() {
					if name := pages.Page().Encoding().String(); name != "PLAIN" && !strings.HasSuffix(name, "DICTIONARY") {
						kinds = append(kinds, prefix+name)
					}
					if _, isV2 := pages.Page().(*file.DataPageV2); isV2 && prefix != "" {
						kinds = append(kinds, prefix+"v2")
					}
				}
				require.NoError(t, pages.Err())
				require.NoError(t, pages.Close())
			}
		}
		require.NoError(t, reader.Close())
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}

// addCell adds a data file with the given rows and encodings.
func (e *fixture) addCell(version, encoding string, rec arrow.RecordBatch) {
	e.T.Helper()
	raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: version, Encoding: encoding, Codec: "zstd"}, rec)
	require.NoError(e.T, err)
	e.addRawFile(raw, rec.NumRows())
}

func TestEncodings_StayOnlyIfAllInputsHaveThem(t *testing.T) {
	testenv.SkipIfShort(t)
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 3, Name: "flag", Type: iceberg.PrimitiveTypes.Bool},
		iceberg.NestedField{ID: 4, Name: "key", Type: iceberg.FixedTypeOf(5)},
		iceberg.NestedField{ID: 5, Name: "list", Type: &iceberg.ListType{ElementID: 6, Element: iceberg.PrimitiveTypes.Float64}})

	for name, c := range map[string]struct {
		files        []string // encodings
		inputVersion string
		tableVersion string
		want         []string
	}{
		"deltas first":          {files: []string{"delta", "plain", "dictionary"}},
		"deltas last":           {files: []string{"plain", "plain", "delta"}},
		"one ordinary file":     {files: []string{"delta", "delta", "plain"}},
		"different encodings":   {files: []string{"deltabytes", "split", "delta"}},
		"version 2 pages":       {files: []string{"plain", "plain"}, inputVersion: "v2"},
		"all files":             {files: []string{"split", "split", "split"}, want: []string{"BYTE_STREAM_SPLIT"}},
		"the table asks for v2": {files: []string{"deltabytes", "split"}, tableVersion: "v2", want: []string{"DELTA_BYTE_ARRAY", "nested v2"}},
	} {
		t.Run(name, func(t *testing.T) {
			// Every page is large enough to be moved.
			props := iceberg.Properties{property.DictEnabledKey: "false", table.ParquetPageRowLimitKey: "10"}
			e := newFixture(t, sc, *iceberg.UnpartitionedSpec, props)
			e.Commit(func(tx *table.Transaction) {
				require.NoError(t, tx.SetProperties(iceberg.Properties{table.ParquetPageVersionKey: cmp.Or(c.tableVersion, "v1")}))
			})
			for seed, encoding := range c.files {
				rec, err := rewritetest.CorpusBatch(e.Load().Schema(), "some", 300, uint64(seed))
				require.NoError(t, err)
				e.addCell(cmp.Or(c.inputVersion, "v1"), encoding, rec)
			}

			binPack, sorted := planner.Options{RewriteAll: true}, planner.Options{RewriteAll: true, SortBy: "id"}
			spliced := rewriteWith(t, e.Load(), e.plan(binPack), Options{Verify: true})[0]
			assert.Equal(t, c.want, specialPages(t, spliced.Outputs), "bin-packed")
			assert.Subset(t, c.want, specialPages(t, rewriteWith(t, e.Load(), e.plan(sorted), Options{Verify: true})[0].Outputs), "sorted")
		})
	}
}

func TestEncodings_LimitServerSideCopies(t *testing.T) {
	for name, c := range map[string]struct {
		other         string
		want          []string
		wantNotCopied map[string]int
	}{
		"mixed":     {other: "plain", wantNotCopied: map[string]int{string(ruleEncoding): 1}},
		"all files": {other: "delta", want: []string{"DELTA_BINARY_PACKED"}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newCounterTable(t, 1000, "delta", c.other)
			res := rewriteWith(t, withCopyingStore(t, e.Load()), e.plan(planner.Options{RewriteAll: true}), Options{ServerSideCopy: splice.CopyAlways, Verify: true})[0]
			assert.Equal(t, c.want, specialPages(t, res.Outputs))
			assert.Equal(t, c.wantNotCopied, res.NotCopied)
			assert.Positive(t, res.Pages.BytesCopied)
		})
	}
}

// newCounterTable returns a table of counters, with a file for each encoding. Delta-encoded files have the given
// number of rows, and the others have 100.
func newCounterTable(t *testing.T, rows int64, encodings ...string) *fixture {
	t.Helper()
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "n", Type: iceberg.PrimitiveTypes.Int64}), *iceberg.UnpartitionedSpec, nil)
	withIDs, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	b := array.NewRecordBuilder(memory.DefaultAllocator, withIDs)
	defer b.Release()

	var counter int64
	for _, encoding := range encodings {
		count := int64(100)
		if encoding == "delta" {
			count = rows
		}
		for range count {
			counter += 0x1234567891 // All bytes change, so plain values compress badly.
			b.Field(0).(*array.Int64Builder).Append(counter)
		}
		e.addCell("v1", encoding, b.NewRecordBatch())
	}
	return e
}

// Without their encoding, the counters grow far beyond the limit for a rewrite.
func TestEncodings_CountersAreCompacted(t *testing.T) {
	testenv.SkipIfShort(t)
	for last, want := range map[string][]string{"delta": {"DELTA_BINARY_PACKED"}, "dictionary": nil} {
		e := newCounterTable(t, 600_000, "delta", "delta", "delta", last)
		res := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{})[0]
		assert.Equal(t, want, specialPages(t, res.Outputs))
		assert.Len(t, e.rowGroups(res), 1)
		assert.Equal(t, want == nil, res.BytesOut > maxPackedGrowth*res.BytesIn+growthSlackBytes, "%d to %d bytes", res.BytesIn, res.BytesOut)
	}
}
