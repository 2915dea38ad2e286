package distributed_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestCompactRemote_RewritesInvalidatedGroupAgain(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(4)

	var rows, files []string
	rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true, SortBy: "id DESC", Remote: func(_ context.Context, tasks []distributed.Task) ([]distributed.TaskResult, error) {
		before := f.Files()
		done := f.WorkOn(f.Load(), tasks[0])
		if rows == nil {
			files = slices.DeleteFunc(f.Files(), func(path string) bool { return slices.Contains(before, path) })
			rows = tabletest.Rows(t, tabletest.CommitSharedPositionDelete(t, f.Load(), []int64{1}))
		}
		return []distributed.TaskResult{done}, nil
	}})
	require.NoError(t, err)
	require.Len(t, rep.Rounds, 2)
	require.Len(t, tabletest.Files(t, f.Load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	require.Subset(t, f.Files(), files, "a path that a worker reports is never deleted")
}

// Workers that outlast the deadline fail a run only if it has made no progress.
func TestCompactRemote_HungWorkers(t *testing.T) {
	for finished, want := range []outcome.Status{outcome.Failed, outcome.Done} {
		f := steptest.New(t, steptest.Options{})
		rows := tabletest.Rows(t, f.CreateWithFiles(3))
		var deadlineErr error
		f.Commit.BeforeRound = func() error { return deadlineErr }

		o := maintenance.CompactOptions{RewriteAll: true, Remote: func(ctx context.Context, tasks []distributed.Task) (results []distributed.TaskResult, _ error) {
			for _, task := range tasks[:finished] {
				results = append(results, f.WorkOn(f.Load(), task))
			}
			<-ctx.Done()
			deadlineErr = runner.ErrMaxDuration
			return results, ctx.Err()
		}}
		rep, err := f.Apply(steptest.Tuned(steptest.OneGroupPerFile(o), func(o *compact.Options) {
			o.TimeLeft = func() time.Duration { return -time.Minute }
		}))
		require.Equal(t, want, rep.Status, "%v", err)
		require.Equal(t, 3-finished, rep.GroupsLeft)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}
