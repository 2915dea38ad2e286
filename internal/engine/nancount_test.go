package engine

import (
	"maps"
	"math"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

// nanSchema returns a schema with floating-point columns at the top level, in a struct and in a list.
func nanSchema(extra ...iceberg.NestedField) *iceberg.Schema {
	return iceberg.NewSchema(0, append([]iceberg.NestedField{
		{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		{ID: 2, Name: "d", Type: iceberg.PrimitiveTypes.Float64},
		{ID: 3, Name: "f", Type: iceberg.PrimitiveTypes.Float32},
		{ID: 4, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 5, Name: "x y", Type: iceberg.PrimitiveTypes.Float64}}}},
		{ID: 6, Name: "l", Type: &iceberg.ListType{ElementID: 7, Element: iceberg.PrimitiveTypes.Float64}},
		{ID: 8, Name: "none", Type: iceberg.PrimitiveTypes.Float64},
	}, extra...)...)
}

// appendNaNs appends n rows. NaN appears in every third d, every fourth f, every fifth non-null
// struct and every list. The last column has no NaNs.
func (e *fixture) appendNaNs(from, n int) {
	e.T.Helper()
	b := e.NewRecordBuilder()
	defer b.Release()
	fillNaNs(b, from, n)
	e.AppendBatch(b.NewRecordBatch())
}

func fillNaNs(b *array.RecordBuilder, from, n int) {
	nan := func(i, period int) float64 {
		if i%period == 0 {
			return math.NaN()
		}
		return float64(i)
	}

	for i := from; i < from+n; i++ {
		b.Field(0).(*array.Int64Builder).Append(int64(i))
		b.Field(1).(*array.Float64Builder).Append(nan(i, 3))
		if i%5 == 1 {
			b.Field(2).AppendNull()
		} else {
			b.Field(2).(*array.Float32Builder).Append(float32(nan(i, 4)))
		}
		if st := b.Field(3).(*array.StructBuilder); i%2 == 0 {
			st.AppendNull()
		} else {
			st.Append(true)
			st.FieldBuilder(0).(*array.Float64Builder).Append(nan(i, 5))
		}
		l := b.Field(4).(*array.ListBuilder)
		l.Append(true)
		l.ValueBuilder().(*array.Float64Builder).AppendValues([]float64{math.NaN(), 1}, nil)
		b.Field(5).(*array.Float64Builder).Append(1)
		for k := 6; k < b.Schema().NumFields(); k++ {
			b.Field(k).AppendNull()
		}
	}
}

// countNaNs reads the outputs and returns their actual NaN counts by field ID.
func countNaNs(t *testing.T, tbl *table.Table, outputs []iceberg.DataFile) map[int]int64 {
	t.Helper()
	return nansIn(tbl.Schema(), readBatches(t, tbl, outputs...)...)
}

func nansIn(sc *iceberg.Schema, recs ...arrow.RecordBatch) map[int]int64 {
	columns := make(map[int]*columnStats)
	for _, rec := range recs {
		for i, field := range sc.Fields() {
			collectStats(columns, field, rec.Column(i), nil)
		}
	}
	return map[int]int64{2: columns[2].nans, 3: columns[3].nans, 5: columns[5].nans, 8: 0}
}

// Both compactor's writer and iceberg-go's count NaNs in every column whose metrics mode has counts.
func TestNaNCounts_AreExact(t *testing.T) {
	extra := iceberg.NestedField{ID: 9, Name: "v", Type: iceberg.VariantType{}}
	for name, c := range map[string]struct {
		schema    *iceberg.Schema
		props     iceberg.Properties
		uncounted []int
	}{
		"compactor writer":  {nanSchema(), nil, nil},
		"iceberg-go writer": {nanSchema(extra), iceberg.Properties{"format-version": "3"}, nil},
		"row lineage":       {nanSchema(), iceberg.Properties{"format-version": "3"}, nil},
		"per-column modes":  {nanSchema(), iceberg.Properties{"write.metadata.metrics.column.d": "none", "write.metadata.metrics.column.f": "counts"}, []int{2}},
		"one column only":   {nanSchema(), iceberg.Properties{"write.metadata.metrics.default": "none", "write.metadata.metrics.column.st.x y": "full"}, []int{2, 3, 8}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, c.schema, *iceberg.UnpartitionedSpec, c.props)
			for i := range 3 {
				e.appendNaNs(100*i, 60)
			}
			data, _ := e.Files()
			if c.props["format-version"] == "" {
				e.deletePositions(data[0], position{data[0].FilePath(), 0})
			}

			done := e.compactAndCompare(planner.Options{MinInputFiles: 2, SortBy: "d"}, Options{})
			require.Len(t, done.results, 1)
			outputs := done.results[0].Outputs
			require.Len(t, outputs, 1)

			want := countNaNs(t, done.tbl, outputs)
			require.Positive(t, want[2]*want[3]*want[5])
			for _, id := range c.uncounted {
				delete(want, id)
			}
			assert.Equal(t, want, outputs[0].NaNValueCounts())
		})
	}
}

func TestNaNCounts_SurviveBatches(t *testing.T) {
	e := newFixture(t, nanSchema(), *iceberg.UnpartitionedSpec, nil)
	e.addNaNFile(nanFile{rows: 20})
	e.addNaNFile(nanFile{from: 1, rows: 2}) // no NaNs
	e.addNaNFile(nanFile{rows: 20, omitted: []int{2}})
	e.addNaNFile(nanFile{rows: 20, omitted: []int{2, 3, 5, 8}})
	whole := e.plan(planner.Options{MinInputFiles: 2})
	batches := tableplan.NewBatches(planner.Options{MinInputFiles: 2, BatchFiles: 2}, t.TempDir())
	defer func() { require.NoError(t, batches.Close()) }()

	for range 2 {
		p, err := batches.Next(t.Context(), e.Load())
		require.NoError(t, err)
		require.Len(t, p.Snapshot.Data, 2)
		for _, got := range p.Snapshot.Data {
			want := whole.Snapshot.ByPath[got.Path()].NaNs
			assert.True(t, maps.Equal(want, got.NaNs), "want %v, got %v", want, got.NaNs)
		}
	}
}
