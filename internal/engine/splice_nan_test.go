package engine

import (
	"bytes"
	"maps"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

// nanFile describes a nanSchema file whose manifest entry has NaN counts.
type nanFile struct {
	from, rows   int
	rowGroupRows int64         // 0 for a single row group
	omitted      []int         // IDs of the fields whose counts the manifest omits
	overrides    map[int]int64 // incorrect counts to record, by field ID
	dictionary   bool
	pageBytes    int64 // 0 for the library's default
}

// addNaNFile adds a file to the table. Its pages are large enough to be copied verbatim, unless they
// are dictionary-encoded.
func (e *fixture) addNaNFile(f nanFile) {
	e.T.Helper()
	arrowSchema, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(e.T, err)
	b := array.NewRecordBuilder(memory.DefaultAllocator, arrowSchema)
	defer b.Release()
	fillNaNs(b, f.from, f.rows)
	rec := b.NewRecordBatch()

	counts := nansIn(e.Load().Schema(), rec)
	for _, id := range f.omitted {
		delete(counts, id)
	}
	maps.Copy(counts, f.overrides)

	if f.rowGroupRows == 0 {
		f.rowGroupRows = int64(f.rows)
	}
	var raw bytes.Buffer
	options := []parquet.WriterProperty{parquet.WithDictionaryDefault(f.dictionary)}
	if f.pageBytes > 0 {
		options = append(options, parquet.WithDataPageSize(f.pageBytes), parquet.WithBatchSize(100))
	}
	props := parquet.NewWriterProperties(options...)
	require.NoError(e.T, pqarrow.WriteTable(array.NewTableFromRecords(arrowSchema, []arrow.RecordBatch{rec}), &raw, f.rowGroupRows, props, pqarrow.DefaultWriterProps()))

	stored := e.writeRawFile(raw.Bytes(), rec.NumRows())
	builder, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentData, stored.FilePath(), iceberg.ParquetFile,
		nil, nil, nil, stored.Count(), stored.FileSizeBytes())
	require.NoError(e.T, err)
	e.Commit(func(tx *table.Transaction) {
		df := builder.NaNValueCounts(counts).Build()
		require.NoError(e.T, tx.AddDataFiles(e.T.Context(), []iceberg.DataFile{df}, nil, table.WithoutAutoNameMapping()))
	})
}

// assertSplicedNaNCounts rewrites the table and checks the output's NaN counts.
func (e *fixture) assertSplicedNaNCounts() Result {
	e.T.Helper()
	res := e.compareWithInputs()
	want := countNaNs(e.T, e.Load(), res.Outputs)
	assert.Equal(e.T, want, res.Outputs[0].NaNValueCounts())
	return res
}

func TestNaNCounts_FromManifests(t *testing.T) {
	testenv.Integration(t)
	for name, c := range map[string]struct {
		files   []nanFile
		deleted []int64 // positions in the second file
	}{
		"all counts present":       {files: []nanFile{{}, {}}},
		"two counts missing":       {files: []nanFile{{}, {omitted: []int{2, 8}}}},
		"row groups":               {files: []nanFile{{}, {rowGroupRows: 3000}}},
		"deletes":                  {files: []nanFile{{}, {}}, deleted: []int64{0, 1, 2, 12, 5999}},
		"deletes, row groups":      {files: []nanFile{{}, {rowGroupRows: 3000}}, deleted: []int64{12, 13}},
		"deletes, no counts":       {files: []nanFile{{}, {omitted: []int{2, 3, 5, 8}}}, deleted: []int64{12, 13}},
		"deletes, some counts":     {files: []nanFile{{}, {rowGroupRows: 3000, omitted: []int{2, 3}}}, deleted: []int64{12}},
		"deletes in few pages":     {files: []nanFile{{}, {rows: 12_000, pageBytes: 20 << 10}}, deleted: []int64{1, 2, 9000}},
		"few pages, no counts":     {files: []nanFile{{}, {rows: 12_000, pageBytes: 20 << 10, omitted: []int{2, 8}}}, deleted: []int64{2}},
		"row group deleted":        {files: []nanFile{{}, {rowGroupRows: 3000}}, deleted: firstPositions(3000)},
		"counts out of range":      {files: []nanFile{{}, {overrides: map[int]int64{2: 6001, 3: -1}}}},
		"count exceeds non-nulls":  {files: []nanFile{{}, {overrides: map[int]int64{3: 6000}}}},
		"count below deleted NaNs": {files: []nanFile{{}, {rowGroupRows: 3000, overrides: map[int]int64{2: 1}}}, deleted: []int64{2, 5, 8}},
		"counted from dictionary":  {files: []nanFile{{dictionary: true, omitted: []int{2, 8}}, {dictionary: true, omitted: []int{2}}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newFixture(t, nanSchema(), *iceberg.UnpartitionedSpec, nil)
			for i, f := range c.files {
				f.from = 1000 * i
				if f.rows == 0 {
					f.rows = 6000
				}
				e.addNaNFile(f)
			}

			if len(c.deleted) > 0 {
				data, _ := e.Files()
				target := data[0]
				for _, df := range data {
					if df.FilePath() > target.FilePath() {
						target = df
					}
				}
				var positions []position
				for _, pos := range c.deleted {
					positions = append(positions, position{target.FilePath(), pos})
				}
				e.deletePositions(target, positions...)
			}

			e.assertSplicedNaNCounts()
		})
	}
}

// Coalescing decompresses small pages, so their NaNs can be counted without the manifest.
func TestNaNCounts_CoalescedPages(t *testing.T) {
	e := newFixture(t, nanSchema(), *iceberg.UnpartitionedSpec, nil)
	for i := range 3 {
		e.appendNaNs(100*i, 60)
	}
	for _, df := range firstResult(e.Files()) {
		require.Empty(t, df.NaNValueCounts())
	}

	assert.Positive(t, e.assertSplicedNaNCounts().Pages.Encoded)
}

// firstPositions returns the positions 0 to n-1.
func firstPositions(n int64) (out []int64) {
	for pos := range n {
		out = append(out, pos)
	}
	return out
}

func firstResult[T, U any](a T, _ U) T { return a }

func TestNaNCounts_SchemaEvolution(t *testing.T) {
	e := newFixture(t, nanSchema(), *iceberg.UnpartitionedSpec, nil)
	for i := range 2 {
		e.addNaNFile(nanFile{from: 100 * i, rows: 6000})
	}
	e.UpdateSchema(promoteColumn("f", iceberg.PrimitiveTypes.Float64))
	e.UpdateSchema(func(u *table.UpdateSchema) {
		u.AddColumn([]string{"late"}, iceberg.PrimitiveTypes.Float32, "", false, nil)
		u.AddColumn([]string{"st", "late"}, iceberg.PrimitiveTypes.Float64, "", false, nil)
	})

	got := e.compareWithInputs().Outputs[0].NaNValueCounts()
	assert.Len(t, got, 6, "includes the two added columns")
	assert.Positive(t, got[3])
}

// If a file is split between outputs, each output has its own exact NaN counts.
func TestNaNCounts_SplitFile(t *testing.T) {
	e := newFixture(t, nanSchema(), *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetCompressionKey: "uncompressed", property.DictEnabledKey: "false"})
	e.addNaNFile(nanFile{rows: 36000, rowGroupRows: 6000})
	tbl := e.Load()
	plan := e.plan(planner.Options{RewriteAll: true, TargetFileSize: 700 << 10})

	spliced := rewriteWith(t, tbl, plan, Options{Verify: true})[0]
	require.Greater(t, len(spliced.Outputs), 1)
	for _, df := range spliced.Outputs {
		assert.Equal(t, countNaNs(t, tbl, []iceberg.DataFile{df}), df.NaNValueCounts())
	}
}
