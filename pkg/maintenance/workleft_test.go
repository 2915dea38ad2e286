package maintenance

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
)

func TestWorkLeft_MissingResults(t *testing.T) {
	for _, o := range []CompactOptions{batchOptions(3), {Plan: planner.Options{RewriteAll: true, TargetFileSize: 1 << 10, MaxGroupBytes: 2 << 10}}} {
		f := newFixture(t, fixtureOptions{})
		tbl := f.createWithFiles(6)
		tasks, err := f.maintainer.Tasks(t.Context(), tbl, o)
		require.NoError(t, err)
		require.Greater(t, len(tasks), 1)

		for i, task := range tasks {
			rep, err := f.maintainer.Publish(t.Context(), f.load(), []TaskResult{f.workOn(tbl, task)})
			require.NoError(t, err)
			require.Equal(t, len(tasks)-i-1, rep.GroupsLeft)
			require.Equal(t, rep.GroupsLeft > 0, strings.Contains(rep.Reason, "no result was given"), rep.Reason)
		}
	}
}

func TestWorkLeft_FailedGroup(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(4)
	for _, path := range f.files() {
		if strings.HasSuffix(path, ".parquet") {
			require.NoError(t, os.Remove(path))
		}
	}

	rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.Error(t, err)
	require.Len(t, rep.Failed, rep.GroupsLeft)
	require.Equal(t, 4, rep.FilesLeft)
}

func TestWorkLeft_StoppedTable(t *testing.T) {
	stopped := result.Table{Error: "db.events was not started: received interrupt"}
	stopped.Close(outcome.Signal(syscall.SIGINT))
	require.Equal(t, result.WorkLeft{TablesNotReached: 1}, result.Run{Tables: []result.Table{stopped}}.CountWorkLeft())
}
