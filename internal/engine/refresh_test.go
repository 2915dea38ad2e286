package engine

import (
	"fmt"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

func TestRefresh_Incremental(t *testing.T) {
	testenv.SkipIfShort(t)
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	e := newFixture(t, localtable.IDStringSchema, spec, nil)
	for i := range 8 {
		rows := []string{fmt.Sprintf(`{"id":%d,"s":"a"}`, i), fmt.Sprintf(`{"id":%d,"s":"b"}`, i)}
		if i < 6 {
			rows = append(rows, fmt.Sprintf(`{"id":%d,"s":"c"}`, i))
		}
		e.AppendJSON(rows...)
	}
	plan := e.plan(planner.Options{})
	require.Len(t, plan.Groups, 3)

	// The first group is committed. Another writer then appends and deletes rows.
	r := New(Options{})
	results, err := r.Rewrite(t.Context(), e.Load(), tableio.New(), plan.Groups[:1])
	require.NoError(t, err)
	check, err := r.Check(t.Context(), e.Load(), plan, results)
	require.NoError(t, err)
	e.CommitChanges(e.Load(), Changes(results, check))
	e.AppendJSON(`{"id":100,"s":"b"}`)
	targetFile := plan.Groups[1].Files[0].Data
	e.deletePositions(targetFile, position{targetFile.FilePath(), 0})
	before := e.rows()

	plan.RemoveGroups(plan.Groups[:1])
	ids := []string{plan.Groups[0].ID, plan.Groups[1].ID}
	tbl, reads := localtable.CountManifestReads(e.Load())
	next, err := tableplan.Refresh(t.Context(), tbl, plan)
	require.NoError(t, err)
	require.Len(t, next.Groups, 2)
	assert.Equal(t, ids, []string{next.Groups[0].ID, next.Groups[1].ID})
	assert.Equal(t, e.Load().CurrentSnapshot().SnapshotID, next.SnapshotID)
	assert.Empty(t, next.Skipped)
	assert.Len(t, next.Groups[0].Files[0].Applied.Entries(), 1, "the new delete file applies")
	assert.Empty(t, plan.Groups[0].Files[0].Applied.Entries(), "the original plan is unchanged")
	assert.Equal(t, 12, reads(), "8 rewritten manifests, plus one each for outputs, removals, the append and the delete")

	tbl, reads = localtable.CountManifestReads(e.Load())
	_, err = tableplan.Refresh(t.Context(), tbl, next)
	require.NoError(t, err)
	assert.Zero(t, reads())

	results, err = r.Rewrite(t.Context(), e.Load(), tableio.New(), next.Groups)
	require.NoError(t, err)
	check, err = r.Check(t.Context(), e.Load(), next, results)
	require.NoError(t, err)
	e.CommitChanges(e.Load(), Changes(results, check))
	assert.Equal(t, before, e.rows())
	next.RemoveGroups(next.Groups)
	assert.Equal(t, "every planned group is done", next.Reason)
}

// Overlapping files are rewritten even if the file count does not drop and another file in the
// group is skipped.
func TestRefresh_KeepsOverlappingFiles(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 4 {
		e.AppendSeries(i, 100)
	}
	data, _ := e.Files()
	size := data[0].FileSizeBytes()
	e.addFile(externalFile{
		fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64)}, rows: []string{`{"id":7}`, `{"id":8}`},
		count: func(n int64) int64 { return n - 1 },
	})

	o := planner.Options{SortBy: "id", MaxOverlap: 2, MinFileSize: 1, TargetFileSize: size, MaxFileSize: 9 * size}
	planned := e.plan(o)
	refreshed, err := tableplan.Refresh(t.Context(), e.Load(), planned)
	require.NoError(t, err)

	for _, p := range []*planner.Plan{planned, refreshed} {
		require.Len(t, p.Groups, 1, p.Reason)
		require.Len(t, p.Groups[0].Files, 5)
		results, err := New(Options{}).Rewrite(t.Context(), e.Load(), tableio.New(), p.Groups)
		require.NoError(t, err)
		require.NoError(t, results[0].Err)
		require.Len(t, results[0].Skipped, 1)
		require.Len(t, results[0].Group.Files, 4)
	}
}
