//go:build interop && spark

package interop

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

// createPartitionedTable uses Spark to create a partitioned table with small files and deleted rows.
func (h *harness) createPartitionedTable(version string) {
	h.t.Helper()
	deletes := "merge-on-read"
	if version == "1" {
		deletes = "copy-on-write"
	}
	h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, s STRING, p STRING) USING iceberg PARTITIONED BY (p) TBLPROPERTIES
		('format-version'='%s', 'write.delete.mode'='%s', 'write.data.path'='%s')`, version, deletes, h.dataPath("t")))
	for i := range 3 {
		h.spark("t", fmt.Sprintf(`INSERT INTO {t} SELECT id, concat('it\'s "', id), if(id %% 2 = 0, 'even', null) FROM range(%d, %d)`, 10*i, 10*i+10))
	}
	h.spark("t", "DELETE FROM {t} WHERE id IN (2, 4, 12, 25)")
}

// Spark's executors run compactor on the file groups through a plain SQL statement.
func TestSparkRemote_Executors(t *testing.T) {
	for _, version := range []string{"1", "2", "3"} {
		t.Run("version "+version, func(t *testing.T) {
			h := newHarness(t)
			h.createPartitionedTable(version)
			before := h.scan("t", allReaders(), "p = 'even'", "p IS NULL", "id > 12")

			code, steps, log := h.runJSON(h.command("compact", append(h.executorFlags(""), "--min-input-files", "2", "--output", "json", h.table("t"))...))

			require.Zero(t, code, "%+v\n%s", steps, log)
			require.Equal(t, 2, steps[0].Rewritten.FilesOut)
			assert.Equal(t, before, h.scan("t", allReaders(), "p = 'even'", "p IS NULL", "id > 12"))
			assert.Empty(t, tabletest.DeleteFilePaths(t, h.load("t")))
		})
	}
}

// An executor is killed while it rewrites the first group. Spark reassigns the group while the
// original worker process keeps running.
func TestSparkRemote_ExecutorKilled(t *testing.T) {
	h := newHarness(t)
	h.createPartitionedTable("2")
	before := h.scan("t", allReaders(), "p = 'even'")

	// The executor is the closest Java process among the command's ancestors.
	const killExecutor = `p=$PPID && while [[ $p -gt 1 && $(</proc/$p/comm) != java ]]; do read -r _ _ _ p _ </proc/$p/stat || exit; done && [[ $p -gt 1 ]] && kill -9 $p`
	killed := filepath.Join(t.TempDir(), "killed")
	code, steps, log := h.runJSON(h.command("compact", "--min-input-files", "2", "--output", "json",
		"--spark-remote", "sc://"+connectAddress(t, newSpark("local-cluster[2,1,512]")),
		"--spark-command", "mkdir "+killed+" && "+killExecutor+"; "+shellCommand(h.command("work")), h.table("t")))

	require.DirExists(t, killed)
	require.Zero(t, code, "%+v\n%s", steps, log)
	require.Equal(t, 2, steps[0].Rewritten.FilesOut)
	assert.Equal(t, before, h.scan("t", allReaders(), "p = 'even'"))
}
