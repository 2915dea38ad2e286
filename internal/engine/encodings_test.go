package engine

import (
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// fixedLengthSchema returns a schema with top-level and nested fixed-length columns.
func fixedLengthSchema() *iceberg.Schema {
	long := iceberg.DecimalTypeOf(38, 10)
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "long", Type: long},
		iceberg.NestedField{ID: 3, Name: "list", Type: &iceberg.ListType{ElementID: 6, Element: iceberg.PrimitiveTypes.UUID}},
		iceberg.NestedField{ID: 4, Name: "map", Type: &iceberg.MapType{KeyID: 7, KeyType: iceberg.PrimitiveTypes.String, ValueID: 8, ValueType: long}},
		iceberg.NestedField{ID: 5, Name: "five", Type: iceberg.FixedTypeOf(5)})
}

// newFixedDeltaTable returns a table of two files whose fixed-length columns use DELTA_BYTE_ARRAY, and its rows.
func newFixedDeltaTable(t *testing.T, cell rewritetest.Cell, props iceberg.Properties) (e *fixture, rows []string) {
	t.Helper()
	e = newFixture(t, fixedLengthSchema(), *iceberg.UnpartitionedSpec, props)
	for n := range 2 {
		rec, err := rewritetest.CorpusBatch(e.Load().Schema(), cell.Nulls, 60, uint64(n))
		require.NoError(t, err)
		raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v1", Encoding: "plain", Codec: "none"}, rec)
		require.NoError(t, err)
		e.addRawFile(rewriteWithParquetGo(t, cell, raw), rec.NumRows())
		rows = append(rows, recordRows(rec)...)
	}
	return e, rows
}

// parquet-mr's version 2 writer uses this encoding for high-precision decimals. arrow-go cannot read it, but
// it can read the outputs, because their small pages are encoded again.
func TestFixedLengthDeltas_Decoded(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, version := range []string{"v1", "v2"} {
		for _, codec := range []string{"zstd", "none"} {
			for _, nulls := range []string{"none", "some", "all"} {
				cell := rewritetest.Cell{Version: version, Encoding: "prefixed", Codec: codec, Nulls: nulls}
				t.Run(cell.String(), func(t *testing.T) {
					t.Parallel()
					e, want := newFixedDeltaTable(t, cell, nil)
					res := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0]
					assert.Equal(t, want, orderedRows(t, e.Load(), res.Outputs, false))
				})
			}
		}
	}
}

func TestFixedLengthDeltas_WithDeletesAndBloomFilter(t *testing.T) {
	cell := rewritetest.Cell{Version: "v2", Encoding: "prefixed", Codec: "zstd", Nulls: "some"}
	e, rows := newFixedDeltaTable(t, cell, iceberg.Properties{table.ParquetBloomFilterColumnEnabledKeyPrefix + ".long": "true"})
	first := e.plan(planner.Options{RewriteAll: true}).Groups[0].Files[0].Data
	e.deletePositions(first, position{first.FilePath(), 3}, position{first.FilePath(), 59})

	res := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0]
	assert.Equal(t, slices.Concat(rows[:3], rows[4:59], rows[60:]), orderedRows(t, e.Load(), res.Outputs, false))
}

func TestFixedLengthDeltas_InEqualityDeletes(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.DecimalTypeOf(38, 10)}), *iceberg.UnpartitionedSpec, nil)
	rec, err := rewritetest.CorpusBatch(e.Load().Schema(), "none", 5, 1)
	require.NoError(t, err)
	raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v1", Encoding: "plain", Codec: "none"}, rec)
	require.NoError(t, err)
	for range 6 {
		e.addRawFile(raw, 5)
	}

	deletes := e.writeRawFile(rewriteWithParquetGo(t, rewritetest.Cell{Version: "v2", Encoding: "prefixed", Codec: "none"}, raw), 5)
	b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentEqDeletes, deletes.FilePath(), iceberg.ParquetFile, nil, nil, nil, 5, deletes.FileSizeBytes())
	require.NoError(t, err)
	b.EqualityFieldIDs([]int{1})
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.NewRowDelta(nil).AddDeletes(b.Build()).Commit(t.Context()))
	})

	out := e.compact(planner.Options{}, Options{Verify: true})
	assert.EqualValues(t, 30, sumRows(out.results).RowsDeleted)
}

// When a compressed page is marked as uncompressed, iceberg-go reads the compressed bytes as
// values. It reports no error if there are enough bytes.
func TestRewrite_SkipsMislabeledCompression(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	withIDs, err := table.SchemaToArrowSchemaWithOptions(localtable.IDStringSchema, table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	rec := array.NewRecordBatch(withIDs, localtable.BatchJSON(t, e.Load(), `{"id":1,"s":"a"}`, `{"id":2,"s":"b"}`).Columns(), 2)
	raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v2", Encoding: "plain", Codec: "snappy"}, rec)
	require.NoError(t, err)
	raw, err = rewritetest.EditMetadata(raw, func(h *parquet.PageHeader) { h.DataV2.IsCompressed = new(false) },
		func(m *parquet.FileMetaData) { m.CreatedBy = "parquet-cpp version 1.5.1-SNAPSHOT" })
	require.NoError(t, err)
	for range 6 {
		e.addRawFile(raw, 2)
	}

	e.requireGroupSkipped("compressed pages marked as uncompressed")
}
