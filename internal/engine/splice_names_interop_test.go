//go:build interop

package engine

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// stripFieldIDsScript rewrites a Parquet file without field IDs, using PyArrow or DuckDB.
const stripFieldIDsScript = `
import sys
import duckdb
import pyarrow as pa
import pyarrow.parquet as pq

def bare(field):
    kind = field.type
    if pa.types.is_struct(kind):
        kind = pa.struct([bare(f) for f in kind])
    elif pa.types.is_map(kind):
        kind = pa.map_(bare(kind.key_field), bare(kind.item_field))
    elif pa.types.is_list(kind):
        kind = pa.list_(bare(kind.value_field))
    return pa.field(field.name, kind, field.nullable)

program, source, target = sys.argv[1:]
if program == "DuckDB":
    # DuckDB has no fixed-length binary type.
    names = ", ".join(f'"{f.name}"' for f in pq.read_schema(source) if "fixed_size_binary[5]" not in str(f.type))
    duckdb.execute("SET TimeZone = 'UTC'")
    duckdb.execute(f"COPY (SELECT {names} FROM read_parquet('{source}')) TO '{target}' (FORMAT parquet, PARQUET_VERSION v2)")
else:
    table = pq.read_table(source)
    table = table.cast(pa.schema([bare(f) for f in table.schema]))
    pq.write_table(table, target, use_compliant_nested_type=program == "PyArrow", data_page_size=512, write_batch_size=50)
`

// The inputs are imported files without field IDs. In legacy mode, PyArrow also names list elements
// differently from Iceberg.
func TestSplice_NameMappingOtherWriters(t *testing.T) {
	for i, writer := range []string{"PyArrow", "legacy PyArrow", "DuckDB"} {
		t.Run(writer, func(t *testing.T) {
			e := newFixture(t, rewritetest.CorpusSchema(), *iceberg.UnpartitionedSpec, nil)
			sc := e.Load().Schema()
			e.setNameMapping(sc.NameMapping())
			for n := range 3 {
				rec, err := rewritetest.CorpusBatch(sc, "some", 30+40*n, uint64(10*i+n))
				require.NoError(t, err)
				raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v1", Encoding: "plain", Codec: "none"}, rec)
				require.NoError(t, err)

				source := filepath.Join(t.TempDir(), "source.parquet")
				require.NoError(t, os.WriteFile(source, raw, 0o600))
				out, err := exec.CommandContext(t.Context(), testenv.ToolPath(t, "engines-python", "bin", "python"), "-c", stripFieldIDsScript,
					writer, source, source+".bare").CombinedOutput()
				require.NoError(t, err, string(out))
				raw, err = os.ReadFile(source + ".bare")
				require.NoError(t, err)
				e.addRawFile(raw, rec.NumRows())
			}

			res := e.compareWithInputs()
			assert.EqualValues(t, 210, res.RowsOut)
			t.Logf("%+v", res.Pages)
		})
	}
}
