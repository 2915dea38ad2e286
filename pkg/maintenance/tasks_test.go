package maintenance

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/testing/tabletest"
)

// runTasks plans and runs all compaction tasks of tbl and returns their unpublished results.
func (f *fixture) runTasks(tbl *table.Table) (results []TaskResult) {
	f.t.Helper()
	tasks, err := f.maintainer.Tasks(f.t.Context(), tbl, CompactOptions{Plan: smallPlanOptions()})
	require.NoError(f.t, err)
	require.NoError(f.t, f.maintainer.Work(f.t.Context(), tbl, tasks, 1, func(r TaskResult) error {
		results = append(results, r)
		return nil
	}))
	return results
}

// Output files that were deleted after a worker wrote them are not committed.
func TestPublish_MissingOutputs(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(4)
	rows, before := tabletest.Rows(t, tbl), f.files()
	results := f.runTasks(tbl)
	for _, path := range f.files() {
		if !slices.Contains(before, path) && len(results[0].Outputs) > 0 && "file://"+path != results[0].Outputs[0].Path {
			require.NoError(t, os.Remove(path))
		}
	}

	_, err := f.maintainer.Publish(t.Context(), tbl, results)
	require.ErrorIs(t, err, os.ErrNotExist)
	require.Zero(t, f.cat.commits)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// The metadata file that a plan is based on may be deleted while the workers run, if other writers
// commit and the table keeps only recent versions.
func TestPublish_PlanMetadataDeleted(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(4)
	results := f.runTasks(tbl)
	tabletest.Append(t, f.load(), tabletest.SequentialRows(1000, 3))
	rows := tabletest.Rows(t, f.load())
	require.NoError(t, os.Remove(strings.TrimPrefix(tbl.MetadataLocation(), "file://")))

	f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: tbl.Location() + "/elsewhere"}))
	rep, err := f.maintainer.Publish(t.Context(), f.load(), results)
	require.ErrorIs(t, err, outcome.ErrSkipped, "the changed property could change the plan")
	require.Contains(t, rep.Reason, "plan it again")
	f.commitUpdates(table.NewRemovePropertiesUpdate([]string{table.WriteDataPathKey}))

	rep, err = f.maintainer.Publish(t.Context(), f.load(), results)
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// Publish commits nothing if it loses the claim, and can be retried.
func TestPublish_ClaimLost(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(4)
	rows := tabletest.Rows(t, tbl)
	results := f.runTasks(tbl)

	for commits, lost := range []error{outcome.ErrClaimLost, nil} {
		f.claim.verifyErr = lost
		_, err := f.maintainer.Publish(t.Context(), tbl, results)
		require.ErrorIs(t, err, lost)
		require.Equal(t, commits, f.cat.commits)
		require.Equal(t, rows, tabletest.Rows(t, f.load()))
	}
}

// If two processes publish the same results concurrently, the second has nothing to do.
func TestPublish_ConcurrentDuplicate(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(4)
	rows, results := tabletest.Rows(t, tbl), f.runTasks(tbl)
	first := *f.maintainer
	f.maintainer.Claimer = hookedClaimer{fakeClaim: f.claim, before: func() {
		rep, err := first.Publish(t.Context(), tbl, results)
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status)
	}}

	rep, err := f.maintainer.Publish(t.Context(), tbl, results)
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Equal(t, "all results were already published", rep.Reason)
	require.Equal(t, 1, f.cat.commits)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// Outputs of another group with the same row count would replace rows that were never copied.
func TestPublish_OutputsOfWrongGroup(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(8)
	o := CompactOptions{Plan: planner.Options{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10}}

	tasks, err := f.maintainer.Tasks(t.Context(), tbl, o)
	require.NoError(t, err)
	var results []TaskResult
	require.NoError(t, f.maintainer.Work(t.Context(), tbl, tasks[:2], 1, func(r TaskResult) error {
		results = append(results, r)
		return nil
	}))

	results[0].Outputs = results[1].Outputs
	for n := range 2 {
		_, err = f.maintainer.Publish(t.Context(), tbl, slices.Clone(results[:n+1]))
		require.ErrorIs(t, err, outcome.ErrSkipped)
	}
	require.Zero(t, f.cat.commits)
}

// Results that arrived before the workers failed are committed. The remaining groups are reported
// as failed, with the cause.
func TestCompactRemote_CommitsPartialResults(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(8)
	rows, lost := tabletest.Rows(t, tbl), errors.New("workers disconnected")

	for _, completed := range []int{0, 1} {
		rep, err := f.maintainer.CompactRemote(t.Context(), tbl, CompactOptions{Plan: planner.Options{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10}},
			func(ctx context.Context, tasks []Task) (results []TaskResult, err error) {
				require.Greater(t, len(tasks), 1)
				err = f.maintainer.Work(ctx, tbl, tasks[:completed], 1, func(r TaskResult) error {
					results = append(results, r)
					return nil
				})
				return results, errors.Join(err, lost)
			})
		require.Equal(t, completed, f.cat.commits)
		if completed == 0 {
			require.ErrorIs(t, err, lost)
			continue
		}
		require.ErrorIs(t, err, outcome.ErrPartial)
		require.Len(t, rep.Failed, rep.Groups-1)
		require.Equal(t, rep.Groups-1, rep.GroupsLeft)
		require.Equal(t, lost.Error(), rep.Failed[0].Reason)
	}
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// Workers are not called for a table without work, or just to merge delete files.
func TestCompactRemote_CallsWorkersOnlyWhenNeeded(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(4)
	noWorkers := func(context.Context, []Task) ([]TaskResult, error) { return nil, errors.New("no workers available") }

	rep, err := f.maintainer.CompactRemote(t.Context(), tbl, CompactOptions{}, noWorkers)
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Contains(t, rep.Reason, "5 or more")

	f = newFixture(t, fixtureOptions{})
	f.createWithPositionDeletes()
	tbl = f.load()
	rows, before := tabletest.Rows(t, tbl), len(tabletest.DeleteFilePaths(t, tbl))

	rep, err = f.maintainer.CompactRemote(t.Context(), tbl, CompactOptions{Plan: planner.Options{MinInputFiles: 100}, RewriteDeletes: true}, noWorkers)
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, rep.Reason)
	require.Less(t, len(tabletest.DeleteFilePaths(t, f.load())), before)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// Delete files of groups that the workers did not rewrite are merged in a second commit.
func TestCompactRemote_MergesRemainingDeletes(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(8)
	for _, id := range []int64{7, 6, 5, 4, 1, 0} {
		tbl = tabletest.CommitSharedPositionDelete(t, tbl, []int64{id})
	}
	rows := tabletest.Rows(t, tbl)

	rep, err := f.maintainer.CompactRemote(t.Context(), tbl, CompactOptions{
		Plan: planner.Options{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10}, RewriteDeletes: true,
	}, func(ctx context.Context, tasks []Task) (results []TaskResult, err error) {
		return results, f.maintainer.Work(ctx, tbl, tasks[:1], 1, func(r TaskResult) error {
			results = append(results, r)
			return nil
		})
	})
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, 2, f.cat.commits, rep.Reason)
	require.Less(t, len(tabletest.DeleteFilePaths(t, f.load())), 4)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}
