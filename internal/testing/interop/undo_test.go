//go:build interop

package interop

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The example of the recovery guide reads every expired snapshot, although the table was written to since.
func TestPyIceberg_ReadsExpiredSnapshots(t *testing.T) {
	example := pythonExample(t, "recovery.md", "Read expired snapshots after a write")

	h := newHarness(t)
	h.run(python, fmt.Sprintf(`
written = catalog.create_table(%q, pa.schema([("id", pa.int64())]))
written.append(pa.table({"id": [1]}))
written.append(pa.table({"id": [2]}))
written.delete("id = 1")`, h.table("t")))
	h.mustRun("t", "expire", "--older-than", "0s")
	h.run(python, fmt.Sprintf(`catalog.load_table(%q).append(pa.table({"id": [3]}))`, h.table("t")))

	report, err := h.command("restore", "--all-runs", h.table("t")).Output()
	require.NoError(t, err)
	file := regexp.MustCompile(`still in (\S+)`).FindSubmatch(report)
	require.NotNil(t, file, "%s", report)

	source := strings.NewReplacer("METADATA_FILE", string(file[1]), "print(snapshot.snapshot_id, rows.num_rows)",
		`result.append(sorted(rows["id"].to_pylist()))`).Replace(example)
	var rows [][]int
	require.NoError(t, python.eval(t, "result = []\n"+source, &rows))
	require.Equal(t, [][]int{{1}, {1, 2}, {2}}, rows)
	h.mustRun("t", "check", "--all-snapshots")
}
