package statistics_test

import (
	"errors"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// Statistics are updated from the new files after an append and reused after a compaction.
func TestStatistics_TrackTableChanges(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(4)

	rep, err := f.Apply(steptest.DryRun(maintenance.StatisticsOptions{}, true))
	require.NoError(t, err)
	require.Equal(t, "would read 2 columns of 4 data files", rep.Reason)
	require.Zero(t, f.Claim.Acquired())

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, 4, rep.Statistics.Files)
	require.Equal(t, rep.SnapshotBefore, rep.SnapshotAfter, "no snapshot is created")
	require.Equal(t, map[int32]string{1: "12", 2: "12"}, f.DistinctCounts(rep.SnapshotAfter))
	f.RequireStatisticsMatchFiles()

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)

	// The catalog rejects inherited statistics, which leaves them to the statistics step.
	before := *rep.SnapshotAfter
	f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.ErrUnsupported}
	_, err = f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, before, *rep.Statistics.ReusedFrom)
	require.Zero(t, rep.Statistics.Files)
	require.Equal(t, map[int32]string{1: "12", 2: "12"}, f.DistinctCounts(rep.SnapshotAfter))
	f.RequireStatisticsMatchFiles()

	tabletest.Append(t, f.Load(), `[{"id":1,"s":"new"},{"id":2,"s":"newer"}]`)
	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, rep.Statistics.Files, "only the new file is read")
	require.Equal(t, map[int32]string{1: "12", 2: "14"}, f.DistinctCounts(rep.SnapshotAfter))
	f.RequireStatisticsMatchFiles()

	tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("s"), "new"))
	_, err = f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.NoError(t, err)

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Nil(t, rep.Statistics.ReusedFrom, "rows were removed")
	require.Equal(t, map[int32]string{1: "12", 2: "13"}, f.DistinctCounts(rep.SnapshotAfter))

	_, err = f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	left := slices.DeleteFunc(f.Files(), func(p string) bool { return !strings.HasSuffix(p, ".stats") })
	require.Len(t, left, 1, "statistics files of expired snapshots are deleted")
	f.RequireStatisticsMatchFiles()
}

// A compaction that applies deletes removes rows from data files, so the counts are recomputed.
func TestStatistics_RecomputedAfterDeletesApplied(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tabletest.CommitSharedPositionDelete(t, f.CreateWithFiles(4), []int64{1, 2})

	rep, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, map[int32]string{1: "12", 2: "12"}, f.DistinctCounts(rep.SnapshotAfter), "delete files are ignored")

	_, err = f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.NoError(t, err)

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, map[int32]string{1: "10", 2: "10"}, f.DistinctCounts(rep.SnapshotAfter))
}

// The counts remain valid for the snapshot that was read, despite concurrent commits.
func TestStatistics_ConcurrentAppend(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	read := f.CreateWithFiles(2).CurrentSnapshot().SnapshotID
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		tabletest.Append(t, f.Load(), `[{"id":999,"s":"foreign"}]`)
	}

	rep, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, 2, rep.Rounds[0].Attempts)
	require.Equal(t, map[int32]string{1: "6", 2: "6"}, f.DistinctCounts(&read))
	require.Nil(t, f.DistinctCounts(&f.Load().CurrentSnapshot().SnapshotID))
}

func TestStatistics_SelectedColumns(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	_, err := f.Apply(maintenance.StatisticsOptions{Columns: "s, absent"})
	require.ErrorIs(t, err, outcome.ErrUsage)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.statistics.columns": "s, absent"}))
	_, err = f.Apply(maintenance.StatisticsOptions{})
	f.CommitUpdates(table.NewRemovePropertiesUpdate([]string{"compactor.statistics.columns"}))
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, `no column absent`)

	rep, err := f.Apply(maintenance.StatisticsOptions{Columns: "s"})
	require.NoError(t, err)
	require.Equal(t, []int32{2}, slices.Collect(maps.Keys(f.DistinctCounts(rep.SnapshotAfter))))

	rep, err = f.Apply(maintenance.StatisticsOptions{Columns: "id"})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, "column id had no statistics yet")
	require.Len(t, f.DistinctCounts(rep.SnapshotAfter), 2)
}

// Sketches cannot be reused after a type promotion or if their file is missing. All data files are
// read again.
func TestStatistics_UnusableSketches(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	direct := f.OpenCatalog(nil)
	tabletest.Create(storetest.Context(t.Context(), direct.Store()), t, direct.Client(), f.Ident, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "n", Type: iceberg.PrimitiveTypes.Int32}))
	tabletest.Append(t, f.Load(), `[{"n":1},{"n":2}]`)
	_, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)

	tx := f.Load().NewTransaction()
	promotion := table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: iceberg.PrimitiveTypes.Int64, Valid: true}}
	require.NoError(t, tx.UpdateSchema(true, false).UpdateColumn([]string{"n"}, promotion).Commit())
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)

	rep, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, "the column type changed")

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status, "the snapshot's schema is still the old one")

	tabletest.Append(t, f.Load(), `[{"n":1},{"n":3}]`)
	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, map[int32]string{1: "3"}, f.DistinctCounts(rep.SnapshotAfter))

	require.NoError(t, os.Remove(strings.TrimPrefix(rep.Statistics.Path, "file://")))
	tabletest.Append(t, f.Load(), `[{"n":4}]`)

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Nil(t, rep.Statistics.ReusedFrom)
	require.Equal(t, map[int32]string{1: "4"}, f.DistinctCounts(rep.SnapshotAfter))
}
