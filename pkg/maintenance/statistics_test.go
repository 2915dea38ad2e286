package maintenance

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/puffin"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

func (f *fixture) computeStatistics(o StatisticsOptions) (result.Step, error) {
	f.t.Helper()
	tbl, err := f.cat.LoadTable(context.Background(), f.ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.maintainer.Statistics(context.Background(), tbl, o)
}

// distinctCounts returns a snapshot's distinct counts by field ID, or nil if it has no statistics.
func (f *fixture) distinctCounts(snapshot *int64) map[int32]string {
	f.t.Helper()
	for file := range f.load().Metadata().Statistics() {
		if file.SnapshotID == *snapshot {
			out := map[int32]string{}
			for _, b := range file.BlobMetadata {
				out[b.Fields[0]] = b.Properties["ndv"]
			}
			return out
		}
	}
	return nil
}

// Statistics are updated from the new files after an append and reused after a compaction.
func TestStatistics_TrackTableChanges(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(4)

	rep, err := f.computeStatistics(StatisticsOptions{DryRun: true})
	require.NoError(t, err)
	require.Equal(t, "would read 2 columns of 4 data files", rep.Reason)
	require.Zero(t, f.claim.acquired)

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, 4, rep.Statistics.Files)
	require.Equal(t, rep.SnapshotBefore, rep.SnapshotAfter, "no snapshot is created")
	require.Equal(t, map[int32]string{1: "12", 2: "12"}, f.distinctCounts(rep.SnapshotAfter))
	f.requireStatisticsMatchFiles()

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)

	// The catalog rejects inherited statistics, which leaves them to the statistics step.
	before := *rep.SnapshotAfter
	f.cat.nextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.ErrUnsupported}
	_, err = f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, before, *rep.Statistics.ReusedFrom)
	require.Zero(t, rep.Statistics.Files)
	require.Equal(t, map[int32]string{1: "12", 2: "12"}, f.distinctCounts(rep.SnapshotAfter))
	f.requireStatisticsMatchFiles()

	tabletest.Append(t, f.load(), `[{"id":1,"s":"new"},{"id":2,"s":"newer"}]`)
	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, rep.Statistics.Files, "only the new file is read")
	require.Equal(t, map[int32]string{1: "12", 2: "14"}, f.distinctCounts(rep.SnapshotAfter))
	f.requireStatisticsMatchFiles()

	tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("s"), "new"))
	_, err = f.compact(CompactOptions{Plan: planner.Options{RewriteAll: true}})
	require.NoError(t, err)

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Nil(t, rep.Statistics.ReusedFrom, "rows were removed")
	require.Equal(t, map[int32]string{1: "12", 2: "13"}, f.distinctCounts(rep.SnapshotAfter))

	_, err = f.maintainer.Expire(t.Context(), f.load(), ExpireOptions{})
	require.NoError(t, err)
	left := slices.DeleteFunc(f.files(), func(p string) bool { return !strings.HasSuffix(p, ".stats") })
	require.Len(t, left, 1, "statistics files of expired snapshots are deleted")
	f.requireStatisticsMatchFiles()
}

// A compaction that applies deletes removes rows from data files, so the counts are recomputed.
func TestStatistics_RecomputedAfterDeletesApplied(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tabletest.CommitSharedPositionDelete(t, f.createWithFiles(4), []int64{1, 2})

	rep, err := f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, map[int32]string{1: "12", 2: "12"}, f.distinctCounts(rep.SnapshotAfter), "delete files are ignored")

	_, err = f.compact(CompactOptions{Plan: planner.Options{RewriteAll: true}})
	require.NoError(t, err)

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, map[int32]string{1: "10", 2: "10"}, f.distinctCounts(rep.SnapshotAfter))
}

// requireStatisticsMatchFiles checks all statistics metadata against the Puffin files.
func (f *fixture) requireStatisticsMatchFiles() {
	f.t.Helper()
	for file := range f.load().Metadata().Statistics() {
		in, err := os.Open(strings.TrimPrefix(file.StatisticsPath, "file://"))
		require.NoError(f.t, err)
		r, err := puffin.NewReader(in)
		require.NoError(f.t, err)
		info, err := in.Stat()
		require.NoError(f.t, err)

		require.Equal(f.t, info.Size(), file.FileSizeInBytes)
		blobs := r.Blobs()
		last := blobs[len(blobs)-1]
		require.Equal(f.t, info.Size()-last.Offset-last.Length, file.FileFooterSizeInBytes)
		require.Equal(f.t, "compactor test", r.Properties()[puffin.CreatedBy])
		require.Len(f.t, blobs, len(file.BlobMetadata))
		for i, b := range file.BlobMetadata {
			require.Equal(f.t, b, table.BlobMetadata{
				Type: table.BlobType(blobs[i].Type), SnapshotID: blobs[i].SnapshotID, SequenceNumber: blobs[i].SequenceNumber,
				Fields: blobs[i].Fields, Properties: blobs[i].Properties,
			})
		}
		require.NoError(f.t, in.Close())
	}
}

// The counts remain valid for the snapshot that was read, despite concurrent commits.
func TestStatistics_ConcurrentAppend(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	read := f.createWithFiles(2).CurrentSnapshot().SnapshotID
	f.cat.beforeCommit = func() {
		f.cat.beforeCommit = nil
		tabletest.Append(t, f.load(), `[{"id":999,"s":"foreign"}]`)
	}

	rep, err := f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, 2, rep.Rounds[0].Attempts)
	require.Equal(t, map[int32]string{1: "6", 2: "6"}, f.distinctCounts(&read))
	require.Nil(t, f.distinctCounts(&f.load().CurrentSnapshot().SnapshotID))
}

func TestStatistics_SelectedColumns(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(2)
	_, err := f.computeStatistics(StatisticsOptions{Columns: "s, absent"})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, `no column absent`)

	rep, err := f.computeStatistics(StatisticsOptions{Columns: "s"})
	require.NoError(t, err)
	require.Equal(t, []int32{2}, slices.Collect(maps.Keys(f.distinctCounts(rep.SnapshotAfter))))

	rep, err = f.computeStatistics(StatisticsOptions{Columns: "id"})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, "column id had no statistics yet")
	require.Len(t, f.distinctCounts(rep.SnapshotAfter), 2)
}

// Sketches cannot be reused after a type promotion or if their file is missing. All data files are
// read again.
func TestStatistics_UnusableSketches(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(t.Context()), t, direct.Client(), f.ident, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "n", Type: iceberg.PrimitiveTypes.Int32}))
	tabletest.Append(t, f.load(), `[{"n":1},{"n":2}]`)
	_, err := f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)

	tx := f.load().NewTransaction()
	promotion := table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: iceberg.PrimitiveTypes.Int64, Valid: true}}
	require.NoError(t, tx.UpdateSchema(true, false).UpdateColumn([]string{"n"}, promotion).Commit())
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)

	rep, err := f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, "the column type changed")

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status, "the snapshot's schema is still the old one")

	tabletest.Append(t, f.load(), `[{"n":1},{"n":3}]`)
	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, map[int32]string{1: "3"}, f.distinctCounts(rep.SnapshotAfter))

	require.NoError(t, os.Remove(strings.TrimPrefix(rep.Statistics.Path, "file://")))
	tabletest.Append(t, f.load(), `[{"n":4}]`)

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Nil(t, rep.Statistics.ReusedFrom)
	require.Equal(t, map[int32]string{1: "4"}, f.distinctCounts(rep.SnapshotAfter))
}
