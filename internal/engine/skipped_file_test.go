package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
)

// A skipped file keeps the delete files that it shares with its group. The rest of the group is
// rewritten, and the row counts still add up.
func TestRewrite_SkipsOneFileOfGroup(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	id := arrowField(1, "id", arrow.PrimitiveTypes.Int64)
	for i := range 6 {
		f := externalFile{fields: []arrow.Field{id}, rows: []string{fmt.Sprintf(`{"id":%d}`, 10*i), fmt.Sprintf(`{"id":%d}`, 10*i+1)}}
		if i == 3 {
			f.count = func(n int64) int64 { return n - 1 }
		}
		e.addFile(f)
	}

	data, _ := e.Files()
	var miscounted iceberg.DataFile
	var positions []position
	for _, df := range data {
		positions = append(positions, position{df.FilePath(), 1})
		if df.Count() == 1 {
			miscounted = df
		}
	}
	e.deletePositions(miscounted, positions...)
	e.DeleteByColumn(1, `{"id":20}`)
	require.Len(t, e.rows(), 5)

	planned := e.plan(planner.Options{})
	require.NoError(t, Inspect(t.Context(), e.Load(), planned))
	require.Len(t, planned.Groups, 1)
	assert.Len(t, planned.Groups[0].Files, 5)
	assert.Equal(t, "too many deletes in 5 of 5 files", planned.Groups[0].Reason)

	out := e.compactAndCompare(planner.Options{}, Options{})
	require.Len(t, out.results, 1)
	assert.Equal(t, planned.Skipped, SkipReasons(out.results[0].Skipped, error.Error))
	require.Len(t, out.results[0].Skipped, 1)
	assert.Equal(t, miscounted.FilePath(), out.results[0].Skipped[0].File.FilePath())
	assert.EqualValues(t, []int64{10, 6, 4}, []int64{sumRows(out.results).RowsIn, sumRows(out.results).RowsDeleted, sumRows(out.results).RowsOut})
	assert.Empty(t, out.check.UnusedDeletes, "both delete files apply to the skipped file")

	data, deletes := e.Files()
	assert.Len(t, data, 2)
	assert.Len(t, deletes, 2)
	assert.Contains(t, strings.Join(e.rows(), "\n"), "id=30/false s=(null)/true")

	// The equality delete makes the skipped file a candidate again, but the output is not rewritten with it.
	planned = e.plan(planner.Options{})
	require.NoError(t, Inspect(t.Context(), e.Load(), planned))
	assert.Empty(t, planned.Groups)
}
