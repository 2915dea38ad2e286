package main

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// pausedRun is a compactor process that is blocked during a rewrite. Its data file upload gets no
// response until resume is called.
type pausedRun struct {
	*process
	fixture *fixture
	rows    []string
	objects []string
	resume  func()
}

// pauseInRewrite starts compacting a fragmented table and returns when the output upload begins.
// After resume, the upload reaches the object store if forward is true and is dropped otherwise.
func (f *fixture) pauseInRewrite(forward bool) *pausedRun {
	f.t.Helper()
	tbl := tabletest.AppendFilesInOneCommit(f.t, f.create(), 20, 5)
	p := &pausedRun{fixture: f, rows: tabletest.Rows(f.t, tbl), objects: f.objects()}

	uploading, gate := make(chan struct{}), make(chan struct{})
	afterResume := testenv.DropWithoutForward()
	if forward {
		afterResume = testenv.Forward()
	}

	// The run retries a stalled upload, so every attempt is held until resume.
	signalUpload := sync.OnceFunc(func() { close(uploading) })
	f.s3.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, ".parquet")
		},
		Before: func(*http.Request) { signalUpload() },
		Action: testenv.BlockUntil(gate, afterResume),
	})

	resumed := false
	p.resume = func() {
		if !resumed {
			resumed = true
			f.s3.ClearRules()
			close(gate)
		}
	}
	f.t.Cleanup(p.resume)

	p.process = f.start(f.compactArgs("--max-hold", "0")...) // The stalled upload could otherwise cause a yield.
	select {
	case <-uploading:
	case <-p.done:
		f.t.Fatalf("compactor exited with %d before uploading: %s", p.code, p.stderr)
	case <-time.After(time.Minute):
		f.t.Fatalf("no upload after a minute: %s", p.stderr)
	}
	return p
}

// requireUnchanged checks that the run left the table and its objects unchanged.
func (p *pausedRun) requireUnchanged() {
	f := p.fixture
	f.t.Helper()
	tbl := f.load()
	require.Len(f.t, tbl.Metadata().Snapshots(), 1, "no snapshot may be added")
	require.Equal(f.t, p.rows, tabletest.Rows(f.t, tbl))
	require.Equal(f.t, p.objects, f.objects(), "no file may be left behind")
	require.Zero(f.t, f.commitCount())
}

// A run that loses its claim during the rewrite deletes its uncommitted files and exits with 11.
func TestCompact_ClaimLost(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, loseClaim := range map[string]func(*testing.T, *fixture, *testenv.TCPProxy){
		"backend terminated": func(t *testing.T, f *fixture, _ *testenv.TCPProxy) {
			f.db.Exec(t, `SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted
				AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`)
		},
		"connection dropped": func(_ *testing.T, _ *fixture, proxy *testenv.TCPProxy) { proxy.Cut() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			proxy := f.proxyPostgres()
			p := f.pauseInRewrite(false)

			loseClaim(t, f, proxy)
			require.Equal(t, 11, p.wait(time.Minute), p.stderr)
			require.True(t, f.isClaimFree())

			p.resume()
			p.requireUnchanged()
		})
	}
}

// proxyPostgres puts a TCP proxy between compactor and PostgreSQL.
func (f *fixture) proxyPostgres() *testenv.TCPProxy {
	f.t.Helper()
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(f.db.Server.Port))
	proxy := testenv.NewTCPProxy(f.t, address)
	f.env["COMPACTOR_CLAIM_POSTGRES"] = strings.Replace(f.db.DSN, address, proxy.Addr, 1)
	require.NotEqual(f.t, f.db.DSN, f.env["COMPACTOR_CLAIM_POSTGRES"])
	return proxy
}

// The claim session overrides role-level timeouts that would otherwise end a long-held claim.
func TestCompact_RoleWithShortTimeouts(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	dsn := f.db.Role(t, "shortlived")
	login, err := url.Parse(dsn)
	require.NoError(t, err)
	for setting, value := range map[string]string{
		"idle_session_timeout": "2s", "idle_in_transaction_session_timeout": "2s", "statement_timeout": "2s", "lock_timeout": "1s",
	} {
		f.db.Exec(t, fmt.Sprintf("ALTER ROLE %s SET %s = '%s'", login.User.Username(), setting, value))
	}
	f.env["COMPACTOR_CLAIM_POSTGRES"] = dsn

	p := f.pauseInRewrite(true)
	select {
	case <-p.done:
		t.Fatalf("the claim did not survive the role's timeouts: %d %s", p.code, p.stderr)
	case <-time.After(5 * time.Second):
	}

	p.resume()
	require.Equal(t, 0, p.wait(time.Minute), p.stderr)
	require.Equal(t, p.rows, tabletest.Rows(t, f.load()))
}

// An unusable claim database is detected before any request to the object store or the catalog.
func TestCompact_UnusableClaimDatabase(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, dsn := range map[string]func(*testing.T, *fixture) string{
		"standby": func(t *testing.T, _ *fixture) string {
			return testenv.NewPostgres(t, testenv.PostgresOptions{Major: 15}).Standby(t).DSN("postgres")
		},
		"wrong certificate authority": func(t *testing.T, _ *fixture) string {
			server := testenv.NewPostgres(t, testenv.PostgresOptions{Major: 15, TLS: true})
			return strings.Replace(server.DSN("postgres"), url.QueryEscape(server.CACert), url.QueryEscape(testenv.UnrelatedCA(t)), 1)
		},
		"pooler": func(t *testing.T, f *fixture) string { return testenv.PgBouncer(t, f.db, "transaction") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
			f.env["COMPACTOR_CLAIM_POSTGRES"] = dsn(t, f)

			r := f.compact()
			require.Equal(t, 2, r.code, r.stderr)
			require.Empty(t, f.s3.Requests(), "unexpected object store requests")
			require.Empty(t, f.catalog.Requests(), "unexpected catalog requests")
		})
	}
}
