package commit_test

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// analyzeHead computes statistics and returns the distinct counts of the current snapshot.
func analyzeHead(f *steptest.Fixture) map[int32]string {
	f.T.Helper()
	rep, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(f.T, err)
	counts := f.DistinctCounts(rep.SnapshotAfter)
	require.NotEmpty(f.T, counts)

	return counts
}

func TestInheritedStatistics_SurviveCleanup(t *testing.T) {
	for name, replace := range map[string]func(*steptest.Fixture) (result.Step, error){
		"compact": func(f *steptest.Fixture) (result.Step, error) {
			return f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		},
		"manifests": func(f *steptest.Fixture) (result.Step, error) { return f.Apply(maintenance.ManifestsOptions{}) },
		"deletes": func(f *steptest.Fixture) (result.Step, error) {
			return f.Apply(maintenance.CompactOptions{RewriteDeletes: new(true)})
		},
		"publish": func(f *steptest.Fixture) (result.Step, error) {
			return f.Apply(maintenance.PublishOptions{Results: f.RunTasks(f.Load())})
		},
		"rebased": func(f *steptest.Fixture) (result.Step, error) {
			f.Catalog.BeforeCommit = func() {
				f.Catalog.BeforeCommit = nil
				f.Catalog.Commits-- // This request conflicts.
				tabletest.Append(f.T, f.Load(), `[{"id":999,"s":"foreign"}]`)
			}
			return f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithPositionDeletes()
			want := analyzeHead(f)
			f.Catalog.Commits = 0

			_, err := replace(f)
			require.NoError(t, err)
			require.Equal(t, 1, f.Catalog.Commits)
			head := f.Load().CurrentSnapshot()
			require.Equal(t, table.OpReplace, head.Summary.Operation)

			_, err = f.Apply(maintenance.ExpireOptions{})
			require.NoError(t, err)
			files := slices.Collect(f.Load().Metadata().Statistics())
			require.Len(t, files, 1)
			f.SetAge(strings.TrimPrefix(files[0].StatisticsPath, "file://"), steptest.TenDays)
			_, err = f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)

			require.Equal(t, want, f.DistinctCounts(&head.SnapshotID))
			f.RequireStatisticsMatchFiles()
		})
	}
}

func TestInheritedStatistics_CurrentCountsAreNotRecomputed(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(3)
	analyzeHead(f)

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)

	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestInheritedStatistics_StaleCountsAreRecomputed(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(3)
	old := analyzeHead(f)
	tabletest.Append(t, f.Load(), `[{"id":999,"s":"new"}]`)

	_, err := f.Apply(maintenance.ManifestsOptions{})
	require.NoError(t, err)
	_, err = f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	_, err = f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, old, f.DistinctCounts(history.Head(f.Load())))

	require.Equal(t, map[int32]string{1: "10", 2: "10"}, analyzeHead(f))
	rep, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestInheritedStatistics_RejectedUpdateStillCompacts(t *testing.T) {
	for _, status := range []int{http.StatusBadRequest, http.StatusForbidden, http.StatusUnprocessableEntity} {
		f := steptest.New(t, steptest.Options{})
		rows := tabletest.Rows(t, f.CreateWithFiles(3))
		analyzeHead(f)
		f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Status: status, Sent: true, Err: errors.New("set-statistics")}

		rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		require.NoError(t, err, "status %d", status)
		require.Equal(t, 2, rep.Rounds[0].Attempts)
		require.Nil(t, f.DistinctCounts(rep.SnapshotAfter))
		require.Len(t, tabletest.Files(t, f.Load()), 1)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}

func TestInheritedStatistics_ConcurrentlyRemovedAreNotRestored(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	analyzed := f.CreateWithFiles(3).CurrentSnapshot().SnapshotID
	analyzeHead(f)
	f.Catalog.AfterLoad = func(tbl *table.Table) *table.Table {
		if f.Claim.IsHeld() {
			f.Catalog.AfterLoad = nil
			f.CommitUpdates(table.NewRemoveStatisticsUpdate(analyzed))
		}
		return tbl
	}

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Empty(t, slices.Collect(f.Load().Metadata().Statistics()))
}

// A 400 can be the response to a duplicate of a request that was applied. It then does not call for another request.
func TestInheritedStatistics_NoRetryWhileTheOutcomeIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(2)
		analyzeHead(f)
		f.Catalog.Commits = 0
		f.Catalog.ReplaceCommitErr = func(error) error {
			f.Catalog.FailingLoads = 1000
			return inconclusiveResponses()["bad request"]
		}

		_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		require.ErrorIs(t, err, outcome.ErrAmbiguous)
		require.Equal(t, 1, f.Catalog.Commits)
	})
}

// Iceberg Java cannot load a table in which the properties of a blob are null.
func TestInheritedStatistics_BlobWithoutProperties(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	head := f.CreateWithFiles(2).CurrentSnapshot().SnapshotID
	f.CommitUpdates(table.NewSetStatisticsUpdate(table.StatisticsFile{
		SnapshotID: head, StatisticsPath: f.Load().Location() + "/metadata/foreign.stats",
		BlobMetadata: []table.BlobMetadata{{Type: table.BlobTypeApacheDatasketchesThetaV1, SnapshotID: head, Fields: []int32{1}}},
	}))

	rep := f.RewriteAll()
	inherited := history.NearestStatistics(f.Load().Metadata(), rep.SnapshotAfter)
	require.NotNil(t, inherited.BlobMetadata[0].Properties)
}
