package maintenance

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

// analyzeHead computes statistics and returns the distinct counts of the current snapshot.
func (f *fixture) analyzeHead() map[int32]string {
	f.t.Helper()
	rep, err := f.computeStatistics(StatisticsOptions{})
	require.NoError(f.t, err)
	counts := f.distinctCounts(rep.SnapshotAfter)
	require.NotEmpty(f.t, counts)

	return counts
}

func TestInheritedStatistics_SurviveCleanup(t *testing.T) {
	for name, replace := range map[string]func(*fixture) (result.Step, error){
		"compact":   func(f *fixture) (result.Step, error) { return f.compact(CompactOptions{Plan: smallPlanOptions()}) },
		"manifests": func(f *fixture) (result.Step, error) { return f.rewriteManifests(ManifestsOptions{}) },
		"deletes":   func(f *fixture) (result.Step, error) { return f.compact(CompactOptions{RewriteDeletes: true}) },
		"publish": func(f *fixture) (result.Step, error) {
			return f.maintainer.Publish(f.t.Context(), f.load(), f.runTasks(f.load()))
		},
		"rebased": func(f *fixture) (result.Step, error) {
			f.cat.beforeCommit = func() {
				f.cat.beforeCommit = nil
				f.cat.commits-- // This request conflicts.
				tabletest.Append(f.t, f.load(), `[{"id":999,"s":"foreign"}]`)
			}
			return f.compact(CompactOptions{Plan: smallPlanOptions()})
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.createWithPositionDeletes()
			want := f.analyzeHead()
			f.cat.commits = 0

			_, err := replace(f)
			require.NoError(t, err)
			require.Equal(t, 1, f.cat.commits)
			head := f.load().CurrentSnapshot()
			require.Equal(t, table.OpReplace, head.Summary.Operation)

			_, err = f.maintainer.Expire(t.Context(), f.load(), ExpireOptions{})
			require.NoError(t, err)
			files := slices.Collect(f.load().Metadata().Statistics())
			require.Len(t, files, 1)
			f.setAge(strings.TrimPrefix(files[0].StatisticsPath, "file://"), tenDays)
			_, err = f.removeOrphans(OrphanOptions{})
			require.NoError(t, err)

			require.Equal(t, want, f.distinctCounts(&head.SnapshotID))
			f.requireStatisticsMatchFiles()
		})
	}
}

func TestInheritedStatistics_CurrentCountsAreNotRecomputed(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(3)
	f.analyzeHead()

	rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)

	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestInheritedStatistics_StaleCountsAreRecomputed(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithSnapshots(3)
	old := f.analyzeHead()
	tabletest.Append(t, f.load(), `[{"id":999,"s":"new"}]`)

	_, err := f.rewriteManifests(ManifestsOptions{})
	require.NoError(t, err)
	_, err = f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	_, err = f.maintainer.Expire(t.Context(), f.load(), ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, old, f.distinctCounts(currentHead(f.load())))

	require.Equal(t, map[int32]string{1: "10", 2: "10"}, f.analyzeHead())
	rep, err := f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestInheritedStatistics_RejectedUpdateStillCompacts(t *testing.T) {
	for _, status := range []int{http.StatusBadRequest, http.StatusForbidden, http.StatusUnprocessableEntity} {
		f := newFixture(t, fixtureOptions{})
		rows := tabletest.Rows(t, f.createWithFiles(3))
		f.analyzeHead()
		f.cat.nextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Status: status, Sent: true, Err: errors.New("set-statistics")}

		rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
		require.NoError(t, err, "status %d", status)
		require.Equal(t, 2, rep.Rounds[0].Attempts)
		require.Nil(t, f.distinctCounts(rep.SnapshotAfter))
		require.Len(t, tabletest.Files(t, f.load()), 1)
		require.Equal(t, rows, tabletest.Rows(t, f.load()))
	}
}

func TestInheritedStatistics_ConcurrentlyRemovedAreNotRestored(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	analyzed := f.createWithFiles(3).CurrentSnapshot().SnapshotID
	f.analyzeHead()
	f.cat.afterLoad = func(tbl *table.Table) *table.Table {
		if f.claim.held {
			f.cat.afterLoad = nil
			f.commitUpdates(table.NewRemoveStatisticsUpdate(analyzed))
		}
		return tbl
	}

	rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Empty(t, slices.Collect(f.load().Metadata().Statistics()))
}
