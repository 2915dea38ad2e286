package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

func TestEqualityDeletes_ReportedAndCompactedByDefault(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	textfile := filepath.Join(t.TempDir(), "compactor.prom")
	f.writeConfig("advisory", fmt.Sprintf("metrics: {textfile: %q}\n", textfile))
	tbl := tabletest.AppendFiles(t, f.create(), 1, 1000)
	target := fmt.Sprint(tabletest.LargestFileSize(t, tbl))

	compact := func(status string, filesLeft, recordsLeft int, flags ...string) {
		t.Helper()
		require.Equal(t, status, f.compact(append(flags, "--target-file-size", target)...).step(t).Status)
		metrics, err := os.ReadFile(textfile)
		require.NoError(t, err)
		require.Contains(t, string(metrics), fmt.Sprintf("\ncompactor_equality_delete_files_left %d\n", filesLeft))
		require.Contains(t, string(metrics), fmt.Sprintf("\ncompactor_equality_delete_records_left %d\n", recordsLeft))
	}

	tbl = tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, tabletest.SequentialRows(0, 5)))
	compact("nothing-to-do", 1, 5, "--rewrite-deletes=false")

	tbl = tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, tabletest.SequentialRows(5, 895)))
	want := tabletest.Rows(t, tbl)
	require.Regexp(t, `"equality_records":\s*900,\s*"estimated_deleted_row_ratio":\s*0\.9\b`, f.runOnTable("inspect").stdout)
	require.Contains(t, f.compactor("inspect", "--config", f.config, "-o", "text", f.name()).stdout, "~90.0")

	compact("done", 0, 0) // The conversion shows how many rows are deleted.
	compact("done", 0, 0)
	compact("nothing-to-do", 0, 0)
	require.Equal(t, want, tabletest.Rows(t, f.load()))
	require.Empty(t, tabletest.DeleteFilePaths(t, f.load()))
}
