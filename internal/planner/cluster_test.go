package planner

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/rowsort"
)

func TestClustering_IsJudgedByBounds(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	o := Options{ClusterBy: "id, s", TargetFileSize: 1000, MaxOverlap: 6}
	span := func(low, high int) rowsort.Range {
		return rowsort.Range{Low: fmt.Sprintf("%04d", low), High: fmt.Sprintf("%04d", high), Known: true}
	}
	wide := func(i int) rowsort.Range { return span(i*27%64, 9000+i*11%64) }
	slot := func(i int) rowsort.Range { return span(100*i, 100*i+99) }

	for name, test := range map[string]struct {
		ranges    func(file int) []rowsort.Range
		commits   int
		wantFiles int
	}{
		"an unclustered load":       {func(i int) []rowsort.Range { return []rowsort.Range{wide(i), wide(i + 5)} }, 1, 64},
		"sorted by only one column": {func(i int) []rowsort.Range { return []rowsort.Range{slot(i), wide(i)} }, 1, 64},
		"copy-on-write updates":     {func(i int) []rowsort.Range { return []rowsort.Range{slot(i % 8), slot(i / 8)} }, 32, 0},
	} {
		t.Run(name, func(t *testing.T) {
			plan := func(suffix string) *Plan {
				var entries []*snapshot.Entry
				for i := range 64 {
					e := dataEntry(t, tbl, fmt.Sprint(i, suffix), 1000, int64(i%test.commits))
					e.Ranges = test.ranges(i)
					entries = append(entries, e)
				}
				return planEntries(t, tbl, entries, o)
			}

			groups := plan(".parquet").Groups
			require.Len(t, entriesOf(groups), test.wantFiles)
			for _, g := range groups {
				require.Empty(t, plan(g.OutputSuffix()).Groups, "outputs are not clustered again, whatever their bounds")
			}
		})
	}
}
