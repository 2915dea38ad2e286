package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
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

	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// pagedRows is the row count of a file with many pages.
const pagedRows = 12_000

func pagedSchema() *iceberg.Schema {
	p := iceberg.PrimitiveTypes
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64},
		iceberg.NestedField{ID: 2, Name: "word", Type: p.String},
		iceberg.NestedField{ID: 3, Name: "few", Type: p.String},
		iceberg.NestedField{ID: 4, Name: "d", Type: p.Float64},
		iceberg.NestedField{ID: 5, Name: "l", Type: &iceberg.ListType{ElementID: 6, Element: p.Int64}},
		iceberg.NestedField{ID: 7, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: 8, Name: "x", Type: p.Int32}, {ID: 9, Name: "y", Type: iceberg.DecimalTypeOf(20, 2)}}}},
	)
}

// addPagedSeries adds a file with many pages, whose boundaries differ between columns.
func (e *fixture) addPagedSeries(from, n int, props ...parquet.WriterProperty) {
	e.T.Helper()
	var rows []string
	for i := from; i < from+n; i++ {
		list := []string{"null", "[]", fmt.Sprintf("[%d,null]", i), fmt.Sprintf("[%d,%d,%d,%d]", i, i+1, i*7, -i)}[i%4]
		st := fmt.Sprintf(`{"x":%d,"y":"%d.25"}`, i%1000, i*31)
		if i%6 == 0 {
			st = "null"
		}
		rows = append(rows, fmt.Sprintf(`{"id":%d,"word":"word %d of the file","few":"f%d","d":%d.5,"l":%s,"st":%s}`, i, (i*7919)%pagedRows, i%5, i%4000, list, st))
	}
	e.addPagedFile(rows, props...)
}

// addPagedFile adds a file whose PLAIN pages are just large enough to be moved.
func (e *fixture) addPagedFile(rows []string, props ...parquet.WriterProperty) {
	e.T.Helper()
	arrowSchema, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(e.T, err)
	n := int64(len(rows))
	rec := array.NewRecordBatch(arrowSchema, localtable.BatchJSON(e.T, e.Load(), rows...).Columns(), n)

	var raw bytes.Buffer
	props = append([]parquet.WriterProperty{parquet.WithDataPageSize(20 << 10), parquet.WithBatchSize(100)}, props...)
	require.NoError(e.T, pqarrow.WriteTable(array.NewTableFromRecords(arrowSchema, []arrow.RecordBatch{rec}), &raw, n,
		parquet.NewWriterProperties(props...), pqarrow.NewArrowWriterProperties(pqarrow.WithAllocator(memory.DefaultAllocator))))
	e.addRawFile(raw.Bytes(), n)
}

// When deletes affect only some pages, rows and metrics are still exact. The cases
// include deleting a column's minimum and maximum, and deleting whole pages.
func TestSplice_CopiesPagesWithoutDeletes(t *testing.T) {
	testenv.Integration(t)
	middle, ends, many, spread := []int64{pagedRows / 2}, []int64{0, pagedRows - 1}, firstPositions(3000), []int64{5, 1023, 1024, 1025, 7000, 11_999}
	plain := parquet.WithDictionaryDefault(false)

	for name, c := range map[string]struct {
		props      []parquet.WriterProperty
		deleteSets [][]int64
		movable    bool // Dictionary-encoded pages of a chunk with deletes are not.
	}{
		"v1":           {[]parquet.WriterProperty{parquet.WithDataPageVersion(parquet.DataPageV1), plain}, [][]int64{middle, ends}, true},
		"v2":           {[]parquet.WriterProperty{parquet.WithDataPageVersion(parquet.DataPageV2), plain}, [][]int64{many, spread}, true},
		"dictionaries": {[]parquet.WriterProperty{parquet.WithDataPageVersion(parquet.DataPageV2)}, [][]int64{ends, many}, false},
		"page index":   {[]parquet.WriterProperty{parquet.WithDataPageVersion(parquet.DataPageV1), parquet.WithPageIndexEnabled(true), plain}, [][]int64{spread}, true},
	} {
		for _, positions := range c.deleteSets {
			t.Run(fmt.Sprintf("%s-%d", name, len(positions)), func(t *testing.T) {
				t.Parallel()
				e := newFixture(t, pagedSchema(), *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetCompressionKey: "uncompressed"})
				e.addPagedSeries(0, pagedRows, c.props...)
				e.addPagedSeries(pagedRows, 100, c.props...)

				data, _ := e.Files()
				target := data[0]
				if target.Count() < pagedRows {
					target = data[1]
				}
				var deleted []position
				for _, pos := range positions {
					deleted = append(deleted, position{target.FilePath(), pos})
				}
				e.deletePositions(target, deleted...)

				res := e.compareWithInputs()
				assert.EqualValues(t, pagedRows+100-len(positions), res.RowsOut)
				assert.Positive(t, res.Pages.Encoded)
				if c.movable {
					assert.Positive(t, res.Pages.Moved)
				}
			})
		}
	}
}

// Deleted values must not survive in any output or manifest entry, even in a dictionary or a bound.
func TestSplice_ErasesDeletedValues(t *testing.T) {
	testenv.Integration(t)
	for name, props := range map[string][]parquet.WriterProperty{
		"dictionaries": {parquet.WithDataPageVersion(parquet.DataPageV2)}, "plain": {parquet.WithDictionaryDefault(false)},
		"page index": {parquet.WithPageIndexEnabled(true)},
	} {
		for _, secret := range []string{"a secret", "word 110, a secret", "x secret"} { // minimum, middle, maximum
			t.Run(name+", "+secret, func(t *testing.T) {
				t.Parallel()
				e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
					iceberg.NestedField{ID: 2, Name: "word", Type: iceberg.PrimitiveTypes.String}), *iceberg.UnpartitionedSpec,
					iceberg.Properties{"write.parquet.compression-codec": "uncompressed"})
				rows := make([]string, 5*pagedRows)
				for i := range rows {
					rows[i] = fmt.Sprintf(`{"id":%d,"word":"word %d"}`, i, 100+i/4%1000)
				}
				e.addPagedFile(rows[:100], props...)
				rows[pagedRows] = fmt.Sprintf(`{"id":%d,"word":%q}`, pagedRows, secret)
				e.addPagedFile(rows, props...)
				data, _ := e.Files()
				target := slices.MaxFunc(data, func(a, b iceberg.DataFile) int { return cmp.Compare(a.Count(), b.Count()) })
				e.deletePositions(target, position{target.FilePath(), pagedRows})

				res := e.compareWithInputs()
				assert.Positive(t, res.Pages.Encoded)
				if name == "plain" {
					assert.Positive(t, res.Pages.Moved)
				}
				for _, df := range res.Outputs {
					raw, err := os.ReadFile(strings.TrimPrefix(df.FilePath(), "file://"))
					require.NoError(t, err)
					assert.True(t, bytes.Contains(raw, []byte("word 110")))
					assert.False(t, bytes.Contains(raw, []byte(secret)))
					assert.NotContains(t, string(slices.Concat(df.LowerBoundValues()[2], df.UpperBoundValues()[2])), "secret")
				}
			})
		}
	}
}
