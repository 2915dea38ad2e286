package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/coldfront"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/claimtest"
)

// newColdFrontFixture simulates a ColdFront deployment: the PostgreSQL extension,
// a catalog served under /catalog like Lakekeeper, and a table name in the public schema.
func newColdFrontFixture(t *testing.T) *fixture {
	t.Helper()
	f, _ := newColdFrontNode(t, claimtest.InstallColdFront)
	return f
}

// newColdFrontNode is like newColdFrontFixture, and also returns the extension.
func newColdFrontNode(t *testing.T, install func(testing.TB, string) *claimtest.ColdFront) (*fixture, *claimtest.ColdFront) {
	t.Helper()
	f := newFixture(t)
	f.ident = table.Identifier{"public", "t_" + f.lake.Namespace}
	fake := install(t, f.db.DSN)

	catalog, err := url.Parse(f.catalog.URL)
	require.NoError(t, err)
	lakekeeper := httptest.NewServer(http.StripPrefix("/catalog", httputil.NewSingleHostReverseProxy(catalog)))
	t.Cleanup(lakekeeper.Close)

	s3, err := url.Parse(f.s3.URL)
	require.NoError(t, err)
	fake.Configure(t, lakekeeper.URL+"/catalog", f.lake.Warehouse,
		claimtest.S3{Endpoint: s3.Host, Region: f.lake.Region, KeyID: f.lake.AccessKey, Secret: f.lake.SecretKey})

	// Unlike an unauthenticated Lakekeeper, the test catalog requires credentials.
	f.env = map[string]string{"COMPACTOR_CATALOG_CREDENTIAL": f.lake.AccessKey + ":" + f.lake.SecretKey}
	return f, fake
}

// unqualifiedName returns the table name without its namespace.
func (f *fixture) unqualifiedName() string { return f.ident[1] }

// grep returns the first match of pattern in stderr, or "". ColdFront's compactor writes all its
// output to stderr, so that is what existing scripts parse.
func (e execution) grep(pattern string) string {
	return regexp.MustCompile(pattern).FindString(e.stderr)
}

func TestColdFrontCLI_Compact(t *testing.T) {
	t.Parallel()
	f := newColdFrontFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 12, 10)
	rows := tabletest.Rows(t, tbl)

	plan := "compactor: " + f.name() + " — 1 group(s), 12 of 12 files to rewrite (0 MiB in), " +
		"target 512 MiB from iceberg-go's default, 0 partition(s) rewritten whole\n"

	// A dry run reports the groups and changes nothing. Flags take one dash or two.
	for _, args := range [][]string{
		{"--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--dry-run"},
		{"-dsn", f.db.DSN, "-table", "public." + f.unqualifiedName(), "-dry-run"},
		{"-dry-run=true", "--table=" + f.unqualifiedName(), "-dsn=" + f.db.DSN},
	} {
		r := f.compactor(args...)
		require.Equal(t, 0, r.code, r.stderr)
		require.Contains(t, r.stderr, plan)
		require.Empty(t, r.grep("nothing to compact"), r.stdout)
		require.Contains(t, r.stdout, f.name())
	}
	require.Zero(t, f.commitCount())

	r := f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName())
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stderr, plan+"compactor: "+f.name()+" — compacted: 12 files -> 1 (0 MiB -> 0 MiB), 0 delete file(s) dropped\n")
	after := f.load()
	require.Len(t, tabletest.Files(t, after), 1)
	require.Equal(t, rows, tabletest.Rows(t, after))
	require.Equal(t, 1, f.commitCount())

	for _, flags := range [][]string{{"--dry-run"}, nil} {
		r = f.compactor(append([]string{"--dsn", f.db.DSN, "--table", f.unqualifiedName()}, flags...)...)
		require.Equal(t, 0, r.code, r.stderr)
		require.NotEmpty(t, r.grep(` — nothing to compact \(1 files scanned\)`), r.stdout)
		require.Empty(t, r.grep(`group\(s\)`), r.stdout)
	}
	require.Equal(t, 1, f.commitCount())
}

func TestColdFrontCLI_TargetSizeOfTable(t *testing.T) {
	t.Parallel()
	f := newColdFrontFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(props(table.WriteTargetFileSizeBytesKey, "65536", "coldfront.sort-key", "id")), 6, 10)
	args := []string{"--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--dry-run"}

	require.Contains(t, f.compactor(args...).stderr, "target 65536 bytes from write.target-file-size-bytes, 1 partition(s) rewritten whole\n")
	require.Contains(t, f.compactor(append(args, "--target-size-mb", "2")...).stderr, "target 2 MiB from --target-size-mb,")
}

// Only ColdFront's command line rewrites a file for a single deleted row, and only in a table without a sort key.
func TestColdFrontCLI_AppliesEveryDelete(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command   string
		props     []string
		rewritten int
	}{
		"unsorted table":         {command: "--table", rewritten: 1},
		"sorted table":           {command: "--table", props: []string{"coldfront.sort-key", "id"}},
		"threshold of the table": {command: "--table", props: []string{"compactor.compact.delete-file-threshold", "2"}},
		"our own command":        {command: "compact"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newColdFrontFixture(t)
			f.env["COMPACTOR_DEFAULTS_COMPACT_MIN_FILE_SIZE"] = "1"
			tbl := tabletest.AppendFilesInOneCommit(t, f.create(props(c.props...)), 3, 10)
			data := tabletest.Files(t, tbl)[1]
			rows := tabletest.Rows(t, tabletest.CommitDuckDBDelete(t, tbl, data, data, 0))

			r := f.compactor("--dsn", f.db.DSN, "--output", "json", c.command, f.name())
			require.Zero(t, r.code, r.stderr)
			require.Equal(t, c.rewritten, r.step(t).Rewritten.FilesIn)
			require.Equal(t, c.rewritten > 0, strings.Contains(r.stderr, "compacted: 1 files -> 1 (0 MiB -> 0 MiB), 1 delete file(s) dropped\n"), r.stderr)
			require.Len(t, tabletest.DeleteFilePaths(t, f.load()), 1-c.rewritten)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

// compactor acquires the same claim as ColdFront's writers.
func TestColdFrontCLI_UsesColdFrontClaim(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newColdFrontFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
	conn := f.db.Conn(t)
	_, err := conn.Exec(t.Context(), `BEGIN; SELECT coldfront._claim_iceberg_external('`+f.claimKey().ColdFront("")+`')`)
	require.NoError(t, err)

	args := []string{"--dsn", f.db.DSN, "--table", f.unqualifiedName()}
	r := f.compactor(append(args, "--claim-timeout", "1s")...)
	require.Equal(t, 10, r.code, r.stderr)
	require.NotEmpty(t, r.grep("NOT compacted"), r.stdout)

	_, err = conn.Exec(t.Context(), "COMMIT")
	require.NoError(t, err)
	require.Equal(t, 0, f.compactor(args...).code)
	require.Equal(t, 1, f.commitCount())
}

func TestColdFrontCLI_TargetSize(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newColdFrontFixture(t)
	tbl := f.create()
	for i := range 5 {
		tbl = tabletest.Append(t, tbl, incompressibleRows(20_000*i, 20_000))
	}

	r := f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--target-size-mb", "1", "--dry-run", "--output", "json")
	require.Equal(t, 0, r.code, r.stderr)
	small := r.step(t).Plan.Groups
	r = f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--dry-run", "--output", "json")
	require.Equal(t, 0, r.code, r.stderr)
	large := r.step(t).Plan.Groups

	outputs := 0
	for _, g := range small {
		outputs += g.Outputs
	}
	require.Greater(t, outputs, 1)
	require.Len(t, large, 1)
	require.Equal(t, 1, large[0].Outputs)
}

func TestColdFrontCLI_UsageErrors(t *testing.T) {
	t.Parallel()
	f := newColdFrontFixture(t)
	nativeConfig := filepath.Join(t.TempDir(), "own.yaml")
	require.NoError(t, os.WriteFile(nativeConfig, []byte("catalog: {uri: 'http://127.0.0.1:1'}\nclaim: {mode: none}\n"), 0o600))
	validArgs := []string{"--dsn", f.db.DSN, "--table", f.unqualifiedName()}

	for name, c := range map[string]struct {
		args       []string
		wantOutput string
	}{
		"empty config":          {[]string{"--config", "", "--table", f.unqualifiedName()}, "--config has an empty value"},
		"empty DSN":             {[]string{"--dsn", "", "--table", f.unqualifiedName()}, "--dsn has an empty value"},
		"no table":              {[]string{"--dsn", f.db.DSN}, "--table is missing\nusage: compactor --table"},
		"empty table":           {[]string{"--dsn", f.db.DSN, "--table="}, "--table is missing"},
		"no config or table":    {[]string{"--dry-run"}, "--table is missing"},
		"config not found":      {[]string{"--config", nativeConfig + "x", "--table", f.unqualifiedName()}, "no such file"},
		"native config format":  {[]string{"--config", nativeConfig, "--table", f.unqualifiedName()}, "describes its own catalog"},
		"empty name":            {[]string{"--dsn", f.db.DSN, "--table", "a."}, "empty name"},
		"empty schema":          {[]string{"--dsn", f.db.DSN, "--table", ".c"}, "empty name"},
		"extra argument":        {append(slices.Clone(validArgs), "events"), `unknown command "events"`},
		"unknown flag":          {append(slices.Clone(validArgs), "--vacuum"), "vacuum"},
		"zero target":           {append(slices.Clone(validArgs), "--target-size-mb", "0"), "target-size-mb"},
		"negative target":       {append(slices.Clone(validArgs), "--target-size-mb", "-5"), "target-size-mb"},
		"overflowing target":    {append(slices.Clone(validArgs), "--target-size-mb", "8796093022208"), "target-size-mb"},
		"empty age":             {append(slices.Clone(validArgs), "--expire-older-than="), "--expire-older-than has an empty value"},
		"non-numeric target":    {append(slices.Clone(validArgs), "--target-size-mb", "much"), "target-size-mb"},
		"trailing command":      {append(slices.Clone(validArgs), "compact"), "which has no COMMAND"},
		"flag before a command": {[]string{"--orphans", "compact", f.name()}, "--orphans belongs to ColdFront"},
		"after a command":       {[]string{"compact", "--dsn", f.db.DSN, "--table", f.unqualifiedName()}, "table"},
	} {
		r := f.compactor(c.args...)
		require.Equal(t, 2, r.code, "%s: %s", name, r.stderr)
		require.Contains(t, r.stderr, c.wantOutput, name)
	}
	require.Empty(t, f.catalog.Requests(), "usage errors must not reach the catalog")

	r := f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName()+"_none")
	require.Equal(t, 1, r.code)
	require.NotEmpty(t, r.grep("compactor: .*_none"), r.stderr)
}

// As in ColdFront, everything after the first dot is the table name.
func TestColdFrontCLI_DottedTableName(t *testing.T) {
	t.Parallel()
	f := newColdFrontFixture(t)
	r := f.compactor("--dsn", f.db.DSN, "--table", "lake.my.table", "--dry-run")
	require.Equal(t, 1, r.code, r.stderr)
	require.Contains(t, r.stderr, `compactor: lake."my.table" — `)
	require.True(t, slices.ContainsFunc(f.catalog.Requests(), func(q testenv.Request) bool {
		return strings.HasSuffix(q.Path, "/namespaces/lake/tables/my.table")
	}))
}

func TestColdFrontCLI_Version(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, args := range [][]string{{"--version"}, {"-version"}, {"--version", "--table", "t"}} {
		r := f.compactor(args...)
		require.Equal(t, 0, r.code, r.stderr)
		require.Regexp(t, `^compactor \S+ .*\n$`, r.stdout)
	}

	help := f.compactor("help", "coldfront").stdout
	for _, flag := range coldfront.Flags() {
		require.True(t, strings.Contains(help, "--"+flag.Names()[0]), flag.Names()[0])
	}
}

func TestColdFrontCLI_Orphans(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newColdFrontFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
	rows := tabletest.Rows(t, tbl)
	var orphans []string
	for i := range 3 {
		orphans = append(orphans, fmt.Sprintf("%s/data/stray-%d.parquet", tbl.Location(), i))
	}
	f.putObjects(orphans...)
	live := slices.DeleteFunc(f.objects(), func(o string) bool { return slices.Contains(orphans, o) })
	f.backdateObjects()

	run := func(flags ...string) execution {
		return f.compactor(append([]string{"--dsn", f.db.DSN, "--table", f.unqualifiedName()}, flags...)...)
	}

	r := run("--orphans", "--dry-run")
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stderr, " — 3 orphan file(s) older than 72h0m0s would be deleted\n")
	require.NotEmpty(t, r.grep(`1 group\(s\), 6 of 6 files`), r.stdout)
	require.Len(t, f.objects(), len(live)+len(orphans), "a dry run deletes nothing")

	r = run("--orphans", "--orphan-age", "240000h", "--dry-run")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "0 orphan", r.grep(`[0-9]+ orphan`), r.stdout)
	r = run("--orphans", "--orphan-age", "0s")
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "orphan-age")
	r = run("--orphan-age", "0s", "--dry-run")
	require.Equal(t, 0, r.code, "--orphan-age is ignored without --orphans: %s", r.stderr)

	r = run("--orphans")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.NotEmpty(t, r.grep(`deleted 3 orphan file\(s\) older than 72h0m0s\n`), r.stdout)
	remaining := f.objects()
	for _, o := range live {
		require.Contains(t, remaining, o, "files that a snapshot references must be kept")
	}
	for _, o := range orphans {
		require.NotContains(t, remaining, o)
	}
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	require.Contains(t, run("--orphans").stderr, " — deleted 0 orphan file(s) older than 72h0m0s\n")
	r = run("--orphans", "--dry-run")
	require.Equal(t, "0 orphan", r.grep(`[0-9]+ orphan`), r.stdout)
	require.NotEmpty(t, r.grep("nothing to compact"), r.stdout)
}

// As in ColdFront, an invalid sort key skips compaction with a warning. Orphan removal still runs,
// and the exit code is 0.
func TestColdFrontCLI_SkippedTable(t *testing.T) {
	t.Parallel()
	f := newColdFrontFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(props("coldfront.sort-key", "no_such_column")), 6, 10)
	orphan := tbl.Location() + "/data/stray.parquet"
	f.putObjects(orphan)
	f.backdateObjects()

	r := f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--orphans")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.NotEmpty(t, r.grep(f.name()+" NOT compacted: .*sort.*Fix coldfront.sort-key or unset it"), r.stdout)
	require.NotEmpty(t, r.grep(`deleted 1 orphan file`), r.stdout)
	require.NotContains(t, f.objects(), orphan)

	r = f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--output", "json")
	require.Equal(t, 0, r.code, "the exit code must not depend on the output format: %s", r.stderr)
	require.NotContains(t, r.stdout, `"exit_code": 3`)
	require.Contains(t, r.stderr, "NOT compacted")
}

func TestColdFrontCLI_Expire(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newColdFrontFixture(t)
	tbl := f.create()
	for i := range 6 {
		tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(10*i, 10))
	}
	rows := tabletest.Rows(t, tbl)
	run := func(flags ...string) execution {
		t.Helper()
		r := f.compactor(append([]string{"--dsn", f.db.DSN, "--table", f.unqualifiedName()}, flags...)...)
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
		return r
	}
	snapshots := func() int { return len(f.load().Metadata().Snapshots()) }
	countPattern := `[0-9]+ snapshot`

	require.Contains(t, run("--expire-snapshots", "--dry-run").stderr, f.name()+": 6 snapshot(s); would expire 0 and keep 6\n", "the default of 168 h expires nothing")
	r := run("--expire-snapshots", "--expire-older-than", "0s", "--expire-retain-last", "2", "--dry-run")
	require.Equal(t, "6 snapshot", r.grep(countPattern), r.stdout)
	require.Contains(t, r.stderr, "would expire 4 and keep 2")
	require.Equal(t, 6, snapshots())

	// Compaction adds a snapshot. All older snapshots then expire, but their files are kept.
	r = run("--expire-snapshots", "--expire-older-than", "0s", "--expire-keep-files")
	require.Contains(t, r.stderr, f.name()+": expired 6 snapshot(s), kept 1\n")
	require.Equal(t, 1, snapshots())
	require.Len(t, f.dataObjects(), 7)
	require.Equal(t, "1 snapshot", run("--expire-snapshots", "--dry-run").grep(countPattern))
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	// The kept files are now orphans, so --orphans deletes them.
	f.backdateObjects()
	r = run("--orphans", "--max-hold", "0")
	require.NotEqual(t, "0 orphan", r.grep(`[0-9]+ orphan`), r.stdout)
	require.Len(t, f.dataObjects(), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	// Without --expire-keep-files, expiration deletes the files itself. The other --expire-* flags
	// have no effect without --expire-snapshots.
	for i := range 5 {
		tabletest.Append(t, f.load(), tabletest.SequentialRows(100+10*i, 10))
	}
	before := snapshots()
	run("--expire-snapshots", "--expire-older-than", "90m", "--dry-run") // Unlike --older-than, it accepts bare minutes.
	run("--expire-older-than", "0s", "--dry-run")
	run("--expire-older-than", "0s", "--expire-keep-files")
	require.Equal(t, before+1, snapshots(), "only a compaction")
	run("--expire-snapshots", "--expire-older-than", "0s")
	require.Equal(t, 1, snapshots())
	require.Len(t, f.dataObjects(), 1)
}

func TestColdFrontCLI_UsesTheTrash(t *testing.T) {
	t.Parallel()
	const gracePeriod = "COMPACTOR_DEFAULTS_ORPHANS_GRACE_PERIOD"
	for name, c := range map[string]struct {
		env          map[string]string
		props        []string
		isRestorable bool
	}{
		"by default":                {isRestorable: true},
		"not with a period of zero": {env: map[string]string{gracePeriod: "0"}},
		"if the table asks for it": {
			env: map[string]string{gracePeriod: "0"}, props: []string{"compactor.orphans.grace-period", "30d"}, isRestorable: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newColdFrontFixture(t)
			maps.Copy(f.env, c.env)
			tbl := tabletest.AppendFilesInOneCommit(t, f.create(props(c.props...)), 6, 10)
			f.putObjects(tbl.Location() + "/data/stray.parquet")
			removed := f.dataObjects()
			f.backdateObjects()

			r := f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--expire-snapshots", "--expire-older-than", "0s", "--orphans")
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Contains(t, r.stderr, ": expired 1 snapshot(s), kept 1\n")
			require.Contains(t, r.stderr, "deleted 1 orphan file(s) older than 72h0m0s\n")
			require.Len(t, f.dataObjects(), 1)
			if !c.isRestorable {
				require.Empty(t, f.trash())
				return
			}

			r = f.compactor("restore", "--dsn", f.db.DSN, "--all-runs", f.name())
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Subset(t, f.dataObjects(), removed)
		})
	}
}

func TestColdFrontCLI_DisabledTable(t *testing.T) {
	t.Parallel()
	f := newColdFrontFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(props("compactor.disabled", "true")), 6, 10)

	r := f.compactor("--dsn", f.db.DSN, "--table", f.unqualifiedName(), "--expire-snapshots", "--expire-older-than", "0s", "--orphans")
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stderr, "nothing to compact (0 files scanned): ")
	require.Contains(t, r.stderr, "NOT expired: ")
	require.Contains(t, r.stdout, "compactor.disabled")
	require.Zero(t, f.commitCount())
}
