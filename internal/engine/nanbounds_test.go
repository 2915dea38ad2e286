package engine

import (
	"encoding/binary"
	"math"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
)

func TestNaNBounds_OnlyInManifests(t *testing.T) {
	double := iceberg.PrimitiveTypes.Float64
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "d", Type: double},
		iceberg.NestedField{ID: 2, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 3, Name: "x", Type: double}}}},
		iceberg.NestedField{ID: 4, Name: "l", Type: &iceberg.ListType{ElementID: 5, Element: iceberg.PrimitiveTypes.Float32}},
	)
	row := func(v string) string { return `{"d":` + v + `,"st":{"x":` + v + `},"l":[` + v + `]}` }
	bounds := func(v float64) map[int][]byte {
		raw := binary.LittleEndian.AppendUint64(nil, math.Float64bits(v))
		return map[int][]byte{1: raw, 3: raw}
	}

	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetRowGroupLimitKey: "2"})
	nan := row(`"NaN"`)
	e.AppendJSON(nan, row("1"), row("2"), row("3"), nan, nan, row("4"), nan)
	const groupWithoutNaNs = 1

	for range 2 { // The second pass rewrites the output of the first.
		res := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{})[0]
		df := res.Outputs[0]
		assert.Equal(t, bounds(1), df.LowerBoundValues())
		assert.Equal(t, bounds(4), df.UpperBoundValues())
		assert.Equal(t, map[int]int64{1: 4, 3: 4}, df.NaNValueCounts())

		footer := footerOf(t, df)
		require.Len(t, footer.RowGroups, 4)
		assert.NotNil(t, footer.KeyValueMetadata().FindValue("iceberg.schema"))
		for i, group := range footer.RowGroups {
			for _, chunk := range group.Columns {
				s := chunk.MetaData.Statistics
				assert.False(t, s.IsSetMinValue() || s.IsSetMaxValue() || s.IsSetMin() || s.IsSetMax(), "row group %d", i)
				assert.Equal(t, i == groupWithoutNaNs, chunk.IsSetColumnIndexOffset(), "row group %d", i)
				assert.True(t, s.IsSetNullCount() && chunk.IsSetOffsetIndexOffset(), "row group %d", i)
			}
		}

		inputs, _ := e.Files()
		e.Commit(func(tx *table.Transaction) {
			require.NoError(t, tx.ReplaceDataFilesWithDataFiles(t.Context(), inputs, res.Outputs, nil))
		})
	}
}
