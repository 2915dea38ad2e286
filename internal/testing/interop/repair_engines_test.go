//go:build interop

package interop

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
)

// requireEngineUsesRepairs requires that an engine reads and writes a table after repairs, and after
// the cleanup that follows them. insert adds one row.
func (h *harness) requireEngineUsesRepairs(table string, read func() []string, insert func()) {
	h.t.Helper()
	h.requireLosslessRepairs(table, read)

	want, old := read(), tabletest.Files(h.t, h.load(table))
	insert()
	added := slices.DeleteFunc(tabletest.Files(h.t, h.load(table)), func(path string) bool { return slices.Contains(old, path) })
	checktest.Open(h.t, h.load(table)).Remove(added[0])
	h.repairAsRecommended(table)
	require.Equal(h.t, want, read())

	insert()
	h.mustRun(table, "expire", "--older-than", "0s")
	h.removeOrphansNow(table)
	h.requireIntact(table)
	got := read()
	require.Subset(h.t, got, want)
	require.Len(h.t, got, len(want)+1)
}

// readFunc returns a function that reads the rows that match a filter.
func (h *harness) readFunc(r reader, table, where string) func() []string {
	return func() []string {
		rows, err := r.rows(h.t, h.table(table), where)
		require.NoError(h.t, err)
		return rows
	}
}

func TestRepair_PyIceberg(t *testing.T) {
	h := newHarness(t)
	h.run(python, fmt.Sprintf(`
name = %q
catalog.create_table(name, pa.schema([("id", pa.int64()), ("p", pa.string())])).update_spec().add_identity("p").commit()
append(name, id=[1, 2, 3, 3], p=["a", "b", "a", "b"])
`, h.table("t")))

	// The filter depends on bounds and partition summaries.
	h.requireEngineUsesRepairs("t", h.readFunc(pyIcebergReader, "t", "id <= 3 AND p >= 'a'"), func() {
		h.run(python, fmt.Sprintf(`append(%q, id=[0], p=["c"])`, h.table("t")))
	})
}
