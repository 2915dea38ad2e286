package engine

import (
	"regexp"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
)

// overlapDepths returns the table's current overlap depths under the ordering that o selects.
func (e *fixture) overlapDepths(o planner.Options) []sortorder.Depth {
	e.T.Helper()
	overlap := newOverlap(e.Load(), o)
	data, _ := e.Files()
	for _, df := range data {
		overlap.Add(df)
	}

	out := overlap.Depths()
	require.Equal(e.T, out, e.plan(o).Overlap(e.Load()).Depths(), "the plan reports the same depths")
	return out
}

// Files overlap only within the same partition and partition spec.
func TestOverlap_Depths(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String}, iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	e := newFixture(t, sc, spec, nil)
	for _, rows := range [][2]string{
		{`{"id":0,"s":"a","p":"x"}`, `{"id":9,"s":"b","p":"x"}`},
		{`{"id":2,"s":"c","p":"x"}`, `{"id":4,"s":"d","p":"x"}`},
		{`{"id":3,"s":"e","p":"x"}`, `{"id":5,"s":"f","p":"x"}`},
		{`{"id":0,"s":"g","p":"y"}`, `{"id":9,"s":"h","p":"y"}`},
	} {
		e.AppendJSON(rows[:]...)
	}
	require.Nil(t, newOverlap(e.Load(), planner.Options{}), "the table has no sort order")

	// In partition x, the depth is 1 at ids 0 and 9, 2 at ids 2 and 5, and 3 at ids 3 and 4.
	want := []sortorder.Depth{{By: "id asc nulls first", Mean: 1.75, Max: 3, Deepest: []sortorder.PartitionDepth{
		{Name: "p=x", Files: 3, Mean: 2, Max: 3}, {Name: "p=y", Files: 1, Mean: 1, Max: 1},
	}}}
	assert.Equal(t, want, e.overlapDepths(planner.Options{SortBy: "id"}))

	clustered := e.overlapDepths(planner.Options{ClusterBy: "id, s"})
	require.Len(t, clustered, 2, "one depth per clustering column")
	assert.Equal(t, want[0], clustered[0])
	assert.Equal(t, []any{"s asc nulls first", 1.0, 1}, []any{clustered[1].By, clustered[1].Mean, clustered[1].Max})

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.UpdateSpec(true).RemoveField("p").Commit())
	})
	e.AppendJSON(`{"id":1,"s":"i","p":"x"}`, `{"id":8,"s":"j","p":"x"}`)
	got := e.overlapDepths(planner.Options{SortBy: "id"})[0]
	assert.Equal(t, []any{1.6, 3}, []any{got.Mean, got.Max}, "files of different specs do not overlap")

	// Existing files have no bounds for a new column.
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.UpdateSchema(true, false).AddColumn([]string{"new"}, iceberg.PrimitiveTypes.Int64, "", false, nil).Commit())
	})
	e.AppendJSON(`{"id":1,"s":"i","p":"x","new":1}`, `{"id":8,"s":"j","p":"x","new":2}`)
	got = e.overlapDepths(planner.Options{SortBy: "new"})[0]
	assert.Equal(t, []any{3, 5}, []any{got.Max, got.Unknown}, "files without bounds span the whole range")
}

// An empty plan for a sorted or clustered table reports the overlap depth and why it is not reduced.
func TestOverlap_Reasons(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 3 {
		e.AppendSeries(i, 100)
	}

	const depth = "; a lookup by id asc nulls first reads 2.0 files on average, and 3 at most; "
	for _, c := range []struct {
		o      planner.Options
		reason string
	}{
		{planner.Options{}, "all data files are between 1 B and 1.0 GiB (compact --min-file-size and --max-file-size)"},
		{planner.Options{SortBy: "id", MaxOverlap: 6}, depth + "the limit is 6"},
		{planner.Options{SortBy: "id"}, depth + "overlap is ignored because max_overlap is 0"},
		{planner.Options{ClusterBy: "id", MaxOverlap: 6}, "a clustered table is merged when its files form more than 6 layers"},
		{planner.Options{ClusterBy: "id", MaxOverlap: 2, MaxGroupBytes: 1}, "; 3 layers of files overlap, and merging them needs " +
			"groups of more than 1 bytes: set compact.claim_scope to commit to allow groups up to compact.max_file_group_size"},
		{planner.Options{SortBy: "id", MaxOverlap: 2, Memory: 1 << 20}, depth + "merging 3 files to lower that to 2 needs more memory (--memory)"},
	} {
		c.o.MinFileSize, c.o.MaxFileSize = 1, 1<<30
		p := e.plan(c.o)
		require.Empty(t, p.Groups)
		assert.Regexp(t, regexp.QuoteMeta(c.reason)+"$", p.Reason)
	}
}

func TestOverlap_SortsFilesWithoutBoundsOnce(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"write.metadata.metrics.default": "counts"})
	for i := range 3 {
		e.AppendSeries(i, 100)
	}

	o := planner.Options{SortBy: "id", MaxOverlap: 2, MinFileSize: 1}
	require.Len(t, e.plan(o).Groups, 1)

	// Sorting each file separately leaves the depth above the limit.
	require.Len(t, e.rewrite(planner.Options{SortBy: "id", RewriteAll: true, MaxGroupBytes: 1}), 3)
	p := e.plan(o)
	assert.Empty(t, p.Groups)
	assert.Contains(t, p.Reason, "--rewrite-all")
}

func newOverlap(tbl *table.Table, o planner.Options) *sortorder.Overlap {
	sorting, _ := sortorder.Resolve(tbl, o.Order())
	return sortorder.NewOverlap(tbl.Metadata(), sorting)
}
