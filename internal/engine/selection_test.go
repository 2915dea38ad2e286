package engine

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/filter"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
)

// newThreePartitionTable creates a table with 3, 4 and 5 two-row files in partitions a, b and c.
func newThreePartitionTable(t *testing.T) *fixture {
	t.Helper()
	sc := iceberg.NewSchema(0, localtable.IDStringSchema.Field(0), localtable.IDStringSchema.Field(1), iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String})
	e := newFixture(t, sc, iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}}), nil)
	id := 0
	for n, p := range []string{"a", "b", "c"} {
		for range 3 + n {
			e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"x","p":%q}`, id, p), fmt.Sprintf(`{"id":%d,"s":null,"p":%q}`, id+1, p))
			id += 2
		}
	}
	return e
}

// plannedGroups returns "partition:file count" for each group, in plan order.
func plannedGroups(p *planner.Plan) (out []string) {
	for _, g := range p.Groups {
		out = append(out, fmt.Sprintf("%s:%d", g.Partition, len(g.Files)))
	}
	return out
}

// In Spark SQL, NaN equals itself and is greater than any number. Column bounds exclude NaN.
func TestWhere_NaN(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "d", Type: p.Float64},
		iceberg.NestedField{ID: 2, Name: "f", Type: p.Float32}, iceberg.NestedField{ID: 3, Name: "p", Type: p.String})
	e := newFixture(t, sc, iceberg.NewPartitionSpec(iceberg.PartitionField{
		SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{},
	}), nil)
	e.AppendJSON(`{"d":"NaN","f":"NaN","p":"nan"}`, `{"d":1,"f":1,"p":"both"}`, `{"d":"NaN","f":"NaN","p":"both"}`,
		`{"d":2,"f":2,"p":"number"}`, `{"p":"null"}`)
	e.rewrite(planner.Options{RewriteAll: true}) // iceberg-go does not count NaN.
	tbl := e.Load()

	for where, want := range map[string][]string{
		"= 'NaN'": {"both", "nan"}, ">= 'nan'": {"both", "nan"}, "> 'NaN'": nil, "<= 'NaN'": {"both", "nan", "number"},
		"< 'NaN'": {"both", "number"}, "<> 'NaN'": {"both", "number"}, "IN (2, 'NaN')": {"both", "nan", "number"},
		"IN ('NaN')": {"both", "nan"}, "NOT IN ('NaN', 5)": {"both", "number"}, "BETWEEN 'NaN' AND 'NaN'": {"both", "nan"},
	} {
		for _, column := range []string{"d ", "f "} {
			condition, err := filter.Parse(column+where, tbl.Schema(), time.Now())
			require.NoError(t, err)
			files, err := filter.MatchingPaths(t.Context(), tbl, condition)
			require.NoError(t, err)
			var got []string
			for path := range files {
				got = append(got, strings.TrimPrefix(filepath.Base(filepath.Dir(path)), "p="))
			}
			assert.ElementsMatch(t, want, got, column+where)
		}
	}
}

// A compaction does not count as a write to a partition. A write whose snapshot has expired still does.
func TestPlan_CompactedPartitionsStayIdle(t *testing.T) {
	sc := iceberg.NewSchema(0, localtable.IDStringSchema.Field(0), localtable.IDStringSchema.Field(1), iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String})
	e := newFixture(t, sc, iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}}), nil)
	for _, p := range []string{"old", "new"} {
		for i := range 6 {
			e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"x","p":%q}`, i, p))
		}
	}

	snapshots := e.Load().Metadata().Snapshots()
	firstOfNew := time.UnixMilli(snapshots[6].TimestampMs)
	require.True(t, firstOfNew.After(time.UnixMilli(snapshots[5].TimestampMs)))
	now := firstOfNew.Add(time.Hour)
	o := planner.Options{MinInputFiles: 2, MaxFiles: 3, MinPartitionIdle: time.Hour + time.Millisecond, Now: now}

	for range 2 {
		require.Equal(t, []string{"p=old:3"}, plannedGroups(e.plan(o)))
		e.rewrite(o)
	}
	o.MaxFiles = 0
	require.Equal(t, []string{"p=old:2"}, plannedGroups(e.plan(o)))

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.ExpireSnapshots(table.WithOlderThan(0), table.WithRetainLast(1), table.WithPostCommit(false)))
	})
	require.Empty(t, plannedGroups(e.plan(o)), "the expired writes may be as recent as the oldest snapshot")

	o.Now = time.UnixMilli(e.Load().CurrentSnapshot().TimestampMs).Add(o.MinPartitionIdle)
	require.Equal(t, []string{"p=new:6", "p=old:2"}, plannedGroups(e.plan(o)))
	e.AppendJSON(`{"id":7,"s":"x","p":"new"}`)
	require.Equal(t, []string{"p=old:2"}, plannedGroups(e.plan(o)))
}

// A few wide rows are split at the target file size, so a second run has nothing to do.
func TestRewrite_SplitsWideRowsBySize(t *testing.T) {
	for name, o := range map[string]planner.Options{"unsorted": {}, "sorted": {SortBy: "id"}} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
			o.TargetFileSize = 1 << 20
			e.appendPadded(1, 300, 32<<10, 1)

			e.compact(o, Options{})
			data, _ := e.Files()
			assert.GreaterOrEqual(t, len(data), 6)
			assert.Empty(t, e.plan(o).Groups)
		})
	}
}

func TestRewrite_OnlyMatchingPartition(t *testing.T) {
	e := newThreePartitionTable(t)
	out := e.compactAndCompare(planner.Options{MinInputFiles: 2, Where: "p = 'b'"}, Options{})
	require.Len(t, out.results, 1)
	data, _ := e.Files()
	require.Len(t, data, 3+1+5)
}
