package planner

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/parquet/rowsort"
)

func TestQuietPartition_LosesDeletedRows(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(2)
	r.commit(time.Hour)
	r.addPositions("0", r.entries[0].Path(), r.entries[0].File.Count()/5)
	r.addPositions("0", r.entries[1].Path(), r.entries[1].File.Count()/50)
	require.Zero(t, r.run())

	r.commit(quietPeriod)
	r.options.DeleteRatioThreshold = 0.8
	require.Zero(t, r.run())
	r.options.DeleteRatioThreshold = 0
	require.Equal(t, 1, r.run())
	_, p := r.plan()
	require.Contains(t, p.Reason, "waiting: 1.9% of a file is deleted; it is rewritten at about 9%")
}

func TestPlan_RewritesOnlyForAGain(t *testing.T) {
	for name, c := range map[string]struct {
		sizes           []float64 // in targets
		want, onRequest int       // rewritten files
	}{
		"two halves":               {[]float64{0.45, 0.45}, 0, 2},
		"many medium files":        {slices.Repeat([]float64{0.5}, 8), 0, 8},
		"two fifths":               {[]float64{0.2, 0.2}, 0, 2},
		"five fifths":              {slices.Repeat([]float64{0.2}, 5), 5, 5},
		"two tiny files":           {[]float64{0.01, 0.01}, 2, 2},
		"tiny files next to large": {[]float64{0.45, 0.45, 0.01, 0.01, 0.01, 0.01, 0.01}, 5, 7},
		"an oversized file":        {[]float64{3}, 0, 1},
	} {
		for requireGain, want := range map[bool]int{true: c.want, false: c.onRequest} {
			r := newReplay(t, false)
			r.options.RequireGain = requireGain
			r.commit(0)
			for _, size := range c.sizes {
				r.ingest(0, 1, size)
			}
			r.commit(quietPeriod)
			require.Equal(t, want, r.run(), name)
		}
	}
}

func TestPlan_AppliesDeclaredOrderToMediumFiles(t *testing.T) {
	const third = replayTarget / 3
	for name, c := range map[string]struct {
		tableIsSorted               bool
		sortBy, clusterBy, strategy string
		size                        int64
		suffix                      string
		orderID                     int
		want                        int // rewritten files
	}{
		"the table's order":        {tableIsSorted: true, size: third, want: 6},
		"the policy's order":       {sortBy: "id", size: third, want: 6},
		"clustering":               {clusterBy: "id, s", size: third, want: 6},
		"sorted in another order":  {tableIsSorted: true, sortBy: "id DESC", size: third, orderID: 1, want: 6},
		"sorted by the writer":     {tableIsSorted: true, size: third, orderID: 1},
		"earlier outputs":          {sortBy: "id", size: third, suffix: MergedSuffix},
		"full-size files":          {tableIsSorted: true, size: replayTarget},
		"the order is not applied": {tableIsSorted: true, strategy: sortorder.StrategyBinpack, size: third},
		"no order":                 {size: third},
	} {
		r := newReplay(t, false)
		r.options.SortBy = c.sortBy
		r.options.ClusterBy = c.clusterBy
		r.options.Strategy = c.strategy
		if c.tableIsSorted {
			order, err := table.NewSortOrder(1, []table.SortField{
				{SourceIDs: []int{1}, Transform: iceberg.IdentityTransform{}, Direction: table.SortASC, NullOrder: table.NullsFirst},
			})
			require.NoError(t, err)
			r.meta, err = table.NewMetadata(idStringSchema, new(r.meta.PartitionSpec()), order, r.meta.Location(), nil)
			require.NoError(t, err)
		}

		r.commit(0)
		for range 6 {
			e := r.add(iceberg.EntryContentData, "0", c.suffix, c.size/rowBytes, func(b *iceberg.DataFileBuilder) { b.SortOrderID(c.orderID) })
			e.Ranges = slices.Repeat([]rowsort.Range{{Low: "0", High: "9999", Known: true}}, 1+strings.Count(c.clusterBy, ","))
		}
		require.Equal(t, c.want, r.run(), name)
		if c.clusterBy == "" { // The outputs of a replay have one range.
			r.commit(quietPeriod)
			require.Zero(t, r.run(), name)
		}
	}
}

func TestPlan_LeavesMediumFilesWithDisjointRanges(t *testing.T) {
	r := newReplay(t, true)
	for _, i := range r.random.Perm(12) {
		r.commit(time.Hour)
		r.addData("0", ".parquet", replayTarget/3, float64(100*i), float64(100*i+100))
		require.Zero(t, r.run())
	}

	r.ingest(0, 5, 0.01)
	require.Equal(t, 5, r.run(), "only the tiny files")
	require.Zero(t, r.run())

	r.addData("0", ".parquet", replayTarget/3, 50, 350)
	require.Equal(t, 6, r.run(), "the new file, the four that it overlaps, and the small output")
}

func TestPlan_AdvisesMergingOnlyIfThereAreSmallFiles(t *testing.T) {
	for size, advises := range map[float64]bool{0.4: true, 1: false, 3: false} {
		r := newReplay(t, false)
		r.commit(0)
		r.ingest(0, 2, 2*size)
		_, p := r.plan()
		require.Equal(t, advises, strings.Contains(p.Reason, "--min-input-files 2"), p.Reason)
	}
}
