package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// runWithUlimit runs compactor under a shell ulimit, which requires no privileges.
func (f *fixture) runWithUlimit(limit string, args ...string) execution {
	f.t.Helper()
	script := "ulimit " + limit + ` && exec "$0" "$@"`
	return f.startBinary("sh", append([]string{"-c", script, os.Args[0]}, args...)...).result(2 * time.Minute)
}

// The open file limit is raised until compaction succeeds. Each failed run must report the cause,
// leave the table and the object store unchanged, and release the claim.
func TestCompact_TooManyOpenFiles(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	rows := tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2))

	before, failures := f.objects(), 0
	for n := 8; ; n++ { // The Go runtime cannot start with fewer.
		r := f.runWithUlimit(fmt.Sprintf("-n %d", n), f.compactArgs("--claim-timeout", "5s")...)
		if r.code == 0 {
			break
		}
		failures++
		require.Equal(t, 1, r.code, r.stderr)
		require.Contains(t, r.stdout, "too many open files")
		require.Equal(t, before, f.objects())
	}

	require.Greater(t, failures, 3)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// The disk fills up while compactor writes the lock file, a data file, a manifest or the metadata
// file.
func TestCompact_DiskFull(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	config, tbl := sampleTable(t)
	tx := tbl.NewTransaction()
	require.NoError(t, tx.SetProperties(iceberg.Properties{"comment": strings.Repeat("long ", 100_000)}))
	tbl, err := tx.Commit(t.Context())
	require.NoError(t, err)

	f := &fixture{t: t, env: map[string]string{}}
	rows, before := tabletest.Rows(t, tbl), listFilesUnder(t, filepath.Dir(config))
	args := []string{"compact", "--config", config, "-o", "json", "watched.events"}

	for blocks, file := range map[int]string{0: ".lock", 1: ".parquet", 4: "-m0.avro", 200: ".metadata.json"} {
		r := f.runWithUlimit(fmt.Sprintf("-f %d", blocks), args...)
		require.Equal(t, 1, r.code, r.stderr)
		require.Contains(t, r.stdout, file+": file too large")
		require.Equal(t, before, listFilesUnder(t, filepath.Dir(config)))
	}

	require.Zero(t, f.compactor(args...).code)
	require.NoError(t, tbl.Refresh(t.Context()))
	require.Equal(t, rows, tabletest.Rows(t, tbl))
}

// listFilesUnder lists the files under dir recursively. It omits claim lock files, which are never
// removed.
func listFilesUnder(t *testing.T, dir string) (paths []string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !strings.HasSuffix(path, ".lock") && !strings.HasSuffix(path, ".queue") {
			paths = append(paths, path)
		}
		return err
	}))
	return paths
}
