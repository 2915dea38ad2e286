package main

import (
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/outcome"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// After --max-duration, the current round finishes, each later step gets one round, and no other table starts. The remaining
// work is reported as deferred, and the run succeeds.
func TestMaxDuration_DefersRemainingWork(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first, second := f.ident, table.Identifier{f.ident[0], "second"}
	before := tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, f.create(), 40, 10))
	f.ident = second
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	f.leaveUnfinished()
	f.ident = first

	var clockOffset atomic.Int64
	f.now = func() time.Time { return time.Now().Add(time.Duration(clockOffset.Load())) }
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) },
		// The deadline passes during the first round's commit.
		Before: func(*http.Request) { clockOffset.Store(int64(2 * time.Hour)) },
	})

	size := tabletest.LargestFileSize(t, f.load())
	f.env["COMPACTOR_DEFAULTS_COMPACT_TARGET_FILE_SIZE"] = itoa(10 * size)
	f.env["COMPACTOR_DEFAULTS_COMPACT_MIN_FILE_SIZE"] = itoa(2 * size)
	f.env["COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN"] = "0s"
	f.putInTable("data/orphan.parquet", []byte("x"))
	f.backdateObjects()
	r := f.compactor("run", "--config", f.config, "-o", "json", "--max-duration", "1h", "--expire", "--orphans",
		"--max-hold", "1ms", "--max-concurrent-file-group-rewrites", "1", f.name(), strings.Join(second, "."))
	require.Equal(t, 0, r.code, r.stderr)

	doc := r.multiTableReport(t)
	require.Len(t, doc.Tables, 2)
	require.Equal(t, f.name(), doc.Tables[0].Table)
	compact := doc.Tables[0].Steps[0]
	require.Equal(t, "done", compact.Status)
	require.Len(t, compact.Rounds, 1)
	require.NotNil(t, compact.Rounds[0].Snapshot)
	require.Positive(t, compact.GroupsLeft)
	require.Contains(t, compact.Reason, "--max-duration")
	require.Equal(t, outcome.Deferred, doc.Tables[1].Status)
	require.Empty(t, doc.Tables[1].Steps)
	require.Regexp(t, `"tables_not_reached": ?1\b`, r.stdout)
	require.Contains(t, doc.Tables[1].Reason, "--max-duration")
	require.Len(t, f.load().Metadata().Snapshots(), 1, r.stdout)
	require.Equal(t, tabletest.Files(t, f.load()), f.dataObjects(), r.stdout)
	require.Equal(t, before, tabletest.Rows(t, f.load()))
	require.True(t, f.isClaimFree())
}

// A table is locked if its claim stays held for a quarter of --max-duration. After a shorter wait, it is deferred.
func TestMaxDuration_InterruptsClaimWait(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	held, err := f.openClaimer().Acquire(t.Context(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	for _, c := range []struct {
		duration time.Duration
		code     int
		status   string
	}{{2 * time.Second, 10, "held"}, {time.Hour, 0, "deferred"}} {
		// The clock stops one second before the deadline.
		var clockOffset atomic.Int64
		start := time.Now()
		f.now = func() time.Time { return start.Add(time.Duration(clockOffset.Load())) }
		f.s3.ClearRules()
		f.s3.Handle(testenv.Rule{
			Match:  func(*http.Request) bool { return true },
			Before: func(*http.Request) { clockOffset.Store(int64(c.duration - time.Second)) },
		})

		r := f.compact("--max-duration", c.duration.String())
		require.Equal(t, c.code, r.code, r.stderr)
		require.Equal(t, c.status, r.step(t).Status)
		require.Contains(t, r.step(t).Reason, "writer@test")
	}
	require.NoError(t, held.Release(t.Context()))
	require.Zero(t, f.commitCount())
}

func TestRateLimit_ThrottlesStoreRequests(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 20, 1)

	const perSecond = 10
	started := time.Now()
	r := f.compact("--rate-limit", itoa(perSecond))
	elapsed := time.Since(started)
	require.Equal(t, 0, r.code, r.stderr)

	requests := len(f.s3.Requests())
	require.Greater(t, requests, 2*perSecond)
	// The burst is one second of requests. A busy machine can only increase the elapsed time.
	require.GreaterOrEqual(t, elapsed, time.Duration(requests-perSecond-1)*time.Second/perSecond, "%d requests", requests)
}

// Tables that are processed concurrently share one bandwidth limit.
func TestBandwidth_SharedByTables(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	first, second := f.ident, table.Identifier{f.ident[0], "second"}
	rows := map[string][]string{}
	for _, ident := range []table.Identifier{first, second} {
		f.ident = ident
		rows[f.name()] = tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, f.create(props("write.parquet.compression-codec", "uncompressed")), 6, 4500))
	}

	f.s3.ResetRequests()
	started := time.Now()
	r := f.compactor("compact", "--config", f.config, "-o", "json", "--parallel", "2", "--memory", "1GiB", "--bandwidth", "1MiB", first[0]+".*")
	elapsed := time.Since(started)
	require.Equal(t, 0, r.code, r.stderr)

	bytes := int64(0)
	for _, q := range f.s3.Requests() {
		bytes += q.BodyBytes + q.ResponseBytes
	}
	require.Greater(t, bytes, int64(2<<20))
	// The burst is a quarter second of traffic. A busy machine can only increase the elapsed time.
	require.GreaterOrEqual(t, elapsed, time.Duration(bytes-1<<18)*time.Second/(1<<20), "%d bytes", bytes)

	for _, ident := range []table.Identifier{first, second} {
		f.ident = ident
		require.Len(t, tabletest.Files(t, f.load()), 1)
		require.Equal(t, rows[f.name()], tabletest.Rows(t, f.load()))
	}
}

// A mistyped database path does not create a new database.
func TestSQLCatalog_DoesNotCreateDatabase(t *testing.T) {
	t.Parallel()
	config, _ := newEmbeddedCatalog(t, "sales.orders")
	mistyped := filepath.Join(t.TempDir(), "typo", "catalog.db")
	f := &fixture{t: t, env: map[string]string{"COMPACTOR_CATALOG_URI": mistyped}}

	r := f.compactor("inspect", "--config", config, "sales.orders")
	require.NotZero(t, r.code)
	require.Contains(t, r.stderr, mistyped)
	require.NoDirExists(t, filepath.Dir(mistyped))
}

// newEmbeddedCatalog creates a SQLite catalog with the given empty tables in a temporary directory.
// It returns the path of a configuration file and the open catalog.
func newEmbeddedCatalog(t *testing.T, tables ...string) (config string, cat *catalog.Catalog) {
	t.Helper()
	dir := t.TempDir()
	f := &fixture{t: t, env: map[string]string{}, config: filepath.Join(dir, "compactor.yaml")}
	writeTextFile(t, f.config, "catalog: {type: sql, uri: "+filepath.Join(dir, "catalog.db")+", warehouse: 'file://"+dir+"/lake'}\n"+
		"claim: {mode: file, dir: "+dir+"}\n")

	cat, err := registry.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{
		Type: "sql", URI: filepath.Join(dir, "catalog.db"), Warehouse: "file://" + dir + "/lake",
	}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cat.Close()) })

	for _, name := range tables {
		ident, err := cmdline.ParseSingleTable(name)
		require.NoError(t, err)
		tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), ident, iceberg.NewSchema(0))
	}
	return f.config, cat
}

// A namespace that cannot be listed is reported, and the others are still processed. A glob that
// might match tables in that namespace is not a usage error.
func TestSelect_UnlistableNamespace(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	forbidden := f.ident[0] + "_closed"
	require.NoError(t, f.directCatalog.Client().CreateNamespace(storetest.Context(t.Context(), f.directCatalog.Store()), table.Identifier{forbidden}, nil))
	f.catalog.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/namespaces/"+forbidden+"/tables") },
		Action: testenv.RespondWithoutForward(http.StatusForbidden, `{"error":{"message":"not yours","type":"ForbiddenException","code":403}}`),
	})

	r := f.compactor("compact", "--config", f.config, "-o", "json", f.ident[0]+"*", forbidden+".x*")
	require.Equal(t, 1, r.code, r.stderr)
	doc := r.multiTableReport(t)
	require.Equal(t, map[string]int{f.name(): 0, forbidden + ".*": 1}, doc.exitCodes())
	require.Equal(t, "done", doc.Tables[0].Steps[0].Status)
	require.Contains(t, doc.Tables[1].Error, "privileges")
	require.Len(t, tabletest.Files(t, f.load()), 1)
}
