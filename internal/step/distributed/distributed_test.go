package distributed_test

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
	"compactor/internal/step/distributed"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// Output files that were deleted after a worker wrote them are not committed.
func TestPublish_MissingOutputs(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(4)
	rows, before := tabletest.Rows(t, tbl), f.Files()
	results := f.RunTasks(tbl)
	for _, path := range f.Files() {
		if !slices.Contains(before, path) && len(results[0].Outputs) > 0 && "file://"+path != results[0].Outputs[0].Path {
			require.NoError(t, os.Remove(path))
		}
	}

	_, err := f.From(tbl).Apply(maintenance.PublishOptions{Results: results})
	require.ErrorIs(t, err, os.ErrNotExist)
	require.Zero(t, f.Catalog.Commits)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// The metadata file that a plan is based on may be deleted while the workers run, if other writers
// commit and the table keeps only recent versions.
func TestPublish_PlanMetadataDeleted(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(4)
	results := f.RunTasks(tbl)
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(1000, 3))
	rows := tabletest.Rows(t, f.Load())
	require.NoError(t, os.Remove(strings.TrimPrefix(tbl.MetadataLocation(), "file://")))

	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: tbl.Location() + "/elsewhere"}))
	rep, err := f.Apply(maintenance.PublishOptions{Results: results})
	require.ErrorIs(t, err, outcome.ErrSkipped, "the changed property could change the plan")
	require.Contains(t, rep.Reason, "plan it again")
	f.CommitUpdates(table.NewRemovePropertiesUpdate([]string{table.WriteDataPathKey}))

	rep, err = f.Apply(maintenance.PublishOptions{Results: results})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Publish commits nothing if it loses the claim, and can be retried.
func TestPublish_ClaimLost(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(4)
	rows := tabletest.Rows(t, tbl)
	results := f.RunTasks(tbl)

	for commits, lost := range []error{outcome.ErrClaimLost, nil} {
		f.Claim.VerifyErr = lost
		_, err := f.From(tbl).Apply(maintenance.PublishOptions{Results: results})
		require.ErrorIs(t, err, lost)
		require.Equal(t, commits, f.Catalog.Commits)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}

// If two processes publish the same results concurrently, the second has nothing to do.
func TestPublish_ConcurrentDuplicate(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(4)
	rows, results := tabletest.Rows(t, tbl), f.RunTasks(tbl)
	first := f.OtherProcess()
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
		rep, err := first.From(tbl).Apply(maintenance.PublishOptions{Results: results})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status)
	}}

	rep, err := f.From(tbl).Apply(maintenance.PublishOptions{Results: results})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Equal(t, "all results were already published", rep.Reason)
	require.Zero(t, f.Catalog.Commits)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Outputs of another group with the same row count would replace rows that were never copied.
func TestPublish_OutputsOfWrongGroup(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(8)
	o := maintenance.CompactOptions{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10}

	tasks, err := f.From(tbl).Tasks(o)
	require.NoError(t, err)
	var results []distributed.TaskResult
	require.NoError(t, f.From(tbl).Work(tasks[:2], func(r distributed.TaskResult) error {
		results = append(results, r)
		return nil
	}))

	results[0].Outputs = results[1].Outputs
	for n := range 2 {
		_, err = f.From(tbl).Apply(maintenance.PublishOptions{Results: slices.Clone(results[:n+1])})
		require.ErrorIs(t, err, outcome.ErrSkipped)
	}
	require.Zero(t, f.Catalog.Commits)
}

// Results that arrived before the workers failed are committed. The remaining groups are reported
// as failed, with the cause.
func TestCompactRemote_CommitsPartialResults(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(8)
	rows, lost := tabletest.Rows(t, tbl), errors.New("workers disconnected")

	for _, completed := range []int{0, 1} {
		rep, err := f.From(tbl).Apply(maintenance.CompactOptions{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10, Remote: func(ctx context.Context, tasks []distributed.Task) (results []distributed.TaskResult, err error) {
			require.Greater(t, len(tasks), 1)
			err = f.WithContext(ctx).From(tbl).Work(tasks[:completed], func(r distributed.TaskResult) error {
				results = append(results, r)
				return nil
			})
			return results, errors.Join(err, lost)
		}})
		require.Equal(t, completed, f.Catalog.Commits)
		if completed == 0 {
			require.ErrorIs(t, err, lost)
			continue
		}
		require.ErrorIs(t, err, outcome.ErrPartial)
		require.Len(t, rep.Failed, rep.Groups-1)
		require.Equal(t, rep.Groups-1, rep.GroupsLeft)
		require.Equal(t, lost.Error(), rep.Failed[0].Reason)
	}
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Workers are not called for a table without work, or just to merge delete files.
func TestCompactRemote_CallsWorkersOnlyWhenNeeded(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(4)
	noWorkers := func(context.Context, []distributed.Task) ([]distributed.TaskResult, error) {
		return nil, errors.New("no workers available")
	}

	rep, err := f.From(tbl).Apply(maintenance.CompactOptions{Remote: noWorkers})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Contains(t, rep.Reason, "5 or more")

	f = steptest.New(t, steptest.Options{})
	f.CreateWithPositionDeletes()
	tbl = f.Load()
	rows, before := tabletest.Rows(t, tbl), len(tabletest.DeleteFilePaths(t, tbl))

	rep, err = f.From(tbl).Apply(maintenance.CompactOptions{MinInputFiles: 100, RewriteDeletes: new(true), Remote: noWorkers})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, rep.Reason)
	require.Less(t, len(tabletest.DeleteFilePaths(t, f.Load())), before)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Delete files of groups that the workers did not rewrite are merged in a second commit.
func TestCompactRemote_MergesRemainingDeletes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(8)
	for _, id := range []int64{7, 6, 5, 4, 1, 0} {
		tbl = tabletest.CommitSharedPositionDelete(t, tbl, []int64{id})
	}
	rows := tabletest.Rows(t, tbl)

	rep, err := f.From(tbl).Apply(maintenance.CompactOptions{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10, RewriteDeletes: new(true), Remote: func(ctx context.Context, tasks []distributed.Task) (results []distributed.TaskResult, err error) {
		return results, f.WithContext(ctx).From(tbl).Work(tasks[:1], func(r distributed.TaskResult) error {
			results = append(results, r)
			return nil
		})
	}})
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, 2, f.Catalog.Commits, rep.Reason)
	require.Less(t, len(tabletest.DeleteFilePaths(t, f.Load())), 4)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestWorkLeft_MissingResults(t *testing.T) {
	for _, o := range []maintenance.Step{steptest.BatchOptions(3), maintenance.CompactOptions{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10}} {
		f := steptest.New(t, steptest.Options{})
		tbl := f.CreateWithFiles(6)
		tasks, err := f.From(tbl).Tasks(o)
		require.NoError(t, err)
		require.Greater(t, len(tasks), 1)

		for i, task := range tasks {
			rep, err := f.Apply(maintenance.PublishOptions{Results: []distributed.TaskResult{f.WorkOn(tbl, task)}})
			require.NoError(t, err)
			require.Equal(t, len(tasks)-i-1, rep.GroupsLeft)
			require.Equal(t, rep.GroupsLeft > 0, strings.Contains(rep.Reason, "no result was given"), rep.Reason)
		}
	}
}

func TestPublish_RewriteDeletes(t *testing.T) {
	for _, convert := range []bool{true, false} {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(3)
		f.DeleteKeys(2, 5)
		rows := tabletest.Rows(t, f.Load())
		tasks, err := f.Tasks(steptest.OneGroupPerFile(maintenance.CompactOptions{RewriteAll: true, MaxFiles: 2, RewriteDeletes: &convert}))
		require.NoError(t, err)
		require.Len(t, tasks, 2)

		for i, task := range tasks {
			rep, err := f.Apply(maintenance.PublishOptions{Results: []distributed.TaskResult{f.WorkOn(f.Load(), task)}})
			require.NoError(t, err)
			require.Equal(t, convert && i == 0, strings.Contains(strings.Join(rep.Notes, "\n"), "equality deletes were not converted"))
			require.Equal(t, convert && i == 1, rep.DeletesConverted == 1)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		}
	}
}
