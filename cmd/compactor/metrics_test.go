package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

// Every run except a dry run writes the metrics file, even if PostgreSQL is unreachable.
func TestMetrics_WrittenByEveryRun(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	path := filepath.Join(t.TempDir(), "compactor.prom")
	f.env["COMPACTOR_METRICS_TEXTFILE"] = path
	value := func(name string) float64 {
		t.Helper()
		raw, err := os.ReadFile(path)
		require.NoError(t, err)
		m := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (\S+)$`).FindSubmatch(raw)
		require.NotNil(t, m, "%s in %s", name, raw)
		v, err := strconv.ParseFloat(string(m[1]), 64)
		require.NoError(t, err)
		return v
	}

	require.Equal(t, 0, f.compact("--dry-run").code)
	_, err := os.Stat(path)
	require.ErrorIs(t, err, os.ErrNotExist)

	require.Equal(t, 0, f.compact().code)
	require.InDelta(t, 0, value("compactor_run_exit_code"), 0)
	require.InDelta(t, 6, value(`compactor_files{direction="in"}`), 0)
	require.InDelta(t, 1, value(`compactor_files{direction="out"}`), 0)
	require.InDelta(t, 1, value(`compactor_tables{status="done"}`), 0)
	require.InDelta(t, 1, value("compactor_claim_hold_seconds_count"), 0)
	success := value("compactor_last_success_timestamp_seconds")

	f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://nobody@127.0.0.1:1/none"
	require.Equal(t, 1, f.compact().code)
	require.InDelta(t, 1, value("compactor_run_exit_code"), 0)
	require.InDelta(t, success, value("compactor_last_success_timestamp_seconds"), 0.001)

	f.env["COMPACTOR_CLAIM_POSTGRES"] = f.db.DSN
	f.env["COMPACTOR_METRICS_TEXTFILE"] = filepath.Join(path, "not a directory")
	r := f.compact()
	require.Equal(t, 0, r.code, "a metrics error does not change the exit code")
	require.Contains(t, r.stderr, "publish metrics")
}
