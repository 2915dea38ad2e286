package smoke

import (
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/demo"
	"compactor/internal/testing/testenv"
)

// On a busy machine a request can stall. compactor then yields the claim, and commits in a later turn.
func TestSmoke_ToleratesStalledRequest(t *testing.T) {
	testenv.Integration(t)
	for _, mode := range testenv.Sample(t, 2, []string{"bakery", "file"}) {
		t.Run(mode, func(t *testing.T) {
			s := localSettings(t)
			if mode == "file" {
				s.Postgres = ""
			}
			proxy := testenv.NewProxy(t, s.S3Endpoint)
			s.S3Endpoint = proxy.URL
			j := newJob(t, s)

			// Uploads stall until the other writer has the claim, so compactor cannot finish in one turn.
			var hasYielded atomic.Bool
			proxy.Handle(testenv.Rule{Action: testenv.StallWithoutForward(), Match: func(r *http.Request) bool {
				if r.Method != http.MethodPut || hasYielded.Load() {
					return false
				}
				status, err := j.writer.Status(r.Context(), j.key())
				if err == nil && status.Holder != nil && status.Holder.Name == writerName {
					hasYielded.Store(true)
				}
				return !hasYielded.Load()
			}})

			report := j.runBetweenWriters(t, 1, "run", "--output", "json", j.name())
			requireReport(t, report, "done", demo.Files)
			require.Contains(t, string(report), `"claim_yields"`)
			j.drop(t)
		})
	}
}

func TestSmoke_ToleratesStalledPostgres(t *testing.T) {
	testenv.Long(t)
	s := localSettings(t)
	storeProxy := testenv.NewProxy(t, s.S3Endpoint)
	postgresProxy, dsn := testenv.ProxyDSN(t, s.Postgres)
	s.S3Endpoint, s.Postgres = storeProxy.URL, dsn
	j := newJob(t, s)

	// PostgreSQL stalls during the compaction, for longer than the bakery's default lease.
	storeProxy.Handle(testenv.Rule{Match: testenv.MethodPath(http.MethodPut, "/**"), Times: 1, Before: func(*http.Request) {
		postgresProxy.Stall()
		time.AfterFunc(12*time.Second, postgresProxy.Resume)
	}})
	requireReport(t, j.runBetweenWriters(t, 1, "run", "--output", "json", j.name()), "done", demo.Files)
	j.drop(t)
}

func TestSmoke_DetectsChangeWithoutClaim(t *testing.T) {
	testenv.Integration(t)
	j := newJob(t, localSettings(t))
	tbl, err := j.cat.LoadTable(t.Context(), j.ident)
	require.NoError(t, err)
	plantOrphan(t, tbl)

	const (
		takeOtherLock = `COMPACTOR_CLAIM_REALM=other exec "$REAL" "$@"`
		takeTurn      = `"$REAL" claim exec "$TABLE" -- true && `
	)
	compact := []string{"compact", "--rewrite-all", j.name()}
	orphans := []string{"orphans", "--older-than", "0s", "--risk-deleting-files-in-flight", j.name()}
	for _, test := range []struct {
		name, script string
		args         []string
		want         error
	}{
		{"commits after its turn", takeTurn + takeOtherLock, compact, errUnclaimedChange},
		{"commits under another lock", takeOtherLock, compact, errUnclaimedChange},
		{"deletes under another lock", takeOtherLock, orphans, errUnclaimedChange},
		{"commits in its second turn", takeTurn + `exec "$REAL" "$@"`, compact, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			wrapped := j
			wrapped.binary = filepath.Join(t.TempDir(), "compactor")
			wrapped.env = append([]string{"REAL=" + j.binary, "TABLE=" + j.name()}, j.env...)
			require.NoError(t, os.WriteFile(wrapped.binary, []byte("#!/bin/sh\n"+test.script+"\n"), 0o700))

			testenv.AwaitStoreClock(test.args)
			_, err := wrapped.takeTurns(t, test.args...)
			require.ErrorIs(t, err, test.want)
		})
	}
	j.drop(t)
}
