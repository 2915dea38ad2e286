//go:build interop && spark

package interop

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// Spark reads and writes a maintained branch, and then fast-forwards main to it.
func TestSpark_MaintainedBranch(t *testing.T) {
	h := newHarness(t)
	h.createPartitionedTable("3")
	h.spark("t", "ALTER TABLE {t} CREATE BRANCH audit RETAIN 30 DAYS WITH SNAPSHOT RETENTION 3 SNAPSHOTS 2 DAYS",
		"ALTER TABLE {t} ADD COLUMN added INT")
	main := h.load("t").CurrentSnapshot().SnapshotID

	read := func(table, columns string) []string {
		rows, err := reader{"Spark", spark, "spark_rows(%q, %q, '" + columns + "')"}.rows(t, h.table(table), "")
		require.NoError(t, err)
		require.NotEmpty(t, rows)
		return rows
	}
	const lineage, retention = "*, _row_id, _last_updated_sequence_number", "name, max_reference_age_in_ms, min_snapshots_to_keep, max_snapshot_age_in_ms"
	refs := read("t.refs", retention)

	for i, args := range [][]string{
		{"manifests"},
		{"compact", "--rewrite-all", "--verify"},
		append([]string{"compact", "--rewrite-all"}, h.executorFlags("")...),
	} {
		h.spark("t", fmt.Sprintf("INSERT INTO {t}.branch_audit VALUES (%d, 'new', 'even', 1)", 100+i),
			fmt.Sprintf("DELETE FROM {t}.branch_audit WHERE id = %d", 5+i))
		before := read("t.branch_audit", lineage)

		cmd := h.command(args[0], append(args[1:], "--branch", "audit", "--output", "json", h.table("t"))...)
		code, steps, log := h.runJSON(cmd)
		require.Zero(t, code, "%v: %+v\n%s", args, steps, log)

		require.Equal(t, "compactor", h.load("t").SnapshotByName("audit").Summary.Properties["engine-name"], args)
		require.Equal(t, before, read("t.branch_audit", lineage), args)
		require.Equal(t, main, h.load("t").CurrentSnapshot().SnapshotID, args)
	}
	require.Equal(t, refs, read("t.refs", retention))

	h.spark("t", fmt.Sprintf("CALL lake.system.fast_forward('%s', 'main', 'audit')", h.table("t")))
	require.Equal(t, read("t.branch_audit", lineage), read("t", lineage))
}
