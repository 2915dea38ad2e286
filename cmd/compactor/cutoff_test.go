package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

func TestParseCutoff(t *testing.T) {
	t.Parallel()
	want := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	now := want.Add(time.Hour)

	for _, value := range []string{"2026-12-01", "2026-12-01 00:00", "2026-12-01 00:00:00.000", "2026-12-01T02:00:00+02:00"} {
		got, err := parseCutoff(value, now)
		require.NoError(t, err, value)
		require.Equal(t, want, got.UTC(), value)
	}
	for value, message := range map[string]string{"2026-12-02": "future", "2026-13-01": "invalid", "0001-01-01": "before 1970"} {
		_, err := parseCutoff(value, now)
		require.ErrorContains(t, err, message)
	}
}

func TestCutoff_ExpireRetainsSnapshotCurrentAtTimestamp(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 5, 1)
	snapshots := tbl.Metadata().Snapshots()
	slices.SortFunc(snapshots, func(a, b table.Snapshot) int { return int(a.TimestampMs - b.TimestampMs) })
	cutoff := time.UnixMilli(snapshots[2].TimestampMs).Format(time.RFC3339Nano)

	// Short flags work on either side of the command.
	require.Zero(t, f.compactor("-n", "-v", "-c", f.config, "expire", "--older-than", cutoff, f.name()).code)
	require.Zero(t, f.compactor("expire", "--older-than", cutoff, f.name(), "-n", "-v", "-c", f.config).code)
	tbl = f.load()
	require.Len(t, tbl.Metadata().Snapshots(), 5)

	require.Zero(t, f.compactor("expire", "-c", f.config, "--older-than", cutoff, f.name()).code)
	tbl = f.load()
	require.Len(t, tbl.Metadata().Snapshots(), 3)
	require.NotNil(t, tbl.SnapshotByID(snapshots[2].SnapshotID))
}

func TestCutoff_OrphansKeepsNewerFiles(t *testing.T) {
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	tbl := tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), table.Identifier{"db", "t"}, tabletest.Schema())
	dir := filepath.Join(strings.TrimPrefix(tbl.Location(), "file://"), "data")
	require.NoError(t, os.MkdirAll(dir, 0o700))

	cutoff := time.Now().Add(-48 * time.Hour).Truncate(time.Second)
	older, newer := filepath.Join(dir, "older.parquet"), filepath.Join(dir, "newer.parquet")
	for path, modified := range map[string]time.Time{older: cutoff.Add(-time.Minute), newer: cutoff} {
		require.NoError(t, os.WriteFile(path, []byte("x"), 0o600))
		require.NoError(t, os.Chtimes(path, modified, modified))
	}

	mustRunCLI(t, "orphans", "-c", config, "--older-than", cutoff.Format(time.RFC3339), "db.t")
	require.NoFileExists(t, older)
	require.FileExists(t, newer)
}

func TestCutoff_OrphansRejectsRecentTimestamp(t *testing.T) {
	t.Parallel()
	f := &fixture{t: t, env: map[string]string{}}
	cutoff := time.Now().Add(-time.Hour).Format(time.RFC3339)

	r := f.compactor("orphans", "--catalog-uri", "http://h", "--older-than", cutoff, "a.b")
	require.Equal(t, 2, r.code)
	require.Contains(t, r.stderr, "--older-than "+cutoff+": a file younger than 24h ")
}
