package main

import (
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"path"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// putInTable writes a file at a path below the table's location.
func (f *fixture) putInTable(path string, content []byte) {
	files := f.directCatalog.Store().FS(f.t.Context(), nil)
	require.NoError(f.t, files.WriteFile(f.load().Location()+"/"+path, content))
}

// leaveUnfinished makes the table follow the others in the next run.
func (f *fixture) leaveUnfinished() {
	f.putInTable("_compactor/hint.json", []byte(`{"steps":{},"attempt":{"state":1}}`))
}

// A table with a backlog leaves half of the time for the next table. In the next run, it goes last and uses all of the time.
func TestSchedule_BacklogGoesLast(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	large := f.ident
	f.ident = table.Identifier{large[0], "small"}
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	f.leaveUnfinished()
	small := f.load()
	f.ident = large
	rows := tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, f.create(), 40, 10))

	var clockOffset atomic.Int64
	f.now = func() time.Time { return time.Now().Add(time.Duration(clockOffset.Load())) }
	f.catalog.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) },
		Before: func(*http.Request) { clockOffset.Store(int64(31 * time.Minute)) },
	})

	size := tabletest.LargestFileSize(t, f.load())
	run := func() (commits []string) {
		clockOffset.Store(0)
		f.catalog.ResetRequests()
		r := f.compactor("compact", "--config", f.config, "--max-duration", "1h", "--max-hold", "1ms", "--max-concurrent-file-group-rewrites", "1",
			"--target-file-size", itoa(5*size), "--min-file-size", itoa(size+1), large[0]+".*")
		require.Zero(t, r.code, r.stdout+r.stderr)
		for _, q := range f.catalog.Requests() {
			if q.Method == http.MethodPost && path.Base(path.Dir(q.Path)) == "tables" {
				commits = append(commits, path.Base(q.Path))
			}
		}
		return commits
	}
	require.Equal(t, []string{large[1], "small"}, run())

	require.NoError(t, small.Refresh(t.Context()))
	tabletest.AppendFilesInOneCommit(t, small, 6, 1)
	require.Equal(t, []string{"small", large[1], large[1]}, run()[:3])
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestSchedule_NoTableStopsTheFleet(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const killsRewrite, killsPlanning, locked, largeMetadata, longFilter, largeVersionHint, dropped, rebuilt = 4, 5, 6, 7, 8, 9, 10, 11
	f := newMultiTableFixture(t, 50)
	at := func(i int) *fixture {
		view := *f.fixture
		view.ident = f.idents[i]
		return &view
	}
	setProperty := func(i int, key string, length int) {
		tx := at(i).load().NewTransaction()
		require.NoError(t, tx.SetProperties(map[string]string{key: strings.Repeat("(", length)}))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}
	onRead := func(i int, suffix string, times int, do func()) {
		dir := strings.TrimPrefix(at(i).load().Location(), "s3:/") + "/"
		f.s3.Handle(testenv.Rule{
			Match: func(r *http.Request) bool {
				return strings.HasPrefix(r.URL.Path, dir) && strings.HasSuffix(r.URL.Path, suffix)
			},
			Times:  times,
			Before: func(*http.Request) { do() },
		})
	}
	drop := func(i int) {
		assert.NoError(t, f.directCatalog.Client().DropTable(storetest.Context(t.Context(), f.directCatalog.Store()), f.idents[i]))
	}

	var current atomic.Pointer[process]
	kill := func() { _ = current.Load().cmd.Process.Kill() } // It may be dead already.
	onRead(killsRewrite, ".parquet", 0, kill)
	onRead(killsPlanning, ".avro", 0, kill)
	onRead(dropped, ".parquet", 1, func() { drop(dropped) })
	onRead(rebuilt, ".parquet", 1, func() { drop(rebuilt); at(rebuilt).create() })
	defer f.holdClaim(locked)()
	setProperty(largeMetadata, "comment", 17<<20)
	setProperty(longFilter, "compactor.compact.where", 400_000)
	at(largeVersionHint).putInTable("metadata/version-hint.text", make([]byte, 65<<20))

	args := []string{"run", "--config", f.config, "-o", "json", "--memory", "256MiB", "--max-duration", "10m", "--claim-timeout", "2s", f.glob()}
	var log string
	for range 10 {
		current.Store(f.start(args...))
		r := current.Load().result(10 * time.Minute)
		require.Equal(t, -1, r.code, "every run is killed")
		log += r.stderr
	}
	for i := range f.idents {
		if i < skippedTable || i > rebuilt {
			f.checkRows(i, 1)
		}
	}
	require.Regexp(t, f.nameOf(killsRewrite)+".*an earlier run was killed", log)
	require.Regexp(t, f.nameOf(killsPlanning)+".*an earlier run was killed", log)
	require.NotRegexp(t, "("+f.nameOf(dropped)+"|"+f.nameOf(rebuilt)+").*(step failed|was killed)", log)
	for _, i := range []int{locked, largeMetadata, longFilter, largeVersionHint} {
		require.Regexp(t, f.nameOf(i)+".*needs attention", log)
	}

	f.s3.ClearRules()
	r := f.compactor(args...)
	codes := r.multiTableReport(t).exitCodes()
	maps.DeleteFunc(codes, func(_ string, code int) bool { return code == 0 })
	require.Equal(t, map[string]int{
		f.nameOf(skippedTable): 3, f.nameOf(locked): 10, f.nameOf(largeMetadata): 1, f.nameOf(longFilter): 2, f.nameOf(largeVersionHint): 1,
	}, codes)

	require.Contains(t, r.stdout, "raise --memory from 256MiB to 320MiB")
	require.Zero(t, at(largeMetadata).runOnTable("run", "--memory", "320MiB").code)
	f.checkRows(largeMetadata, 1)
}

// prependHistory gives the only snapshot of a local table ancestors at the given interval. They share its files.
func prependHistory(t *testing.T, tbl *table.Table, count int, interval time.Duration) {
	t.Helper()
	snapshots := make([]table.Snapshot, count+1)
	log := make([]table.SnapshotLogEntry, count+1)
	for i := range snapshots {
		s := *tbl.CurrentSnapshot()
		s.SnapshotID -= int64(count - i)
		s.TimestampMs -= int64(count-i) * interval.Milliseconds()
		s.SequenceNumber = int64(i + 1)
		if i > 0 {
			s.ParentSnapshotID = new(s.SnapshotID - 1)
		}
		snapshots[i] = s
		log[i] = table.SnapshotLogEntry{SnapshotID: s.SnapshotID, TimestampMs: s.TimestampMs}
	}

	file := strings.TrimPrefix(tbl.MetadataLocation(), "file://")
	raw, err := os.ReadFile(file)
	require.NoError(t, err)
	var doc map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(raw, &doc))
	for key, value := range map[string]any{"snapshots": snapshots, "snapshot-log": log, "last-sequence-number": count + 1} {
		doc[key], err = json.Marshal(value)
		require.NoError(t, err)
	}
	raw, err = json.Marshal(doc)
	require.NoError(t, err)
	writeTextFile(t, file, string(raw))
}

func TestSchedule_PrintedCommandShortensLongHistory(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, c := range []struct {
		snapshots int
		want      string
	}{
		{22_000, `from 320MiB, which 2 concurrent tables share, to \d+MiB; .* --memory 320MiB`}, // The table fits alone.
		{36_000, `--memory [45]\d\dMiB`},
	} {
		config, tbl := sampleTable(t, "watched.empty")
		rows := tabletest.Rows(t, tbl)
		prependHistory(t, tbl, c.snapshots, 12*time.Hour)
		config = withPolicies(t, config, "defaults: {expire: {enabled: true, older_than: 7d}}").config
		f := &fixture{t: t}
		flags := []string{"--config", config, "--all", "--parallel=2", "--memory=320MiB", "--quiet"}

		r := f.start(append([]string{"expire", "--older-than=90d"}, flags...)...).result(10 * time.Minute)
		require.Contains(t, r.stdout, "raise --memory from 320MiB")
		require.NotContains(t, r.stdout, "compactor expire", "that command would retain less")

		scheduled := append([]string{"run"}, flags...)
		r = f.start(scheduled...).result(10 * time.Minute)
		require.Equal(t, 1, r.code, r.stdout+r.stderr)
		require.Regexp(t, c.want, r.stdout)

		printed := regexp.MustCompile(`compactor (expire .*)`).FindStringSubmatch(r.stdout)[1]
		r = f.start(strings.Fields(printed)...).result(10 * time.Minute)
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.NoError(t, tbl.Refresh(t.Context()))
		require.Len(t, tbl.Metadata().Snapshots(), 15, "the job's retention of 7 days applies")

		r = f.start(scheduled...).result(10 * time.Minute)
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.NoError(t, tbl.Refresh(t.Context()))
		require.Len(t, tabletest.Files(t, tbl), 1)
		require.Equal(t, rows, tabletest.Rows(t, tbl))
	}
}
