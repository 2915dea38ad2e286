package planner

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/rowsort"
)

// planSorted plans a sort into files of 1000 bytes.
func planSorted(t *testing.T, tbl *table.Table, entries []*snapshot.Entry, sortBytes int64) *Plan {
	t.Helper()
	return planEntries(t, tbl, entries, Options{SortBy: "id", TargetFileSize: 1000, MaxGroupBytes: 2000, MaxSortBytes: sortBytes})
}

func TestPlan_MaxSortBytes(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	entries := dataEntries(t, tbl, slices.Repeat([]int64{200}, 200)...)

	whole := planSorted(t, tbl, entries, mib)
	require.Len(t, whole.Groups, 1)
	require.Zero(t, whole.SplitSort)
	require.Equal(t, SplitSort{Partitions: 1, MaxGroups: 4}, planSorted(t, tbl, entries, 10_000).SplitSort)
	require.Len(t, planSorted(t, tbl, entries, 1).Groups, 20, "MaxGroupBytes is the minimum")

	packed := planEntries(t, tbl, entries, Options{TargetFileSize: 1000, MaxGroupBytes: 2000, MaxSortBytes: mib})
	require.Len(t, packed.Groups, 20)
	require.Zero(t, packed.SplitSort)
}

func TestPlan_SpillBytes(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	groupSizes := func(sortBy string, spillBytes int64, sizes ...int64) (counts []int) {
		o := Options{SortBy: sortBy, TargetFileSize: 1000, MaxGroupBytes: 2000, SpillBytes: spillBytes}
		for _, g := range planEntries(t, tbl, dataEntries(t, tbl, sizes...), o).Groups {
			counts = append(counts, len(g.Files))
		}
		return counts
	}
	six := slices.Repeat([]int64{100}, 6)

	require.Equal(t, []int{6}, groupSizes("id", 600, six...))
	require.Equal(t, []int{3, 3}, groupSizes("id", 300, six...))
	require.Equal(t, []int{4}, groupSizes("id", 400, 100, 100, 100, 100, 400), "a single file gains nothing")
	require.Equal(t, []int{6}, groupSizes("id", 100, six...), "the sort reports the space that it needs")
	require.Equal(t, []int{6}, groupSizes("", 300, six...), "only a sort needs space")
	require.Empty(t, groupSizes("id", 300, 100, 100, 100, 100), "little space is no reason to rewrite")
}

func noDeletes(snapshot.File) bool { return false }

func TestRequeue_MovesThenSplitsThenGivesUp(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	p := planEntries(t, tbl, dataEntries(t, tbl, slices.Repeat([]int64{10}, 12)...), Options{TargetFileSize: 1000, MaxGroupBytes: 60})
	require.Len(t, p.Groups, 2)
	busy, idle := p.Groups[0], p.Groups[1]

	require.True(t, p.Requeue(busy, noDeletes))
	require.Equal(t, idle, p.Groups[0])
	require.Equal(t, busy.Files, p.Groups[1].Files)

	require.True(t, p.Requeue(busy, func(f snapshot.File) bool { return f.Entry == busy.Files[0].Entry }))
	require.Len(t, p.Groups, 3)
	require.NotEqual(t, p.Groups[1].ID, p.Groups[2].ID)
	require.Equal(t, busy.Files[1:], slices.Concat(p.Groups[1].Files, p.Groups[2].Files))

	require.False(t, p.Requeue(p.Groups[2], noDeletes))
	require.Len(t, p.Groups, 2)
}

func TestRequeue_OmitsPartsWithoutOverlap(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	p := planSorted(t, tbl, dataEntries(t, tbl, slices.Repeat([]int64{200}, 10)...), mib)

	// The first file overlaps all others, which are disjoint.
	ranges := []rowsort.Range{{Low: "a", High: "z"}, {Low: "b", High: "c"}, {Low: "d", High: "e"}, {Low: "f", High: "g"}}
	var files []snapshot.File
	for i, e := range dataEntries(t, tbl, 1000, 1000, 1000, 1000) {
		files = append(files, snapshot.File{Data: e.File, Entry: e})
		p.Groups[0].marks[e.Path()] = mark{liveBytes: 1000, overlaps: true, span: ranges[i]}
	}
	p.Groups[0], _ = p.Groups[0].WithFiles(files)

	for range 2 {
		require.True(t, p.Requeue(p.Groups[0], noDeletes))
	}
	require.Len(t, p.Groups, 1)
	require.Equal(t, files[:2], p.Groups[0].Files)
}

func TestPackPartition_ShrinksToFitDeletes(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	p := planSorted(t, tbl, dataEntries(t, tbl, slices.Repeat([]int64{200}, 200)...), mib)
	g := p.Groups[0]
	for i, f := range g.Files {
		g.Files[i].Applied.Positional = []*snapshot.Entry{dataEntry(t, tbl, f.Entry.Path()+"-deletes", 100, 1000)}
	}
	g.options.Memory = MinMemory(g) - 1

	runs, memoryBound := g.packPartition()
	require.Len(t, runs, 2)
	require.True(t, memoryBound)
}

func TestPlan_ConvergesAsSortLimitVaries(t *testing.T) {
	tbl := newTestTable(t, *iceberg.UnpartitionedSpec, nil)
	random := rand.New(rand.NewPCG(1, 1))

	for range 30 {
		sizes := make([]int64, 60)
		for i := range sizes {
			sizes[i] = 1 + random.Int64N(3000)
		}

		entries, rewrites := dataEntries(t, tbl, sizes...), 0
		for run := range 20 {
			p := planSorted(t, tbl, entries, 1000<<random.IntN(8))
			rewrites += boolToInt(len(p.Groups) > 0)
			entries = simulateRewrite(t, tbl, p, run)
		}
		require.LessOrEqual(t, rewrites, 6, "sizes %v", sizes)
	}
}
