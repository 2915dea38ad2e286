//go:build interop

package interop

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestPyIceberg_RoundTrip(t *testing.T) {
	h := newHarness(t)
	h.run(python, fmt.Sprintf(`
name = %q
catalog.create_table(name, pa.schema([("id", pa.int64()), ("s", pa.string()), ("d", pa.date32())]))
for i in range(6):
    append(name, id=[10 * i + k for k in range(5)], s=["%%s-%%d" %% ("ä" * 30, i)] * 4 + [None], d=[i - 3] * 5)
`, h.table("t")))

	h.assertCheckFindsCorruptions("t")
	steps := h.maintain("t", []reader{pyIcebergReader, duckDBReader}, "id >= 20 AND id < 40", "s IS NULL", "d < '1970-01-01'")
	assert.Equal(t, 1, steps[0].Rewritten.FilesOut)
}

// The job is the example of the streaming guide. It reads only the current snapshot.
func TestPyIceberg_WatermarkJob(t *testing.T) {
	job := pythonExample(t, "streaming-writers.md", "Your own jobs")

	h := newHarness(t)
	for _, name := range []string{"protected", "unprotected"} {
		h.run(python, fmt.Sprintf(`%s
name = %q
catalog.create_table(name, pa.schema([("id", pa.int64())]))
if name.endswith(".protected"):
    protect_watermark(catalog.load_table(name))
for last in range(200, 1201, 200):
    load_new_rows(catalog.load_table(name), pa.table({"id": range(1, last + 1)}))
`, job, h.table(name)))

		h.mustRun(name, "run")
		h.run(python, fmt.Sprintf(`%s
load_new_rows(catalog.load_table(%q), pa.table({"id": range(1, 1301)}))`, job, h.table(name)))
		h.requireRowCount(name, 1300)
	}
}

func TestDuckDB_RoundTrip(t *testing.T) {
	h := newHarness(t)
	h.duck("t", "CREATE TABLE {t} (id BIGINT, s VARCHAR, n STRUCT(a INTEGER, l VARCHAR[]), d DECIMAL(18, 3), seen TIMESTAMP)")
	for i := range 6 {
		h.duck("t", fmt.Sprintf("INSERT INTO {t} SELECT k, 's' || k, {'a': k, 'l': ['x', NULL]}, k * -1.5, TIMESTAMP '1969-12-31 23:59:59.5' FROM range(%d, %d) r(k)", 10*i, 10*i+5))
	}
	h.duck("t", "DELETE FROM {t} WHERE id IN (3, 24)")

	steps := h.maintain("t", []reader{pyIcebergReader, duckDBReader}, "id >= 20 AND id < 40", "s = 's21'", "d < -30")
	assert.Equal(t, 1, steps[0].Rewritten.FilesOut)
}
