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
	"compactor/internal/planner/tableplan"
)

// newThreePartitionTable creates a table with 3, 4 and 5 two-row files in partitions a, b and c.
func newThreePartitionTable(t *testing.T) *fixture {
	t.Helper()
	sc := iceberg.NewSchema(0, idStringSchema.Field(0), idStringSchema.Field(1), iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String})
	e := newFixture(t, sc, iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}}), nil)
	id := 0
	for n, p := range []string{"a", "b", "c"} {
		for range 3 + n {
			e.appendJSON(fmt.Sprintf(`{"id":%d,"s":"x","p":%q}`, id, p), fmt.Sprintf(`{"id":%d,"s":null,"p":%q}`, id+1, p))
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

func TestPlan_FileSelection(t *testing.T) {
	e := newThreePartitionTable(t)
	for name, c := range map[string]struct {
		o      planner.Options
		want   []string
		reason string
	}{
		"all":                   {o: planner.Options{}, want: []string{"p=c:5", "p=b:4", "p=a:3"}},
		"by partition":          {o: planner.Options{Where: "p in ('a', 'b')"}, want: []string{"p=b:4", "p=a:3"}},
		"by bounds":             {o: planner.Options{Where: "id >= 4 and id < 8"}, want: []string{"p=a:1", "p=b:1"}},
		"no match":              {o: planner.Options{Where: "p = 'z'"}, reason: `no file to rewrite among the 0 of 12 that may match "p = 'z'"`},
		"unknown column":        {o: planner.Options{Where: "q = 'z'"}, reason: `where "q = 'z'": character 1: the table has no column q`},
		"smallest first":        {o: planner.Options{JobOrder: planner.OrderFilesAsc}, want: []string{"p=a:3", "p=b:4", "p=c:5"}},
		"file limit":            {o: planner.Options{MaxFiles: 7}, want: []string{"p=c:5", "p=b:2"}},
		"file limit too low":    {o: planner.Options{MaxFiles: 1}, reason: "no group is worth rewriting within the limit of 1 data file (--max-files-to-rewrite)"},
		"active partitions":     {o: planner.Options{MinPartitionIdle: time.Hour}, reason: "skipped 3 active partitions written to in the last 1h0m0s"},
		"active over threshold": {o: planner.Options{MinPartitionIdle: time.Hour, ActivePartitionThreshold: 5}, want: []string{"p=c:5"}},
		"idle partitions":       {o: planner.Options{MinPartitionIdle: time.Nanosecond}, want: []string{"p=c:5", "p=b:4", "p=a:3"}},
	} {
		t.Run(name, func(t *testing.T) {
			c.o.MinInputFiles = 2
			if name == "by bounds" {
				c.o.RewriteAll = true
			}

			p, err := tableplan.New(t.Context(), e.load(), c.o)
			require.NoError(t, err)
			assert.ElementsMatch(t, c.want, plannedGroups(p))
			if name != "by bounds" {
				assert.Equal(t, c.want, plannedGroups(p))
			}
			if c.reason != "" {
				assert.Equal(t, c.reason, p.Reason)
			}
		})
	}

	out := e.compactAndCompare(planner.Options{MinInputFiles: 2, Where: "p = 'b'"}, Options{})
	require.Len(t, out.results, 1)
	data, _ := e.files()
	require.Len(t, data, 3+1+5)
}

// The columns' types are promoted after the first files are written.
func TestWhere_TypePromotion(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "i", Type: p.Int32}, iceberg.NestedField{ID: 2, Name: "f", Type: p.Float32}, iceberg.NestedField{ID: 3, Name: "s", Type: p.String})
	specOnI := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "i", Transform: iceberg.IdentityTransform{}})

	for name, spec := range map[string]iceberg.PartitionSpec{"no partitions": *iceberg.UnpartitionedSpec, "partitions": specOnI} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, sc, spec, nil)
			for i := range 3 {
				e.appendJSON(fmt.Sprintf(`{"i":%d,"f":1.5,"s":"%[1]d"}`, i))
			}
			e.updateSchema(promoteColumn("i", p.Int64))
			e.updateSchema(promoteColumn("f", p.Float64))
			e.appendJSON(`{"i":5000000000,"f":1.5,"s":"3"}`)

			for where, want := range map[string]int{"i = 1": 4, "not (i = 1 or f < 0)": 4, "i > 0 and s < '2'": 2, "s = '3'": 1, "i is null": 0} {
				tbl := e.load()
				condition, err := filter.Parse(where, tbl.Schema(), time.Now())
				require.NoError(t, err)
				files, err := filter.MatchingPaths(t.Context(), tbl, condition)
				require.NoError(t, err)
				assert.Len(t, files, want, where)
			}
		})
	}
}

// In Spark SQL, NaN equals itself and is greater than any number. Column bounds exclude NaN.
func TestWhere_NaN(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "d", Type: p.Float64},
		iceberg.NestedField{ID: 2, Name: "f", Type: p.Float32}, iceberg.NestedField{ID: 3, Name: "p", Type: p.String})
	e := newFixture(t, sc, iceberg.NewPartitionSpec(iceberg.PartitionField{
		SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{},
	}), nil)
	e.appendJSON(`{"d":"NaN","f":"NaN","p":"nan"}`, `{"d":1,"f":1,"p":"both"}`, `{"d":"NaN","f":"NaN","p":"both"}`,
		`{"d":2,"f":2,"p":"number"}`, `{"p":"null"}`)
	e.rewrite(planner.Options{RewriteAll: true}) // iceberg-go does not count NaN.
	tbl := e.load()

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

// A compaction does not count as a write to a partition, even after snapshot expiration.
func TestPlan_CompactedPartitionsStayIdle(t *testing.T) {
	sc := iceberg.NewSchema(0, idStringSchema.Field(0), idStringSchema.Field(1), iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String})
	e := newFixture(t, sc, iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}}), nil)
	for _, p := range []string{"old", "new"} {
		for i := range 6 {
			e.appendJSON(fmt.Sprintf(`{"id":%d,"s":"x","p":%q}`, i, p))
		}
	}

	snapshots := e.load().Metadata().Snapshots()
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

	e.commit(func(tx *table.Transaction) {
		require.NoError(t, tx.ExpireSnapshots(table.WithOlderThan(0), table.WithRetainLast(1), table.WithPostCommit(false)))
	})
	require.Equal(t, []string{"p=new:6", "p=old:2"}, plannedGroups(e.plan(o)), "no remaining snapshot wrote to either partition")

	e.appendJSON(`{"id":7,"s":"x","p":"new"}`)
	o.Now = time.Now()
	require.Equal(t, []string{"p=old:2"}, plannedGroups(e.plan(o)))
}

// A few wide rows are split at the target file size, so a second run has nothing to do.
func TestRewrite_SplitsWideRowsBySize(t *testing.T) {
	for name, o := range map[string]planner.Options{"unsorted": {}, "sorted": {SortBy: "id"}} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
			o.TargetFileSize = 1 << 20
			e.appendPadded(1, 300, 32<<10, 1)

			e.compact(o, Options{Engine: EngineGeneral})
			data, _ := e.files()
			assert.GreaterOrEqual(t, len(data), 6)
			assert.Empty(t, e.plan(o).Groups)
		})
	}
}
