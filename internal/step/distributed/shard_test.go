package distributed_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// slowRewriter simulates a rewrite that outlasts the storage credentials. It calls after when
// RewritePart returns.
type slowRewriter struct {
	compact.Rewriter

	after func()
}

func (r slowRewriter) RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]engine.Result, error) {
	defer r.after()
	return r.Rewriter.RewritePart(ctx, tbl, files, groups, total)
}

func TestCompactShard_OutlastsCredentials(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(4))
	tbl := f.Load()
	token, expireToken := context.WithCancel(t.Context())
	wrapped := table.New(f.Ident, tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (icebergio.IO, error) {
		files, err := tableio.Open(ctx, tbl)
		if err == nil && token.Err() == nil {
			files = files.WithContext(token)
		}
		return files, err
	}, nil)
	f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter { return slowRewriter{r, expireToken} }

	rep, err := f.From(wrapped).Apply(maintenance.CompactOptions{MinInputFiles: 2, Shard: &maintenance.Shard{Run: "r", Count: 1}})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// runShard runs one of two shards. Every round has one file for each shard that is present.
func runShard(f *steptest.Fixture, index int, wait time.Duration) (result.Step, error) {
	f.Commit.MaxHold = time.Nanosecond
	return f.Apply(steptest.OneGroupPerFile(maintenance.CompactOptions{RewriteAll: true, Shard: &maintenance.Shard{Run: "r", Index: index, Count: 2, Wait: wait}}))
}

// startSecondShard returns a function that waits for the shard, and returns its number of tasks.
func startSecondShard(f *steptest.Fixture) (wait func() int) {
	other, tasks := f.OtherProcess(), make(chan int, 1)
	go func() {
		rep, err := runShard(other, 1, 0) // Zero selects the default.
		assert.NoError(f.T, err)
		tasks <- rep.Distribution.ShardTasks
	}()
	return func() int { return <-tasks }
}

func TestCompactShard_CommitsRoundsUntilDeadline(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(7))
	f.Commit.BeforeRound = func() error { return map[int]error{2: runner.ErrMaxDuration}[f.Catalog.Commits] }

	wait := startSecondShard(f)
	rep, err := runShard(f, 0, time.Minute)
	require.NoError(t, err)
	require.Equal(t, 3, rep.GroupsLeft)
	require.Equal(t, 2, wait())
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestCompactShard_EndsAtDeadlineWithoutShardZero(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	f.Commit.BeforeRound = func() error { return runner.ErrMaxDuration }

	rep, err := runShard(f, 1, time.Minute)
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)

	rep, err = runShard(f.OtherProcess(), 0, time.Minute)
	require.NoError(t, err)
	require.Contains(t, rep.Notes, "continued without shard 1 of 2: it has exited")
	require.Equal(t, 2, rep.Rewritten.FilesIn)
}

func TestCompactShard_OutlastsRestartOfShardZero(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(4))
	ctx, stop := context.WithCancel(t.Context())
	f.Catalog.BeforeCommit = stop

	wait := startSecondShard(f)
	rep, err := runShard(f.WithContext(ctx), 0, time.Minute)
	require.ErrorIs(t, err, outcome.ErrStopped)
	require.Equal(t, 2, rep.Rewritten.FilesIn)
	_, err = runShard(f.OtherProcess(), 0, time.Minute)
	require.NoError(t, err)
	require.Equal(t, 3, wait())
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Only the first round waits for a shard that starts after the second.
func TestCompactShard_LateShardJoins(t *testing.T) {
	testenv.Integration(t)
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(4)
	rows := tabletest.Rows(t, tbl)
	var wait func() int
	f.Commit.BeforeRound = func() error {
		if f.Catalog.Commits != 2 {
			return nil
		}
		wait = startSecondShard(f)
		return testenv.WaitUntil(time.Minute, "the shard's response", func() error {
			_, err := os.Stat(strings.TrimPrefix(tbl.Location(), "file://") + "/metadata/compactor-r-results-1.avro")
			return err
		})
	}

	rep, err := runShard(f, 0, 10*time.Second)
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(strings.Join(rep.Notes, "\n"), "continued without shard 1 of 2"))
	require.Equal(t, 4, rep.Rewritten.FilesIn)
	require.Equal(t, 1, wait())
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Otherwise a group that takes longer than a run would never be committed.
func TestCompactShard_FinishesItsRoundAfterTheDeadline(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(5)

	shard := maintenance.CompactOptions{Shard: &maintenance.Shard{Run: "r", Count: 1}}
	_, err := f.Apply(steptest.Tuned(shard, func(o *compact.Options) { o.TimeLeft = func() time.Duration { return -time.Hour } }))
	require.NoError(t, err)
	require.Len(t, tabletest.Files(t, f.Load()), 1)
}
