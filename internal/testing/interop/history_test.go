//go:build interop

package interop

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/inspect"
)

// DuckDB records no sizes in its snapshot summaries.
func TestHistory_MeasuresTablesOfDuckDB(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.duck("t", "CREATE TABLE {t} (id BIGINT)")
	h.duck("t", slices.Repeat([]string{"INSERT INTO {t} FROM range(10)"}, 6)...)
	liveBytes := func() (bytes int64) {
		source := fmt.Sprintf("result = sum(task.file.file_size_in_bytes for task in catalog.load_table(%q).scan().plan_files())", h.table("t"))
		require.NoError(t, python.eval(t, source, &bytes))
		return bytes
	}
	before := liveBytes()
	code, _, log := h.compactor("t", "compact")
	require.Zero(t, code, log)

	out, err := h.command("history", "--output", "json", h.table("t")).Output()
	require.NoError(t, err)
	var history inspect.History
	require.NoError(t, json.Unmarshal(out, &history))
	require.Equal(t, &inspect.Size{DataFiles: 6, Bytes: before}, history.Commits[0].Before)
	require.Equal(t, &inspect.Size{DataFiles: 1, Bytes: liveBytes()}, history.Commits[0].After)

	path := filepath.Join(t.TempDir(), "health.html")
	require.NoError(t, h.command("inspect", "--html", path, h.table("t")).Run())
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(page), "Data and delete files: 1 now, at most 6")
	require.Contains(t, string(page), fmt.Sprintf(`"snapshots.written_bytes" value="%d"`, before))
}
