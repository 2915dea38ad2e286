package sortorder

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parquet/rowsort"
)

// Files that all hold the same single value count as one layer, because sorting cannot separate them.
func TestMeasureDepth_SingleValueFiles(t *testing.T) {
	single := func(value string) rowsort.Range {
		return rowsort.Range{Low: value, High: value, Known: true, Tight: true}
	}
	ranges := []rowsort.Range{{Low: "a", High: "c", Known: true}, {Low: "d", High: "z", Known: true}}
	for range 20 {
		ranges = append(ranges, single("z"))
	}

	mean, maxDepth, unknown := measureDepth(ranges)
	require.InDelta(t, 1.5, mean, 0.01)
	require.Equal(t, []int{2, 0}, []int{maxDepth, unknown})
}
