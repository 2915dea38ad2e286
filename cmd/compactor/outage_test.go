package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

func TestOutage_DeadCatalogIsReportedOnce(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newIdleLake(t, 3)
	f.catalog.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return strings.Contains(r.URL.Path, "/tables/") },
		Action: testenv.RespondWithoutForward(http.StatusInternalServerError, `{"error":{"message":"database is down","type":"Exception","code":500}}`),
	})

	code, output := f.runLikeCron("run")
	require.Equal(t, 1, code, output)
	require.Equal(t, 1, strings.Count(output, "the catalog is unavailable; retrying"), output)
	require.Equal(t, 1, strings.Count(output, "database is down"), output)
	require.Regexp(t, `t0, \S+t1, \S+t2: a person must act`, output)
}

// The token is rotated right after the catalog has accepted it for its configuration.
func TestTokenFile_IsReadAgainAfterRejection(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte("first\n"), 0o600))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/config":
			assert.NoError(t, os.WriteFile(path, []byte("second\n"), 0o600))
			_, _ = fmt.Fprint(w, "{}")
		case r.Header.Get("Authorization") != "Bearer second":
			w.WriteHeader(http.StatusUnauthorized)
		default:
			w.WriteHeader(http.StatusForbidden)
			_, _ = fmt.Fprint(w, `{"error":{"message":"the new token may not read","type":"ForbiddenException","code":403}}`)
		}
	}))
	t.Cleanup(server.Close)

	f := &fixture{t: t, env: map[string]string{"COMPACTOR_CATALOG_URI": server.URL, "COMPACTOR_CATALOG_TOKEN_FILE": path}}
	r := f.compactor("inspect", "n.t")
	require.Contains(t, r.stdout+r.stderr, "the new token may not read")
}
