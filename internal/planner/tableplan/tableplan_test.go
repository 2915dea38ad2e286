package tableplan

import (
	"fmt"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

func plan(e *localtable.Table, o planner.Options) *planner.Plan {
	e.T.Helper()
	p, err := NewBatches(o, "").Next(e.T.Context(), e.Load())
	require.NoError(e.T, err)
	return p
}

// newThreePartitionTable creates a table with 3, 4 and 5 two-row files in partitions a, b and c.
func newThreePartitionTable(t *testing.T) *localtable.Table {
	t.Helper()
	sc := iceberg.NewSchema(0, localtable.IDStringSchema.Field(0), localtable.IDStringSchema.Field(1), iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String})
	e := localtable.New(t, sc, iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}}), nil)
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
		"file limit too low":    {o: planner.Options{MaxFiles: 1}, reason: "no group is worth rewriting within the limit of 1 data file (compact --max-files-to-rewrite)"},
		"active partitions":     {o: planner.Options{MinPartitionIdle: time.Hour}, reason: "skipped 3 active partitions written to in the last 1h0m0s (compact --min-partition-idle); a write counts as no older than the oldest snapshot"},
		"active over threshold": {o: planner.Options{MinPartitionIdle: time.Hour, ActivePartitionThreshold: 5}, want: []string{"p=c:5"}},
		"idle partitions":       {o: planner.Options{MinPartitionIdle: time.Nanosecond}, want: []string{"p=c:5", "p=b:4", "p=a:3"}},
	} {
		t.Run(name, func(t *testing.T) {
			c.o.MinInputFiles = 2
			if name == "by bounds" {
				c.o.RewriteAll = true
			}

			p, err := NewBatches(c.o, "").Next(t.Context(), e.Load())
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
}

func TestPlan_SkipsUnsupportedTables(t *testing.T) {
	for name, c := range map[string]struct {
		props  iceberg.Properties
		reason string
	}{
		"ColdFront sort key": {iceberg.Properties{"coldfront.sort-key": "nope"}, `no column "nope"`},
		"encryption":         {iceberg.Properties{"encryption.key-id": "k"}, "encrypted table"},
		"ORC":                {iceberg.Properties{"write.format.default": "orc"}, "write format is orc"},
	} {
		t.Run(name, func(t *testing.T) {
			e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
			for i := range 6 {
				e.AppendSeries(i, 1)
			}
			e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(c.props)) })

			p := plan(e, planner.Options{})
			assert.Empty(t, p.Groups)
			require.Len(t, p.Skipped, 1)
			assert.Contains(t, p.Skipped[0].Reason, c.reason)
			assert.Equal(t, 6, p.Skipped[0].Files)
			assert.Equal(t, p.Skipped[0].Reason, p.Reason)
		})
	}
}

func TestPlan_EmptyPlanReasons(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	p := plan(e, planner.Options{})
	assert.Equal(t, "the table has no snapshot", p.Reason)

	tbl := e.AppendSeries(0, 3)
	p = plan(e, planner.Options{})
	assert.Empty(t, p.Groups)
	assert.Contains(t, p.Reason, "no partition has 5 or more small files")
	assert.Equal(t, tbl.CurrentSnapshot().SnapshotID, p.SnapshotID)
	assert.Equal(t, snapshot.Totals{Files: 1, SmallFiles: 1, Bytes: p.Live.Bytes, Rows: 3}, p.Live)

	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.Delete(t.Context(), iceberg.AlwaysTrue{}, nil)) })
	assert.Equal(t, "the table has no data files", plan(e, planner.Options{}).Reason)
}

func TestPlan_SkipsInvalidWriteProperties(t *testing.T) {
	testenv.SkipIfShort(t)
	for key, values := range map[string][]string{
		"write.parquet.compression-codec":    {"lz4", "lzo", "", "zip"},
		"write.parquet.compression-level":    {"fast"},
		"write.target-file-size-bytes":       {"-1", "0", "512m"},
		"write.parquet.row-group-limit":      {"-5", "many"},
		"write.parquet.row-group-size-bytes": {"0"},
		"write.parquet.page-size-bytes":      {"-1"},
		"write.parquet.page-row-limit":       {"x"},
		"write.parquet.dict-size-bytes":      {"-2"},
	} {
		for _, value := range values {
			t.Run(key+"="+value, func(t *testing.T) {
				e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
				for i := range 6 {
					e.AppendSeries(10*i, 10)
				}
				require.NotEmpty(t, plan(e, planner.Options{}).Groups)
				e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(iceberg.Properties{key: value})) })

				planned := plan(e, planner.Options{})
				assert.Empty(t, planned.Groups)
				require.Len(t, planned.Skipped, 1)
				assert.Contains(t, planned.Skipped[0].Reason, key)
				assert.Equal(t, 6, planned.Skipped[0].Files)
			})
		}
	}
}

func TestRefresh_DropsStaleFilesAndGroups(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}
	planned := plan(e, planner.Options{})
	removed := planned.Groups[0].Files[2].Data.FilePath()
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.Delete(t.Context(), iceberg.IsIn(iceberg.Reference("id"), int64(20), 21, 22, 23, 24, 25, 26, 27, 28, 29), nil))
	})

	next, err := Refresh(t.Context(), e.Load(), planned)
	require.NoError(t, err)
	assert.Empty(t, next.Skipped)
	require.Len(t, next.Groups, 1)
	require.Len(t, next.Groups[0].Files, 5)
	for _, f := range next.Groups[0].Files {
		assert.NotEqual(t, removed, f.Data.FilePath())
	}

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.UpdateSpec(true).AddField("id", iceberg.IdentityTransform{}, "p").Commit())
	})
	next, err = Refresh(t.Context(), e.Load(), plan(e, planner.Options{}))
	require.NoError(t, err)
	require.Len(t, next.Groups, 1, "a group planned after partition evolution is kept")

	next, err = Refresh(t.Context(), e.Load(), planned)
	require.NoError(t, err)
	assert.Contains(t, next.Skipped[0].Reason, "partition spec has changed")
}

// Replan reads only the manifests added since the original plan.
func TestReplan_ReadsOnlyNewManifests(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 6 {
		e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"a"}`, i))
	}
	planned := plan(e, planner.Options{})
	require.Len(t, planned.Groups[0].Files, 6)

	e.AppendJSON(`{"id":100,"s":"b"}`)
	tbl, reads := localtable.CountManifestReads(e.Load())
	replanned, err := Replan(t.Context(), tbl, planned)
	require.NoError(t, err)

	assert.Len(t, replanned.Groups[0].Files, 7, "the new file is included")
	assert.Equal(t, 1, reads())
	assert.Len(t, planned.Groups[0].Files, 6, "the original plan is unchanged")
}

// The first commit after an upgrade to format version 3 assigns row IDs to all rows. Groups planned
// before that commit must preserve the IDs.
func TestRefresh_RowLineageAfterUpgrade(t *testing.T) {
	e := localtable.New(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Int64}), *iceberg.UnpartitionedSpec, nil)
	for i := range 4 {
		e.AppendJSON(`{"x":` + string(rune('0'+i)) + `}`)
	}
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) })

	p := plan(e, planner.Options{RewriteAll: true, MaxGroupBytes: 1})
	require.Len(t, p.Groups, 4)
	require.False(t, p.Groups[0].Lineage)

	e.AppendJSON(`{"x":9}`)
	refreshed, err := Refresh(t.Context(), e.Load(), p)
	require.NoError(t, err)

	require.Len(t, refreshed.Groups, 4)
	for _, g := range refreshed.Groups {
		require.True(t, g.Lineage)
		require.NotNil(t, g.Files[0].FirstRowID)
	}
}
