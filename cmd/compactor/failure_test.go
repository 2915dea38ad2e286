package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// With --output json, stdout is a single JSON document for every kind of failure.
func TestJSONOutput_SingleDocumentOnFailure(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://nobody@127.0.0.1:1/none"

	for _, args := range [][]string{
		{"-o", "json", "run"}, {"--output=json", "bogus"}, {"run", "a.b", "-o", "json"},
		{"-o", "json", "config", "validate", "--config", "/does/not/exist"},
		{"-o", "json", "run", "--config", f.config, f.name()},
		{"compact", "-o", "json", "--config", f.config, "--dry-run", f.ident[0] + ".missing"},
	} {
		r := f.compactor(args...)
		require.NotZero(t, r.code, "%v", args)

		dec := json.NewDecoder(bytes.NewBufferString(r.stdout))
		var doc struct {
			ExitCode int `json:"exit_code"`
			Tables   []struct {
				Steps []any `json:"steps"`
			} `json:"tables"`
		}
		require.NoError(t, dec.Decode(&doc), "%v: %q", args, r.stdout)
		require.False(t, dec.More(), "%v: stdout must be a single JSON document", args)
		require.Equal(t, r.code, doc.ExitCode, "%v", args)
		require.NotNil(t, doc.Tables, "%v", args)
		requireValidReport(t, r.stdout)
		for _, tbl := range doc.Tables {
			require.NotNil(t, tbl.Steps, "%v", args)
		}
	}
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// A failure to write the report does not replace the exit code of the run.
func TestExitCode_SurvivesReportWriteError(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(props("coldfront.sort-key", "no_such_column")), 6, 2)
	invoke := func(args []string) error {
		return run(context.Background(), cmdline.Env{
			Args: append([]string{"compactor"}, args...), Stdout: fullDisk{}, Stderr: &bytes.Buffer{},
			Getenv: func(k string) (string, bool) { v, ok := f.env[k]; return v, ok },
		})
	}

	err := invoke(f.compactArgs())
	require.Equal(t, 3, cmdline.ExitCode(err), "want the exit code for a skipped step: %v", err)
	require.ErrorIs(t, err, syscall.ENOSPC)
}

// A signal during startup is reported as a stop, not as a failure.
func TestSignal_DuringStartup(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(outcome.Signal(syscall.SIGTERM))

	var stdout bytes.Buffer
	err := run(ctx, cmdline.Env{
		Args: append([]string{"compactor"}, f.compactArgs()...), Stdout: &stdout, Stderr: &bytes.Buffer{},
		Getenv: func(k string) (string, bool) { v, ok := f.env[k]; return v, ok },
	})
	require.Equal(t, 143, cmdline.ExitCode(err), "%v", err)
}

// The demo uses its own directory even if environment variables configure another catalog.
func TestDemo_IgnoresEnvironment(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	dir := t.TempDir()
	productionDB := filepath.Join(dir, "production.db")

	var out bytes.Buffer
	err := run(context.Background(), cmdline.Env{
		Args: []string{"compactor", "demo", "--dir", filepath.Join(dir, "demo&co")}, Stdout: &out, Stderr: &out,
		Getenv: func(k string) (string, bool) {
			v, ok := map[string]string{
				"COMPACTOR_CATALOG_URI": "sqlite:" + productionDB, "COMPACTOR_CATALOG_WAREHOUSE": "file://" + dir, "COMPACTOR_CLAIM_MODE": "none",
			}[k]
			return v, ok
		},
	})
	require.NoError(t, err, out.String())

	_, err = os.Stat(productionDB)
	require.ErrorIs(t, err, os.ErrNotExist)
	require.Contains(t, out.String(), "--config '"+filepath.Join(dir, "demo&co", "compactor.yaml")+"'", "printed commands are quoted for the shell")
}

func TestFailure_NamesTheTableOnce(t *testing.T) {
	t.Parallel()
	f := newScheduledTable(t)
	for _, command := range []string{"run", "inspect", "check", "tasks", "history"} {
		r := f.cli.compactor(command, "ns.missing")
		require.Equal(t, 1, strings.Count(r.stdout+r.stderr, "ns.missing"), r.stdout+r.stderr)
	}
}
