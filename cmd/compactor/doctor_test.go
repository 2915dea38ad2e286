package main

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/doctor"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// unreachableAddr is an address on which nothing listens.
const unreachableAddr = "127.0.0.1:1"

type doctorReport struct{ doctor.Report }

// findings returns the checks that did not pass, formatted as "component: check: verdict".
func (r doctorReport) findings() []string {
	out := []string{}
	for _, c := range r.Checks {
		if c.Verdict != doctor.OK {
			out = append(out, c.Component+": "+c.Name+": "+string(c.Verdict))
		}
	}
	return out
}

// messages returns a "text | remedy" line for each check with the given component and name.
func (r doctorReport) messages(component, name string) string {
	var out []string
	for _, c := range r.Checks {
		if c.Component == component && c.Name == name {
			out = append(out, c.Message+" | "+c.Remedy)
		}
	}
	return strings.Join(out, "\n")
}

// editConfig replaces every occurrence of old in the configuration file.
func (f *fixture) editConfig(old, new string) {
	f.t.Helper()
	raw, err := os.ReadFile(f.config)
	require.NoError(f.t, err)
	require.Contains(f.t, string(raw), old)
	writeTextFile(f.t, f.config, strings.ReplaceAll(string(raw), old, new))
}

func TestDoctor_Healthy(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 2, 1)
	f.db.Exec(t, "ALTER DATABASE "+f.db.Name+" SET DateStyle = 'German'")
	before := f.objects()

	rep, r := f.doctor(f.name())
	require.Equal(t, 0, r.code, r.stdout)
	require.Empty(t, rep.findings())
	require.Contains(t, rep.messages("claim", "postgresql"), "PostgreSQL 15")
	require.Contains(t, rep.messages("catalog", "connection"), "rest catalog at "+f.catalog.URL)
	require.Contains(t, rep.messages("catalog", "table"), f.name()+" loaded")
	require.Contains(t, rep.messages("store", "read"), "metadata.json read")
	for _, component := range []string{"claim", "catalog", "store"} {
		require.Contains(t, rep.messages(component, "clock"), "differs from this machine's by", component)
	}

	writes := func(p *testenv.Proxy) int {
		return p.Count(func(r testenv.Request) bool {
			return r.Method != http.MethodGet && r.Method != http.MethodHead && !strings.HasSuffix(r.Path, "/tokens")
		})
	}
	require.Zero(t, writes(f.s3)+writes(f.catalog), "without --probe nothing is written")
	metadata := f.load().MetadataLocation()

	rep, r = f.doctor(f.name(), "--probe", "table")
	require.Equal(t, 0, r.code, r.stdout)
	for _, name := range []string{"write", "read back", "listed", "delete", "trash", "restore", "purge", "undo"} {
		require.NotEmpty(t, rep.messages("store", name), name)
	}
	require.Positive(t, writes(f.s3))
	require.Equal(t, before, f.objects(), "the probe must be deleted")
	require.Equal(t, metadata, f.load().MetadataLocation())

	r = f.compactor("doctor", "--config", f.config, f.name())
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stdout, "claim\n  ok       mode advisory: claims can be acquired\n")
}

func TestDoctor_UnreachableService(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 2, 1)

	f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://u:p@" + unreachableAddr + "/db"
	rep, r := f.doctor(f.name())
	require.Equal(t, 1, r.code, r.stdout)
	require.Equal(t, []string{"claim: mode advisory: failed"}, rep.findings(), "the other checks must still run")
	f.env["COMPACTOR_CLAIM_POSTGRES"] = f.db.DSN

	f.editConfig(f.s3.URL, "http://"+unreachableAddr)
	rep, r = f.doctor(f.name())
	require.Equal(t, 1, r.code, r.stdout)
	require.Equal(t, []string{"store: read: failed", "store: list: failed"}, rep.findings())
	require.Contains(t, rep.messages("store", "read"), "check the endpoint")
	f.editConfig("http://"+unreachableAddr, f.s3.URL)

	f.editConfig(f.catalog.URL, "http://"+unreachableAddr)
	rep, r = f.doctor(f.name())
	require.Equal(t, 1, r.code, r.stdout)
	require.Equal(t, []string{"catalog: connection: failed"}, rep.findings(), "the object store is checked at the warehouse location")
	require.Contains(t, rep.messages("catalog", "connection"), "check catalog.uri")
	require.Contains(t, rep.messages("store", "list"), f.lake.Warehouse)
}

func TestDoctor_InvalidSetting(t *testing.T) {
	t.Parallel()
	f := newFixtureOn(t, testenv.AuthenticatingLake(t))
	tabletest.AppendFilesInOneCommit(t, f.create(), 2, 1)
	checkWithEnv := func(name, value string, want []string, wantOutput string, args ...string) {
		t.Helper()
		old := f.env[name]
		f.env[name] = value
		defer func() { f.env[name] = old }()
		rep, r := f.doctor(append([]string{f.name()}, args...)...)
		require.Equal(t, 2, r.code, r.stdout)
		require.Equal(t, want, rep.findings())
		require.Contains(t, r.stdout, wantOutput)
		require.NotContains(t, r.stdout, "wrong-secret", "secrets are not shown")
	}

	checkWithEnv("COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY", "wrong-secret", []string{"store: read: error", "store: list: error"}, "secret key")
	checkWithEnv("COMPACTOR_CATALOG_CREDENTIAL", f.lake.AccessKey+":wrong-secret", []string{"catalog: connection: error"}, "check catalog.credential")
	checkWithEnv("COMPACTOR_CLAIM_POSTGRES", strings.Replace(f.db.DSN, "://", "://nobody-", 1), []string{"claim: mode advisory: error"}, "check user, password and pg_hba.conf")
	checkWithEnv("COMPACTOR_CLAIM_MODE", "bakery", []string{"claim: mode bakery: error"}, "compactor claim install")
	checkWithEnv("NOTHING", "", []string{"store: write: error"}, "check the bucket's name", "--probe", "s3://no-such-bucket/probe")

	rep, r := f.doctor(f.lake.Namespace + ".event")
	require.Equal(t, 2, r.code, r.stdout)
	require.Equal(t, []string{"catalog: table: error"}, rep.findings())
	require.Contains(t, rep.messages("catalog", "table"), "has events", "the closest name must be suggested")

	f.editConfig("type: rest", "tipe: rest")
	rep, r = f.doctor()
	require.Equal(t, 2, r.code)
	require.Equal(t, []string{"configuration: values: error"}, rep.findings())
	require.Contains(t, rep.messages("configuration", "values"), "did you mean catalog.type?")
}

func TestDoctor_StorePermissions(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 2, 1)
	denied := testenv.RespondWithoutForward(http.StatusForbidden, `<?xml version="1.0"?><Error><Code>AccessDenied</Code><Message>no</Message></Error>`)
	before := f.objects()
	f.s3.Handle(testenv.Rule{Match: func(r *http.Request) bool { return r.Method == http.MethodPut }, Action: denied})

	rep, r := f.doctor(f.name(), "--probe", "table")
	require.Equal(t, 2, r.code, r.stdout)
	require.Equal(t, []string{"store: write: error"}, rep.findings())
	require.Contains(t, rep.messages("store", "write"), "| allow writing (s3:PutObject)")
	require.Equal(t, before, f.objects())

	f.s3.ClearRules()
	f.s3.Handle(testenv.Rule{Match: func(r *http.Request) bool { return r.Method == http.MethodPost || r.Method == http.MethodDelete }, Action: denied})
	rep, r = f.doctor(f.name(), "--probe", "table")
	require.Equal(t, 2, r.code, r.stdout)
	require.Equal(t, []string{"store: delete: error", "store: cleanup: warning"}, rep.findings())
	leftovers := slices.DeleteFunc(f.objects(), func(o string) bool { return slices.Contains(before, o) })
	require.Len(t, leftovers, 1)
	require.Contains(t, rep.messages("store", "cleanup"), leftovers[0], "the leftover object must be reported")
}

// An object store timeout is not reported as a permission error, and the probe is still deleted.
func TestDoctor_StoreTimeout(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 2, 1)
	before := f.objects()
	unblock := make(chan struct{})
	f.s3.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return r.Method == http.MethodPut },
		Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) { <-unblock; return status, body }),
	})

	// The result is the same if, on a slow machine, the timeout expires before the object is sent.
	rep, r := f.doctor(f.name(), "--probe", f.load().Location()+"/data", "--timeout", "2s")
	close(unblock)

	require.Equal(t, 1, r.code, r.stdout)
	require.Contains(t, rep.findings(), "store: write: failed")
	require.Contains(t, rep.messages("store", "write"), "| timed out after 2s")
	require.NotContains(t, rep.messages("store", "write"), "s3:PutObject")
	require.Contains(t, rep.messages("store", "cleanup"), "compactor-probe-")
	require.Equal(t, before, f.objects(), "the probe must be deleted even though its write timed out")
}

func TestDoctor_ClockSkew(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 2, 1)
	skewDate := testenv.RewriteResponse(func(status int, h http.Header, body []byte) (int, []byte) {
		h.Set("Date", time.Now().Add(-10*time.Minute).UTC().Format(http.TimeFormat))
		return status, body
	})
	f.s3.Handle(testenv.Rule{Action: skewDate})
	f.catalog.Handle(testenv.Rule{Action: skewDate})
	f.now = func() time.Time { return time.Now().Add(90 * time.Minute) }

	rep, r := f.doctor(f.name())
	require.Equal(t, 3, r.code, r.stdout)
	require.Equal(t, []string{"claim: clock: warning", "catalog: clock: warning", "store: clock: warning"}, rep.findings())
	require.Contains(t, rep.messages("claim", "clock"), "by -1h")
	require.Contains(t, rep.messages("catalog", "clock"), "-10m")
	require.Contains(t, rep.messages("store", "clock"), "-10m")

	_, r = f.doctor(f.name(), "--max-skew", "2h")
	require.Equal(t, 0, r.code, r.stdout)
}

// doctor also works with a SQLite catalog and local files, without any server.
func TestDoctor_EmbeddedCatalog(t *testing.T) {
	t.Parallel()
	config, _ := newEmbeddedCatalog(t, "sales.orders")
	f := &fixture{t: t, env: map[string]string{}, config: config}

	rep, r := f.doctor("--probe", "table", "sales.orders")
	require.Equal(t, 0, r.code, r.stdout)
	require.NotEmpty(t, rep.messages("store", "delete"))
	leftovers, err := filepath.Glob(filepath.Join(filepath.Dir(config), "lake", "*", "*", "data", "*"))
	require.NoError(t, err)
	require.Empty(t, leftovers, "the probe directory must be deleted too")

	rep, r = f.doctor("--claim-mode", "none")
	require.Equal(t, 3, r.code, r.stdout)
	require.Contains(t, rep.findings(), "configuration: setting: warning", "the mode disables a configured claim")

	empty, _ := newEmbeddedCatalog(t)
	f.config = empty
	rep, r = f.doctor()
	require.Equal(t, 3, r.code, r.stdout)
	require.Equal(t, []string{"catalog: tables: warning"}, rep.findings())

	for _, args := range []string{"--probe x", "--probe table", "a.b c.d", "--max-skew 0s", "a.*"} {
		r := f.compactor(append([]string{"doctor", "--config", f.config}, strings.Fields(args)...)...)
		require.Equal(t, 2, r.code, "%s: %s", args, r.stderr)
	}
}

func TestDoctor_ReportsUnmatchedEntry(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 1, 1)

	// A namespace that cannot be listed excuses only the entries that could match its tables.
	closed := f.ident[0] + "_closed"
	require.NoError(t, f.directCatalog.Client().CreateNamespace(storetest.Context(t.Context(), f.directCatalog.Store()), []string{closed}, nil))
	f.catalog.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/namespaces/"+closed+"/tables") },
		Action: testenv.RespondWithoutForward(http.StatusForbidden, `{"error":{"message":"no","type":"ForbiddenException","code":403}}`),
	})
	doctorWith := func(match string) execution {
		f.writeConfig(string(f.mode), "tables: [{match: "+match+", expire: {older_than: 365d}}, {match: "+closed+".a, disabled: true}]\n")
		return f.compactor("doctor", "--config", f.config, "--timeout", "2m", f.name())
	}

	r := doctorWith(f.name() + "z")
	require.Equal(t, 3, r.code, r.stdout)
	require.Regexp(t, `eventsz" \(.*compactor.yaml.*\) matches no table`, r.stdout)

	r = doctorWith(f.name())
	require.Zero(t, r.code, r.stdout)
}
