package main

import (
	"context"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// outage makes a proxy fail from the first matching request that arrives while the claim is held.
type outage struct {
	started chan struct{}
	end     func()
}

func (f *fixture) failUnderClaim(proxy *testenv.Proxy, matches func(*http.Request) bool, fault func(ended <-chan struct{}) testenv.Action) outage {
	conn, err := pgx.Connect(f.t.Context(), f.db.DSN)
	require.NoError(f.t, err)
	f.t.Cleanup(func() { _ = conn.Close(context.Background()) })

	var mu sync.Mutex
	var failing bool
	started, ended := make(chan struct{}), make(chan struct{})
	proxy.Handle(testenv.Rule{Action: fault(ended), Match: func(r *http.Request) bool {
		mu.Lock()
		defer mu.Unlock()
		if !failing && matches(r) {
			const claimIsHeld = `SELECT count(*) > 0 FROM pg_locks l JOIN pg_database d ON d.oid = l.database
				WHERE locktype = 'advisory' AND granted AND datname = current_database()`
			if conn.QueryRow(context.Background(), claimIsHeld).Scan(&failing) == nil && failing {
				close(started)
			}
		}
		return failing && matches(r)
	}})
	return outage{started: started, end: sync.OnceFunc(func() {
		proxy.ClearRules()
		close(ended)
	})}
}

// writeDuring acquires the claim while the outage lasts, appends a row, and then ends the outage. It
// returns the result of p, which must hold the claim when the outage starts.
func (f *fixture) writeDuring(o outage, p *process) execution {
	f.t.Helper()
	defer o.end()
	select {
	case <-o.started:
	case <-p.done:
		f.t.Fatalf("compactor ended before the outage: %s%s", p.stdout, p.stderr)
	}

	held, err := f.openClaimer().Acquire(f.t.Context(), f.claimKey(), claim.AcquireOptions{Timeout: time.Minute})
	require.NoError(f.t, err, "%s", p.stderr)
	tabletest.Append(f.t, f.load(), tabletest.SequentialRows(1000, 1))
	require.NoError(f.t, held.Release(f.t.Context()))

	o.end()
	return p.result(2 * time.Minute)
}

func anyRequest(*http.Request) bool { return true }

func respondWith(status int) func(<-chan struct{}) testenv.Action {
	return func(<-chan struct{}) testenv.Action { return testenv.RespondWithoutForward(status, "") }
}

func stall(ended <-chan struct{}) testenv.Action { return testenv.BlockUntil(ended) }

// Every step gives the claim to a waiting writer while the object store does not respond, and finishes
// once it does.
func TestMaxHold_EveryStepYields(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, flags := range map[string][]string{
		"compact":    nil,
		"manifests":  nil,
		"statistics": nil,
		"expire":     {"--older-than", "0s"},
		"orphans":    {"--older-than", "0s", "--" + riskFlag},
		"repair":     {"--drop-missing-files", "--max-missing-ratio", "1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := tabletest.AppendFiles(t, f.create(), 6, 2)
			rows := 6*2 + 1
			f.putObjects(tbl.Location() + "/data/orphan.parquet")
			if name == "repair" {
				checktest.Open(t, tbl).Inject("missing data file")
				rows -= 2
			}

			o := f.failUnderClaim(f.s3, anyRequest, stall)
			r := f.writeDuring(o, f.start(f.args(name, append(flags, "--max-hold", "100ms")...)...))

			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Equal(t, "done", r.step(t).Status, r.stdout)
			require.NotContains(t, r.stdout, "foreign_commits")
			require.Len(t, tabletest.Rows(t, f.load()), rows)
			require.Zero(t, f.runOnTable("check").code)
		})
	}
}

// The claim does not serialize the groups, and a writer on another node does not wait for them.
func TestMaxHold_RoundOfManyGroupsYields(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const groups = 16
	m := newMesh(t)
	f := m.newFixture(t)
	size := tabletest.LargestFileSize(t, tabletest.AppendFilesInOneCommit(t, f.create(), 2*groups, 2))

	// The outage starts once every group is uploading its output.
	var uploads atomic.Int64
	started, ended := make(chan struct{}), make(chan struct{})
	f.s3.Handle(testenv.Rule{Action: stall(ended), Match: func(r *http.Request) bool {
		isOutput := r.Method == http.MethodPut && path.Ext(r.URL.Path) == ".parquet"
		if isOutput && uploads.Add(1) == groups {
			close(started)
		}
		return isOutput
	}})

	p := f.start(f.compactArgs("--max-hold", "1ms", "--max-concurrent-file-group-rewrites", itoa(groups), "--memory", "8GiB",
		"--min-input-files", "2", "--target-file-size", itoa(2*size), "--max-file-group-size", itoa(2*size))...)
	f.db = m[1]
	r := f.writeDuring(outage{started: started, end: sync.OnceFunc(func() { close(ended) })}, p)

	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Len(t, r.step(t).Rounds, 1)
	require.Contains(t, r.stdout, "claim_yields")
	require.Len(t, tabletest.Files(t, f.load()), groups+1)
	require.Len(t, tabletest.Rows(t, f.load()), 2*groups*2+1)
}

// A backoff ends the hold long before max_hold does.
func TestMaxHold_BackoffYields(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, fail := range map[string]func(*fixture) outage{
		"store": func(f *fixture) outage {
			return f.failUnderClaim(f.s3, anyRequest, respondWith(http.StatusServiceUnavailable))
		},
		"catalog": func(f *fixture) outage {
			isCommit := func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) }
			return f.failUnderClaim(f.catalog, isCommit, respondWith(http.StatusTooManyRequests))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)

			r := f.writeDuring(fail(f), f.start(f.compactArgs("--max-hold", "1h")...))

			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Contains(t, r.stdout, "claim_yields")
			require.Len(t, tabletest.Rows(t, f.load()), 6*2+1)
			require.Len(t, f.load().Metadata().Snapshots(), 3)
			kept := r.step(t).Kept
			require.Equal(t, name == "catalog", len(kept) > 0, "the files of a throttled request are left to orphan removal")
			require.Len(t, kept, f.runOnTable("orphans", "--dry-run", "--older-than", "0s", "--"+riskFlag).step(t).Orphans.Found)
		})
	}
}
