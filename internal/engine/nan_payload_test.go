package engine

import (
	"math"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

// appendNaNPayloads appends a file of n rows that cycles through the given NaNs in top-level
// columns, a struct and a list.
func (e *fixture) appendNaNPayloads(from, n int, nans ...float64) {
	e.T.Helper()
	b := e.NewRecordBuilder()
	defer b.Release()

	for i := from; i < from+n; i++ {
		nan := nans[i/3%len(nans)]
		v := []float64{nan, 1.5, math.Inf(-1)}[i%3]
		b.Field(0).(*array.Int64Builder).Append(int64(i))
		b.Field(1).(*array.Float64Builder).Append(v)
		b.Field(2).(*array.Float32Builder).Append(math.Float32frombits(uint32(math.Float64bits(nan)>>32) | 0x7ff00000))
		st := b.Field(3).(*array.StructBuilder)
		st.Append(true)
		st.FieldBuilder(0).(*array.Float64Builder).Append(v)
		l := b.Field(4).(*array.ListBuilder)
		l.Append(true)
		l.ValueBuilder().(*array.Float64Builder).AppendValues([]float64{v, 1}, nil)
		for k := 5; k < b.Schema().NumFields(); k++ {
			b.Field(k).AppendNull()
		}
	}
	e.AppendBatch(b.NewRecordBatch())
}

// NaNs keep their sign and payload, with or without sorting. The second bit pattern may appear in
// the first batch or after some outputs are complete.
func TestRewrite_PreservesNaNPayloads(t *testing.T) {
	testenv.SkipIfShort(t)
	negative := math.Float64frombits(0xfff8000000000000)
	variant := iceberg.NestedField{ID: 9, Name: "v", Type: iceberg.VariantType{}}
	for name, c := range map[string]struct {
		schema *iceberg.Schema
		props  iceberg.Properties
		o      planner.Options
	}{
		"bin-packed":     {nanSchema(), nil, planner.Options{}},
		"sorted":         {nanSchema(), iceberg.Properties{"write.parquet.dict-encoding-enabled.column.l.element": "true"}, planner.Options{SortBy: "d, id"}},
		"with a variant": {nanSchema(variant), iceberg.Properties{"format-version": "3"}, planner.Options{}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, c.schema, *iceberg.UnpartitionedSpec, c.props)
			e.Commit(func(tx *table.Transaction) {
				require.NoError(t, tx.SetProperties(iceberg.Properties{table.ParquetRowGroupLimitKey: "200"}))
			})
			setDictionaryEnabled := func(value string) { // Dictionary encoding collapses distinct NaNs.
				e.Commit(func(tx *table.Transaction) {
					require.NoError(t, tx.SetProperties(iceberg.Properties{"parquet.enable.dictionary": value}))
				})
			}

			setDictionaryEnabled("false")
			e.appendNaNPayloads(0, 600, math.NaN())
			e.appendNaNPayloads(600, 600, math.NaN())
			e.appendNaNPayloads(1200, 600, math.NaN(), negative)
			e.appendNaNPayloads(1800, 600, negative)
			setDictionaryEnabled("true")

			data, _ := e.Files()
			var deleted []position
			for _, df := range data {
				deleted = append(deleted, position{df.FilePath(), 1})
			}
			if c.props["format-version"] == "" {
				e.deletePositions(data[0], deleted...)
			} else {
				e.commitDeletionVectors(deleted...)
			}

			c.o.RewriteAll, c.o.TargetFileSize = true, data[0].FileSizeBytes()
			done := e.compactAndCompare(c.o, Options{Verify: true})
			require.Len(t, done.results, 1)
			if c.o.SortBy == "" {
				require.Greater(t, len(done.results[0].Outputs), 1, "an output must be complete before the second bit pattern appears")
			}

			recs := readBatches(t, done.tbl, done.results[0].Outputs...)
			patterns := make(map[uint64]int)
			for _, rec := range recs {
				for _, v := range rec.Column(1).(*array.Float64).Values() {
					if math.IsNaN(v) {
						patterns[math.Float64bits(v)]++
					}
				}
			}
			assert.Equal(t, map[uint64]int{math.Float64bits(math.NaN()): 500, math.Float64bits(negative): 300}, patterns)
			onDisk, _ := e.Files()
			assert.Len(t, onDisk, len(done.results[0].Outputs))
		})
	}
}
