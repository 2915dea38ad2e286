package splice

import (
	"bytes"
	"io"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
)

// legacyArrowCreatedBy is the created_by value of Arrow C++ before 3.0.
const legacyArrowCreatedBy = "parquet-cpp version 1.5.1-SNAPSHOT"

// fileWithWrongBounds returns a file that repeats the decimals 1.00, 1.30 and 3.00. Its chunk and
// page statistics give 1.30 as the minimum, like a writer that compares bytes as signed chars.
func fileWithWrongBounds(t *testing.T, sc *iceberg.Schema, version, writer string) []byte {
	t.Helper()
	as, err := table.SchemaToArrowSchemaWithOptions(sc, table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	b := array.NewRecordBuilder(memory.DefaultAllocator, as)
	for i := range 600 {
		b.Field(0).(*array.Decimal128Builder).Append(decimal128.FromI64([]int64{100, 130, 300}[i%3]))
	}

	raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: version, Encoding: "plain", Codec: "zstd"}, b.NewRecordBatch())
	require.NoError(t, err)
	wrong := &parquet.Statistics{NullCount: new(int64(0)), Min: []byte{0, 0, 130}, Max: []byte{0, 1, 44}}
	raw, err = rewritetest.EditMetadata(raw, func(h *parquet.PageHeader) {
		if h.Data != nil {
			h.Data.Statistics = wrong
		} else {
			h.DataV2.Statistics = wrong
		}
	}, func(m *parquet.FileMetaData) { m.CreatedBy, m.RowGroups[0].Columns[0].Meta.Statistics = writer, wrong })
	require.NoError(t, err)
	return raw
}

// Incorrect bounds must not propagate to the output, or to a rewrite of that output.
func TestSplice_RecomputesUntrustedBounds(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "d", Type: iceberg.DecimalTypeOf(5, 2)})
	o := Options{Column: columnOptions(), CreatedBy: "compactor version 2.1.0"}
	o.Column.SmallPageBytes = 0 // pages stay as they are
	o.NoDictionary = true
	for _, writer := range []string{legacyArrowCreatedBy, "Polars", "compactor version 2.0.0 (build splice)"} {
		for _, version := range []string{"v1", "v2"} {
			out := fileWithWrongBounds(t, sc, version, writer)
			pages := dataPages(t, sc, out)
			require.Greater(t, pages[parquet.Plain], 1)

			for range 2 {
				var err error
				out, _, err = spliceFiles(sc, o, out)
				require.NoError(t, err)
				f, err := OpenBytes(out, &schema.Resolver{Schema: sc}, nil)
				require.NoError(t, err)
				chunk := f.Footer.RowGroups[0].Columns[0]
				assert.Equal(t, []byte{0, 0, 100}, chunk.Meta.Statistics.Min, "%s %s", writer, version)
				assertExactStatistics(t, sc, out)
				assert.Equal(t, pages, dataPages(t, sc, out))
			}
		}
	}
}

func TestSplice_RejectsMislabeledCompression(t *testing.T) {
	mislabeled := func(codec, writer string) []byte {
		raw, err := rewritetest.EditMetadata(sampleFile(t, rewritetest.Cell{Version: "v2", Encoding: "plain", Codec: codec}, 1),
			func(h *parquet.PageHeader) { h.DataV2.IsCompressed = new(false) }, func(m *parquet.FileMetaData) { m.CreatedBy = writer })
		require.NoError(t, err)
		return raw
	}

	fields := &schema.Resolver{Schema: fuzzSchema()}
	var unsupportedErr *parquet.UnsupportedError
	_, err := OpenBytes(mislabeled("snappy", legacyArrowCreatedBy), fields, nil)
	require.ErrorAs(t, err, &unsupportedErr)
	assert.Equal(t, parquet.RuleMislabeledCompression, unsupportedErr.Rule)

	raw := mislabeled("zstd", legacyArrowCreatedBy)
	_, err = OpenFile(bytes.NewReader(raw), int64(len(raw)), fields, nil)
	require.ErrorAs(t, err, &unsupportedErr)

	_, err = OpenBytes(mislabeled("none", legacyArrowCreatedBy), fields, nil)
	require.NoError(t, err, "the pages really are uncompressed")
	_, _, err = spliceFiles(fuzzSchema(), Options{Column: columnOptions()}, mislabeled("zstd", "another"))
	require.ErrorIs(t, err, parquet.ErrMislabeledCompression)
}

func TestRowGroup_CorruptionNamesFileAndColumn(t *testing.T) {
	for name, corrupt := range map[string]func(chunk []byte, m *parquet.ColumnMetaData){
		"page header":  func(chunk []byte, _ *parquet.ColumnMetaData) { copy(chunk, bytes.Repeat([]byte{0xff}, 16)) },
		"value count":  func(_ []byte, m *parquet.ColumnMetaData) { m.NumValues++ },
		"codec":        func(_ []byte, m *parquet.ColumnMetaData) { m.Codec = parquet.Zstd },
		"value length": func(chunk []byte, _ *parquet.ColumnMetaData) { chunk[len(chunk)-len("abc")-1] = 0x7f },
	} {
		t.Run(name, func(t *testing.T) {
			sc, o := keySchema(), Options{Column: columnOptions(), Workers: parallel.NewSemaphore(2)}
			raw := jsonFile(t, sc, rewritetest.Cell{Version: "v1", Encoding: "plain", Codec: "none"}, 10, func(int) string { return `{"s":"abc"}` })
			good, bad := loadRowGroup(t, sc, bytes.Clone(raw)), loadRowGroup(t, sc, raw)
			good.File.Path, bad.File.Path = "good.parquet", "bad.parquet"
			m := bad.metadata().Columns[1].Meta
			corrupt(raw[m.Start():][:m.TotalCompressed], m)

			inputs := []RowGroup{good, bad, good}
			for _, err := range []error{
				newTestWriter(io.Discard, good.File.Schema, o).concatenate(t.Context(), inputs),
				newTestSorter(t, sc, o, tinyMemory, inputs...).Add(t.Context(), inputs),
			} {
				require.ErrorIs(t, err, parquet.ErrCorrupt)
				require.ErrorContains(t, err, "bad.parquet: column s: ")
			}
		})
	}
}
