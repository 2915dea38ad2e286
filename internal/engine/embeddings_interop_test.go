//go:build interop

package engine

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/testenv"
)

// embeddingRows vectors of 1,024 floats are more than 2^24 entries, which DuckDB writes as one page.
const embeddingRows = 17_000

// runDuckDB returns the result of a query.
func runDuckDB(t *testing.T, query string) string {
	t.Helper()
	const script = "import sys, duckdb; duckdb.sql('SET enable_progress_bar = false'); print(duckdb.execute(sys.argv[1]).fetchall())"
	out, err := exec.CommandContext(t.Context(), testenv.ToolPath(t, "engines-python", "bin", "python"), "-B", "-c", script, query).CombinedOutput()
	require.NoError(t, err, string(out))
	return string(out)
}

// newEmbeddingTable returns a table with one file that DuckDB has written with its defaults, and the path of that file.
// vector is the expression for the row i.
func newEmbeddingTable(t *testing.T, vector string, props iceberg.Properties) (*fixture, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "vectors.parquet")
	runDuckDB(t, `COPY (SELECT i AS id, (i * 7919 % 17000)::INT AS k, `+vector+` AS v FROM range(17000) t(i))
		TO '`+path+`' (FIELD_IDS {id: 1, k: 2, v: {__duckdb_field_id: 3, element: 4}})`)
	raw, err := os.ReadFile(path)
	require.NoError(t, err)

	p := iceberg.PrimitiveTypes
	e := newFixture(t, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "k", Type: p.Int32},
		iceberg.NestedField{ID: 3, Name: "v", Type: &iceberg.ListType{ElementID: 4, Element: p.Float32}}), *iceberg.UnpartitionedSpec, props)
	e.addRawFile(raw, embeddingRows)
	return e, path
}

func TestEmbeddings_DuckDB(t *testing.T) {
	const random = "CASE WHEN i % 100 <> 3 THEN list_transform(range(1024), lambda x: (hash(i * 1024 + x) >> 40)::FLOAT) END"
	for name, c := range map[string]struct {
		props  iceberg.Properties
		sortBy string
	}{
		"sorted into small row groups": {iceberg.Properties{table.ParquetRowGroupLimitKey: "2048"}, "k"},
		"bin-packed":                   {nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			e, input := newEmbeddingTable(t, random, c.props)
			data, _ := e.Files()
			e.deletePositions(data[0], position{data[0].FilePath(), 0}, position{data[0].FilePath(), 9000})
			o := planner.Options{RewriteAll: true, SortBy: c.sortBy}

			results, err := New(Options{Memory: 200 * mib}).Rewrite(t.Context(), e.Load(), tableio.New(), e.plan(o).Groups)
			require.NoError(t, err)
			assert.Regexp(t, `a page of 69\d{6} bytes; raise --memory to at least 285MiB$`, results[0].Err)

			res := rewriteWith(t, e.Load(), e.plan(o), Options{Memory: 285 * mib})[0]

			require.Len(t, res.Outputs, 1)
			output := strings.TrimPrefix(res.Outputs[0].FilePath(), "file://")
			const digest = "SELECT count(*), sum(hash(id, k, v)) FROM "
			assert.Equal(t, runDuckDB(t, digest+"'"+input+"' WHERE id NOT IN (0, 9000)"), runDuckDB(t, digest+"'"+output+"'"))
		})
	}
}

// The page takes less than a megabyte, and all of its entries at once would take several times the budget.
func TestMemory_ConstantEmbeddings(t *testing.T) {
	e, _ := newEmbeddingTable(t, "list_resize([]::FLOAT[], 1024, 0.25)", nil)
	assert.Contains(t, runChild(t, e), " 17000 rows")
}
