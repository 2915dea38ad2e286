//go:build interop

package engine

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

// writeDeltasScript writes small files with delta-encoded columns. Some deltas between 32-bit
// integers need 33 bits, and DuckDB writes them with that width.
const writeDeltasScript = `
import random, sys
import duckdb
import pyarrow as pa
import pyarrow.parquet as pq

writer, seed, directory = sys.argv[1:]
random.seed(int(seed))
for rows in (1, 2, 32, 33, 34, 129, 1000):
    def column(kind, value, nulls=0.3):
        return pa.array([None if random.random() < nulls else value(i) for i in range(rows)], kind)
    data = pa.table({
        "a": column(pa.int64(), lambda i: random.randrange(-2**63, 2**63) if i % 3 else i, 0),
        "b": column(pa.int32(), lambda i: random.choice([-2**31, 2**31 - 1]) if i % 5 == 0 else i),
        "c": column(pa.string(), lambda i: f"é{i}" * (i % 7)),
        "d": column(pa.binary(), lambda i: b"\x00\xff" * (i % 9)),
        "e": column(pa.list_(pa.int32()), lambda i: [k * i for k in range(i % 4)]),
        "f": column(pa.int32(), lambda i: i, 1),
    })
    target = f"{directory}/{rows:05}.parquet"
    if writer == "DuckDB":
        ids = "a: 1, b: 2, c: 3, d: 4, e: {__duckdb_field_id: 5, element: 6}, f: 7"
        duckdb.execute(f"COPY data TO '{target}' (FORMAT parquet, PARQUET_VERSION v2, FIELD_IDS {{{ids}}})")
        continue
    ids = [pa.field(f.name, f.type, f.nullable, {"PARQUET:field_id": str(i)}) for f, i in zip(data.schema, (1, 2, 3, 4, 5, 7))]
    ids[4] = pa.field("e", pa.list_(pa.field("element", pa.int32(), metadata={"PARQUET:field_id": "6"})), metadata=ids[4].metadata)
    delta = {"c": "DELTA_LENGTH_BYTE_ARRAY", "d": "DELTA_BYTE_ARRAY"}
    pq.write_table(data.cast(pa.schema(ids)), target, use_dictionary=False, data_page_version="2.0" if rows % 2 else "1.0",
                   column_encoding={c: delta.get(c, "DELTA_BINARY_PACKED") for c in ("a", "b", "c", "d", "e.list.element", "f")})
`

// readDeltasScript reads the outputs with PyArrow and DuckDB and compares them with the inputs. It
// reads the inputs only with DuckDB, because PyArrow cannot decode them.
const readDeltasScript = `
import sys
import duckdb
import pyarrow.parquet as pq

directory, *outputs = sys.argv[1:]
def rows(files):
    return duckdb.execute(f"SELECT a, b, c, d, e, f FROM read_parquet({files})").fetchall()
want = rows([f"{directory}/*.parquet"])
got = [tuple(row[c] for c in "abcdef") for path in outputs for row in pq.read_table(path).to_pylist()]
print("rows", len(want), want == rows(outputs), want == got)
`

func TestSplice_ExternalTinyDeltaPages(t *testing.T) {
	p := iceberg.PrimitiveTypes
	python := testenv.ToolPath(t, "engines-python", "bin", "python")
	for seed, writer := range []string{"DuckDB", "PyArrow"} {
		t.Run(writer, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0,
				iceberg.NestedField{ID: 1, Name: "a", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "b", Type: p.Int32},
				iceberg.NestedField{ID: 3, Name: "c", Type: p.String}, iceberg.NestedField{ID: 4, Name: "d", Type: p.Binary},
				iceberg.NestedField{ID: 5, Name: "e", Type: &iceberg.ListType{ElementID: 6, Element: p.Int32}},
				iceberg.NestedField{ID: 7, Name: "f", Type: p.Int32}), *iceberg.UnpartitionedSpec, nil)
			dir := t.TempDir()
			out, err := exec.CommandContext(t.Context(), python, "-c", writeDeltasScript, writer, strconv.Itoa(seed), dir).CombinedOutput()
			require.NoError(t, err, string(out))
			for _, rows := range []int64{1, 2, 32, 33, 34, 129, 1000} {
				raw, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("%05d.parquet", rows)))
				require.NoError(t, err)
				e.addRawFile(raw, rows)
			}
			tbl, planned := e.Load(), e.plan(planner.Options{RewriteAll: true})
			require.Len(t, planned.Groups, 1, planned.Reason)

			res := rewriteWith(t, tbl, planned, Options{})[0]
			assert.Zero(t, res.Pages.Moved, "all pages are tiny")
			require.Len(t, res.Outputs, 1)

			output := strings.TrimPrefix(res.Outputs[0].FilePath(), "file://")
			out, err = exec.CommandContext(t.Context(), python, "-c", readDeltasScript, dir, output).CombinedOutput()
			require.NoError(t, err, string(out))
			assert.Equal(t, "rows 1231 True True\n", string(out))
		})
	}
}
