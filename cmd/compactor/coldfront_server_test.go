package main

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/claimtest"
)

// usePostgresVariables makes child processes find dsn as psql would.
func (f *fixture) usePostgresVariables(dsn string) {
	u, err := url.Parse(dsn)
	require.NoError(f.t, err)
	f.env["PGHOST"], f.env["PGPORT"], f.env["PGDATABASE"], f.env["PGUSER"] = u.Hostname(), u.Port(), u.Path[1:], u.User.Username()
	f.env["PGPASSWORD"], _ = u.User.Password()
}

// coldFrontRole returns the DSN of a role that has the grants listed in the guide.
func (f *fixture) coldFrontRole(fake *claimtest.ColdFront) string {
	return f.db.Role(f.t, "maintenance", fake.Grants()...)
}

func TestColdFrontServer_PostgresVariables(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFrontMesh)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
	rows := tabletest.Rows(t, tbl)
	f.usePostgresVariables(f.coldFrontRole(fake))
	f.env["AWS_ACCESS_KEY_ID"], f.env["AWS_SECRET_ACCESS_KEY"] = "another", "program"

	r := f.start("--table", f.unqualifiedName()).result(time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stderr, "compacted: 6 files -> 1")
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	// The catalog is shared with other tests, so a glob stands in for --all.
	tabletest.AppendFilesInOneCommit(t, f.load(), 12, 10)
	r = f.start("run", "--output", "json", f.name()+"*").result(time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stdout, `"claim_mode": "coldfront"`)
	require.Len(t, tabletest.Files(t, f.load()), 1)

	r = f.start("claim", "exec", f.name(), "--", "true").result(time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
}

func TestColdFrontServer_EveryCommandHidesSecrets(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFront)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
	dsn := f.coldFrontRole(fake)
	u, err := url.Parse(dsn)
	require.NoError(t, err)
	password, _ := u.User.Password()

	run := func(secret string, args ...string) execution {
		t.Helper()
		r := f.compactor(append([]string{"--dsn", dsn, "--log-level", "debug", "--verbose"}, args...)...)
		require.NotContains(t, r.stdout+r.stderr, secret, args)
		require.NotContains(t, r.stdout+r.stderr, password, args)
		return r
	}
	commands := [][]string{
		{"config", "show"}, {"config", "show", "--output", "json"}, {"config", "validate"}, {"doctor", f.name()},
		{"inspect", f.name()}, {"check", f.name()}, {"run", "--dry-run", f.name()}, {"claim", "status", f.name()},
		{"--table", f.name(), "--dry-run"}, {"compact", f.name()},
	}
	for _, args := range commands {
		r := run(f.lake.SecretKey, args...)
		require.Equal(t, 0, r.code, "%v: %s%s", args, r.stdout, r.stderr)
	}
	require.Regexp(t, `storage.s3.secret_access_key +\(redacted\) +server coldfront.storage_secret`, run(f.lake.SecretKey, "config", "show").stdout)

	fake.Exec(t, "UPDATE coldfront.storage_secret SET secret = 'wrong-secret'")
	require.NotZero(t, run("wrong-secret", "inspect", f.name()).code)
	require.NotZero(t, run("wrong-secret", "doctor", f.name()).code)

	fake.Exec(t, "UPDATE coldfront.storage_secret SET storage_type = 'azure', connection_string = 'AccountName=lake;AccountKey=c2VjcmV0'")
	require.Regexp(t, `storage.azure.connection_string +\(redacted\)`, run("c2VjcmV0", "config", "show").stdout)
	fake.Exec(t, "UPDATE coldfront.storage_secret SET connection_string = 'AccountKey=c2VjcmV0'")
	require.Equal(t, 2, run("c2VjcmV0", "config", "show").code)
}

func TestColdFrontServer_VendedCredentials(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFront)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
	fake.Exec(t, "DELETE FROM coldfront.storage_secret; INSERT INTO coldfront.storage_secret (vended) VALUES (true)")
	vendor, endpoint := newCredentialVendor(f, time.Hour, 0, false)
	f.env["COMPACTOR_CATALOG_PROPERTIES"] = "s3.endpoint=" + endpoint
	f.env["AWS_ACCESS_KEY_ID"], f.env["AWS_SECRET_ACCESS_KEY"] = "another", "program"
	f.env["COMPACTOR_STORAGE_S3_REGION"] = f.lake.Region // A storage section must not activate the AWS variables.

	r := f.start("--dsn", f.db.DSN, "--table", f.name()).result(time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
	require.Len(t, tabletest.Files(t, f.load()), 1)
	vendor.mu.Lock()
	defer vendor.mu.Unlock()
	require.NotEmpty(t, vendor.used)
	require.Zero(t, vendor.rejected)
}

func TestColdFrontServer_RejectsOtherClaimModes(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, _ := newColdFrontNode(t, claimtest.InstallColdFront)
	f.create()
	policy := filepath.Join(t.TempDir(), "compactor.yaml")

	for _, section := range []string{"{mode: file, dir: '" + t.TempDir() + "'}", "{mode: none}"} {
		writeTextFile(t, policy, "claim: "+section)
		for _, args := range [][]string{{"--table", f.name()}, {"run", f.name()}, {"claim", "status", f.name()}} {
			args = append([]string{"--dsn", f.db.DSN, "--config", policy}, args...)
			r := f.start(args...).result(time.Minute)
			require.Equal(t, 2, r.code, args)
			require.Contains(t, r.stderr, "would not exclude ColdFront's writers")
		}

		r := f.compactor("run", "--dsn", f.db.DSN, "--config", policy, "--claim-mode", "coldfront", f.name())
		require.Zero(t, r.code, r.stderr)
	}
}

func TestColdFrontServer_Errors(t *testing.T) {
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFront)
	f.create()
	requireError := func(dsn string, code int, want string) {
		t.Helper()
		for _, args := range [][]string{{"--table", f.name()}, {"run", f.name()}, {"doctor", f.name()}} {
			r := f.compactor(append(args, "--dsn", dsn)...)
			require.Equal(t, code, r.code, "%v: %s%s", args, r.stdout, r.stderr)
			require.Contains(t, r.stdout+r.stderr, want)
			require.NotContains(t, r.stdout+r.stderr, "catalog.uri")
			require.NotContains(t, r.stdout+r.stderr, "hunter2")
		}
	}

	requireError(f.db.Role(t, "nobody"), 2, `GRANT USAGE ON SCHEMA coldfront TO "nobody_`)
	writer := f.db.Role(t, "writer", "USAGE ON SCHEMA coldfront", "SELECT ON coldfront.tiered_views")
	requireError(writer, 2, `GRANT SELECT ON coldfront.storage_secret TO "writer_`)
	requireError(f.db.Role(t, "reader", "USAGE ON SCHEMA coldfront", "SELECT ON coldfront.storage_secret"), 2, `GRANT SELECT ON coldfront.tiered_views TO "reader_`)
	requireError(testenv.Postgres(t).DSN, 2, "the ColdFront extension is not installed")
	requireError("postgres://user:hunter2@127.0.0.1:1/db", 1, "connect to PostgreSQL")
	requireError("postgres://user:hunter2/x@127.0.0.1:1/db", 2, "must be escaped")

	r := f.compactor("claim", "status", "--dsn", writer, f.name())
	require.Equal(t, 0, r.code, "a claim needs no object store: %s", r.stderr)

	fake.Exec(t, "DELETE FROM coldfront.storage_secret")
	requireError(f.db.DSN, 2, "set_storage_secret")
	fake.Exec(t, "INSERT INTO coldfront.storage_secret (name, vended) VALUES ('other', true)")
	fake.Set(t, "coldfront.lakekeeper_endpoint", "")
	requireError(f.db.DSN, 2, "coldfront.lakekeeper_endpoint: is not set")
}

func TestColdFrontServer_EndpointWithoutPath(t *testing.T) {
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFront)
	f.create()
	catalog, err := url.Parse(f.catalog.URL)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(catalog)

	for _, c := range []struct {
		prefix   string
		wantCode int
	}{{"/catalog", 0}, {"", 0}, {"/elsewhere", 1}} {
		routes := http.NewServeMux()
		routes.Handle(c.prefix+"/v1/", http.StripPrefix(c.prefix, proxy))
		server := httptest.NewServer(routes)
		t.Cleanup(server.Close)
		fake.Set(t, "coldfront.lakekeeper_endpoint", server.URL)

		r := f.compactor("--dsn", f.db.DSN, "--table", f.name())
		require.Equal(t, c.wantCode, r.code, "%q: %s", c.prefix, r.stderr)
		if c.wantCode != 0 {
			require.Contains(t, r.stderr, server.URL+"/catalog: ")
			require.Contains(t, r.stderr, server.URL+": ")
		}
	}
}

func TestColdFrontServer_FailureIsInMetrics(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "compactor.prom")
	r := runWithEnv(t, map[string]string{"COMPACTOR_METRICS_TEXTFILE": file}, "run", "--all", "--dsn", "host=127.0.0.1 port=1")
	require.Equal(t, 1, r.code, r.stderr)
	require.FileExists(t, file)
}

// A writer in another process holds the reference that a beta stores for a decoupled table.
func TestColdFrontServer_WaitsForRegisteredReference(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFront)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
	fake.Downgrade(t)
	ref := "ice." + f.name()
	fake.Register(t, "public", f.unqualifiedName(), ref)
	writer := f.db.Conn(t)
	_, err := writer.Exec(t.Context(), `BEGIN; SELECT coldfront._claim_iceberg_external('`+ref+`')`)
	require.NoError(t, err)

	flags := []string{"--dsn", f.db.DSN, "--claim-timeout", "300ms"}
	require.Equal(t, 10, f.compactor(append(flags, "--table", f.unqualifiedName())...).code)
	require.Equal(t, 10, f.compactor(append(flags, "compact", f.name())...).code)
	require.Equal(t, 1, f.compactor(append(flags, "claim", "exec", "--no-catalog", strings.ToUpper(f.name()), "--", "true")...).code)
	require.Contains(t, f.compactor(append(flags, "claim", "status", f.name())...).stdout, ref)
	require.Zero(t, f.commitCount())

	_, err = writer.Exec(t.Context(), "COMMIT")
	require.NoError(t, err)
	require.Equal(t, 0, f.compactor(append(flags, "--table", f.unqualifiedName())...).code)
	require.Equal(t, 1, f.commitCount())
}

func TestColdFrontServer_AdoptedTableOnMesh(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFrontMesh)
	view := f.ident
	f.ident = table.Identifier{f.lake.Namespace, "adopted"}
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
	ref := f.claimKey().ColdFront("")
	fake.Register(t, view[0], view[1], ref)
	f.usePostgresVariables(f.coldFrontRole(fake))

	// The wait for a writer on another node ends on a timeout and on SIGTERM.
	fake.ClaimOnPeer(t, ref)
	r := f.start("--table", f.name(), "--claim-timeout", "300ms").result(time.Minute)
	require.Equal(t, 10, r.code, r.stderr)
	p := f.start("--table", view[1])
	require.Eventually(t, func() bool { return strings.Contains(p.stderr.String(), "waiting for the claim") }, time.Minute, 20*time.Millisecond)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 143, p.wait(time.Minute), p.stderr)
	fake.ReleaseOnPeer(t, ref)

	args := []string{"--dsn", f.db.DSN, "--table", view[1]}
	fake.Exec(t, "UPDATE coldfront.tiered_views SET is_writable = false")
	require.Equal(t, 1, f.compactor(args...).code, "a read-only view does not select its table")
	require.Zero(t, f.commitCount())

	fake.Exec(t, "UPDATE coldfront.tiered_views SET is_writable = true")
	r = f.compactor(args...)
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stderr, "compactor: "+f.name()+" — compacted: 6 files -> 1")

	f.ident = view
	f.create()
	r = f.compactor(args...)
	require.Contains(t, r.stderr, "compactor: "+f.name()+" — nothing to compact", "an Iceberg table precedes a view")
	require.Contains(t, r.stderr, "uses another Iceberg table")
}

func TestColdFrontServer_LeavesReadOnlyTable(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFront)
	tabletest.AppendFiles(t, f.create(), 6, 10)
	fake.Exec(t, "DELETE FROM coldfront.tiered_views")
	fake.Register(t, "app", "adopted", "ice."+strings.ToUpper(f.name()))
	fake.Exec(t, "UPDATE coldfront.tiered_views SET is_writable = false")
	dsn := f.coldFrontRole(fake)
	file := filepath.Join(t.TempDir(), "policy.yaml")
	run := func(policy string, args ...string) string {
		t.Helper()
		require.NoError(t, os.WriteFile(file, []byte(policy), 0o600))
		r := f.compactor(append([]string{"--dsn", dsn, "--config", file, "--verbose"}, args...)...)
		require.Zero(t, r.code, r.stderr)
		return r.stdout + r.stderr
	}

	const policy = "defaults: {expire: {enabled: true, older_than: 0s}, orphans: {enabled: true}}\n"
	for _, command := range []string{"run", "run --dry-run", "run --claim-mode none", "expire", "orphans", "tasks", "--table"} {
		require.Contains(t, run(policy, append(strings.Fields(command), f.name())...), "adopted the table read-only", command)
	}
	run(policy, "run", f.name()+"*")
	require.Zero(t, f.commitCount())

	run(policy+"tables: [{match: '*', disabled: false}]", "compact", f.name())
	require.Len(t, tabletest.Files(t, f.load()), 1)

	fake.Exec(t, "ALTER TABLE coldfront.tiered_views DROP is_writable") // as in a beta
	run(policy, "run", f.name()+"*")
	require.Len(t, f.load().Metadata().Snapshots(), 1)
}

func TestColdFrontServer_DoctorReportsRejectedClaim(t *testing.T) {
	t.Parallel()
	f, fake := newColdFrontNode(t, claimtest.InstallColdFrontMesh)
	f.create()
	args := []string{"doctor", "--dsn", f.coldFrontRole(fake), f.name()}
	require.Contains(t, f.compactor(args...).stdout, "claims can be acquired")

	fake.Exec(t, "DELETE FROM coldfront.peer_slots")
	r := f.compactor(args...)
	require.Equal(t, 2, r.code, r.stdout)
	require.Contains(t, r.stdout, "peer n2 has no slot")
}
