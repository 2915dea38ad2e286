package main

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// The JSON report, the metrics and the process agree on the exit code, wherever a signal interrupts
// the run.
func TestSignal_ExitCodeIsConsistent(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 2, 1)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, listener.Close()) }()

	onCatalog := f.catalog.Handle
	onStore := f.s3.Handle
	tablesPath := "/namespaces/" + f.ident[0] + "/tables"
	for name, c := range map[string]struct {
		handle func(testenv.Rule)
		match  func(*http.Request) bool
		args   []string
	}{
		"postgresql":                   {nil, nil, []string{"run", f.name()}},
		"run, opening the catalog":     {onCatalog, func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/config") }, []string{"run", f.name()}},
		"run, loading a table":         {onCatalog, func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, tablesPath+"/events") }, []string{"run", f.name()}},
		"run, listing a namespace":     {onCatalog, func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, tablesPath) }, []string{"run", f.ident[0] + ".*"}},
		"run, planning":                {onStore, func(r *http.Request) bool { return r.Method == http.MethodGet }, []string{"run", f.name()}},
		"inspect, reading metadata":    {onStore, func(r *http.Request) bool { return r.Method == http.MethodGet }, []string{"inspect", f.name()}},
		"inspect, loading two tables":  {onCatalog, func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, tablesPath+"/events") }, []string{"inspect", f.name(), f.ident[0] + ".other"}},
		"inspect, listing a namespace": {onCatalog, func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, tablesPath) }, []string{"inspect", f.ident[0] + ".*"}},
	} {
		f.catalog.ClearRules()
		f.s3.ClearRules()
		reached, unblock := make(chan struct{}, 100), make(chan struct{})
		f.env["COMPACTOR_CLAIM_POSTGRES"] = f.db.DSN
		if c.handle != nil {
			c.handle(testenv.Rule{Match: c.match, Before: func(*http.Request) { reached <- struct{}{} }, Action: testenv.BlockUntil(unblock)})
		} else { // The server accepts the connection but never responds.
			f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://u@" + listener.Addr().String() + "/db?sslmode=disable"
			go func() {
				if conn, err := listener.Accept(); err == nil {
					reached <- struct{}{}
					<-unblock
					_ = conn.Close() // The client has already exited.
				}
			}()
		}

		prom := filepath.Join(t.TempDir(), "c.prom")
		f.env["COMPACTOR_METRICS_TEXTFILE"] = prom
		p := f.start(append([]string{"--config", f.config, "-o", "json"}, c.args...)...)
		select {
		case <-reached:
		case <-p.done:
		}

		require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM), name)
		r := p.result(2 * time.Minute)
		close(unblock)

		require.Equal(t, 143, r.code, "%s: %s", name, r.stderr)
		var doc struct {
			ExitCode int `json:"exit_code"`
		}
		require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc), "%s: stdout must be a single JSON document: %s", name, r.stdout)
		require.Equal(t, 143, doc.ExitCode, "%s: %s", name, r.stdout)
		if c.args[0] == "run" {
			metrics, err := os.ReadFile(prom)
			require.NoError(t, err, name)
			require.Contains(t, string(metrics), "\ncompactor_run_exit_code 143\n", name)
		}
	}
}
