package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"compactor/internal/limits"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

// newTaskFixture creates a table with eight files and a position delete. It returns the fixture and
// the tasks for its four file groups.
func newTaskFixture(t *testing.T) (f *fixture, tasks string) {
	t.Helper()
	f = newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(props(table.WriteDeleteModeKey, table.WriteModeMergeOnRead)), 8, 10)
	tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("id"), int64(13)))

	r := f.runOnTable("tasks", "--rewrite-all", "--target-file-size", "1KiB", "--max-file-group-size", "2KiB")
	require.Zero(t, r.code, r.stderr)
	require.GreaterOrEqual(t, strings.Count(r.stdout, "\n"), 3, r.stdout)
	return f, r.stdout
}

func (f *fixture) publishResults(results string, flags ...string) execution {
	return f.runWithStdin(results, append([]string{"publish", "--config", f.config, "--output", "json", f.name()}, flags...)...)
}

func TestTasks_PublishIsIdempotent(t *testing.T) {
	t.Parallel()
	f, tasks := newTaskFixture(t)
	lines := strings.SplitAfter(strings.TrimSpace(tasks), "\n")
	before, head := tabletest.Rows(t, f.load()), *f.load().CurrentSnapshot()

	a, b := f.runWorker(lines[0]), f.runWorker(strings.Join(lines[1:], ""))
	require.Zero(t, a.code+b.code, a.stderr+b.stderr)
	require.Equal(t, head.SnapshotID, f.load().CurrentSnapshot().SnapshotID, "workers commit nothing")

	// Other writers commit concurrently, and one result is delivered twice.
	tabletest.Append(t, f.load(), tabletest.SequentialRows(5000, 3))
	tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("id"), int64(31)))
	after := tabletest.Rows(t, f.load())
	require.Len(t, after, len(before)+3-1)

	for _, c := range []struct {
		results string
		commits int
	}{{a.stdout, 1}, {b.stdout + a.stdout + a.stdout, 1}, {a.stdout + b.stdout, 0}} {
		r := f.publishResults(c.results, "--verify")
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.Equal(t, after, tabletest.Rows(t, f.load()))
		require.Equal(t, c.commits, strings.Count(r.stdout, `"committed": true`), r.stdout)
	}
	require.Less(t, len(tabletest.Files(t, f.load())), 8)
}

func TestCompact_Sharded(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, _ := newTaskFixture(t)
	rows := tabletest.Rows(t, f.load())
	runShard := func(i int, runID, timeout string) execution {
		return f.runOnTable("compact", "--rewrite-all", "--target-file-size", "1KiB", "--max-file-group-size", "2KiB",
			"--shard", fmt.Sprintf("%d/3", i), "--shard-run-id", runID, "--shard-timeout", timeout)
	}
	textfile := filepath.Join(t.TempDir(), "compactor.prom")
	f.env["COMPACTOR_METRICS_TEXTFILE"] = textfile

	unplanned := runShard(2, "one", "1ms")
	require.NotZero(t, unplanned.code, "shard 0 has not written the plan yet")
	require.NoFileExists(t, textfile, "only shard 0 writes metrics")

	var wg sync.WaitGroup
	results := make([]execution, 3)
	for i := range results {
		wg.Go(func() { results[i] = runShard(i, "one", "20s") })
	}
	wg.Wait()

	for i, r := range results {
		require.Zero(t, r.code, "%d: %s%s", i, r.stdout, r.stderr)
	}
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	require.FileExists(t, textfile)
	require.Contains(t, results[0].stdout, "4 of 4 groups rewritten in 1 commit")
	require.Contains(t, results[1].stdout, "1 of 4 groups rewritten; shard 0 publishes the results")

	head := f.load().CurrentSnapshot().SnapshotID
	restarted := runShard(0, "one", "20s")
	require.Zero(t, restarted.code, restarted.stdout+restarted.stderr)
	require.Equal(t, head, f.load().CurrentSnapshot().SnapshotID, "a restarted shard does not repeat its work")

	// If a shard never runs, later rounds rewrite its groups.
	tabletest.AppendFilesInOneCommit(t, f.load(), 8, 10)
	rows = tabletest.Rows(t, f.load())
	withoutOtherShards := runShard(0, "two", "1s")
	require.Zero(t, withoutOtherShards.code, withoutOtherShards.stdout+withoutOtherShards.stderr)
	require.Contains(t, withoutOtherShards.stdout, "shard 2 of 3")
	require.Zero(t, withoutOtherShards.step(t).GroupsLeft)
	require.NotEqual(t, head, f.load().CurrentSnapshot().SnapshotID)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	for _, invalid := range []string{"3/3", "1", "a/b", "-1/3"} {
		require.Equal(t, 2, f.runOnTable("compact", "--shard", invalid, "--shard-run-id", "two").code, invalid)
	}
	require.Equal(t, 2, f.runOnTable("compact", "--shard", "0/1", "--shard-run-id", "../two").code)
	require.Equal(t, 2, f.compactor("compact", "--config", f.config, "--shard", "0/1", "--shard-run-id", "two", f.ident[0]+".*").code)
}

// With --claim-scope commit, files are rewritten while another writer holds the claim.
func TestClaimScope_Commit(t *testing.T) {
	t.Parallel()
	f, _ := newTaskFixture(t)
	rows, before := tabletest.Rows(t, f.load()), len(f.dataObjects())
	held, err := f.openClaimer().Acquire(t.Context(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	done := make(chan execution, 1)
	go func() { done <- f.runOnTable("compact", "--cluster-by", "id", "--claim-scope", "commit") }()
	require.Eventually(t, func() bool { return len(f.dataObjects()) > before }, time.Minute, 10*time.Millisecond, "the rewrite proceeds without the claim")
	require.Len(t, tabletest.Files(t, f.load()), 8)

	require.NoError(t, held.Release(t.Context()))
	r := <-done
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Len(t, tabletest.Files(t, f.load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestPublish_MissingOrInvalidResults(t *testing.T) {
	t.Parallel()
	f, tasks := newTaskFixture(t)
	rows := tabletest.Rows(t, f.load())
	done := f.runWorker(tasks)
	require.Zero(t, done.code, done.stderr)
	lines := strings.SplitAfter(strings.TrimSpace(done.stdout), "\n")

	for name, c := range map[string]struct {
		in         string
		code       int
		wantOutput string
	}{
		"empty input":   {"", 0, "no task results were given"},
		"tasks":         {tasks, 1, "no outputs"},
		"invalid JSON":  {"hello", 2, "standard input, line 1"},
		"no fields":     {"{}", 2, "line 1 is empty"},
		"other version": {strings.Replace(done.stdout, `"version":"`, `"version":"0.`, 1), 3, "use the same compactor version"},
		"other group":   {strings.Replace(lines[0], `"digest":"`, `"digest":"0`, 1), 3, "does not match the plan"},
	} {
		r := f.publishResults(c.in)
		require.Equal(t, c.code, r.code, "%s: %s%s", name, r.stdout, r.stderr)
		require.Contains(t, r.stdout+r.stderr, c.wantOutput, name)
		require.Equal(t, rows, tabletest.Rows(t, f.load()), name)
	}

	// A group without a result is left unchanged.
	r := f.publishResults(strings.Join(lines[1:], ""))
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	require.Equal(t, 2, f.runWithStdin("{}", "work", "extra").code)
}

// Workers use the rewrite options chosen at planning time.
func TestTasks_CarryRewriteOptions(t *testing.T) {
	t.Parallel()
	f, _ := newTaskFixture(t)
	done := f.runWorker(f.runOnTable("tasks", "--rewrite-all", "--recompress").stdout)
	require.Zero(t, done.code, done.stderr)

	results, err := readJSONLines[maintenance.TaskResult](strings.NewReader(done.stdout), "work")
	require.NoError(t, err)
	require.Len(t, results, 1)
	require.True(t, results[0].Succeeded && results[0].Rewrite.Recompress)
}

func TestReadJSONLines_AsEditorsSaveThem(t *testing.T) {
	t.Parallel()
	const lines = "{\"group\":\"ä\"}\r\n\r\n{\"group\":\"b\"}"
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(lines)
	require.NoError(t, err)

	for _, input := range []string{lines, "\ufeff" + lines, utf16} {
		tasks, err := readJSONLines[maintenance.Task](strings.NewReader(input), "tasks")
		require.NoError(t, err)
		require.Equal(t, []maintenance.Task{{Group: "ä"}, {Group: "b"}}, tasks)
	}
}

func TestReadJSONLines_StopsAtTheLimit(t *testing.T) {
	t.Parallel()
	lines := strings.Repeat("1\n", int(limits.Tasks().Max))
	_, err := readJSONLines[int](strings.NewReader(lines), "tasks")
	require.NoError(t, err)

	_, err = readJSONLines[int](strings.NewReader(lines+"1\n"), "tasks")
	require.ErrorContains(t, err, limits.Tasks().Name)
}
