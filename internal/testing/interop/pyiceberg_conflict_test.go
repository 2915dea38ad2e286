//go:build interop

package interop

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// PyIceberg loads a table, compactor rewrites January, and PyIceberg then commits on its outdated version.
func TestPyIceberg_WritesBesideACompaction(t *testing.T) {
	const february = `pa.table({"id": [100], "month": [2], "s": ["new"]})`
	const moveToFebruary = `table, rows = stale, pa.table({"id": [1], "month": [2], "s": ["new"]})` + "\n"

	retry := "from pyiceberg.exceptions import ValidationException\n" + pythonExample(t, "other-writers.md", "Writers that replace files")

	for name, test := range map[string]struct {
		deleteFirst, write string
		want               []string // the rows of February; nil if the write must fail
	}{
		"upsert":             {"", `stale.upsert(` + february + `, join_cols=["id"])`, []string{"100 new", "101 old"}},
		"delete":             {"", `stale.delete("id = 100")`, []string{"101 old"}},
		"overwrite":          {"", `stale.overwrite(` + february + `, "month = 2")`, []string{"100 new"}},
		"some rows deleted":  {"id = 0", `stale.delete("id = 100")`, []string{"101 old"}},
		"every row deleted":  {"id < 100", `stale.delete("id = 100")`, []string{"101 old"}},
		"the compacted file": {"id = 0", `stale.delete("id = 1")`, nil},
		"without a retry":    {"", moveToFebruary + `table.upsert(rows, join_cols=["id"])`, nil},
		"the guide's retry":  {"", moveToFebruary + retry, []string{"1 new", "100 old", "101 old"}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.run(python, fmt.Sprintf(`
created = catalog.create_table(%q, pa.schema([("id", pa.int64()), ("month", pa.int64()), ("s", pa.string())]))
for first in (0, 2, 4, 100):
    created.append(pa.table({"id": [first, first + 1], "month": [1 + first // 100] * 2, "s": ["old"] * 2}))`, h.table("t")))
			if test.deleteFirst != "" {
				h.duck("t", "DELETE FROM {t} WHERE "+test.deleteFirst)
			}
			h.run(python, fmt.Sprintf("stale = catalog.load_table(%q)", h.table("t")))

			code, steps, log := h.compactor("t", "compact", "--rewrite-all", "--where", "month = 1")
			require.Zero(t, code, log)
			require.Equal(t, 3, steps[0].Rewritten.FilesIn)

			var rows []string
			err := python.eval(t, test.write+"\n"+`result = sorted(f"{r['id']} {r['s']}" for r in stale.scan("month = 2").to_arrow().to_pylist())`, &rows)
			if test.want == nil {
				require.ErrorContains(t, err, "ValidationException")
				return
			}
			require.NoError(t, err)
			require.Equal(t, test.want, rows)
		})
	}
}
