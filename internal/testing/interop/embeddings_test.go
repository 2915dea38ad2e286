//go:build interop && engines

package interop

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// DuckDB 1.5, which ColdFront embeds, writes the vectors of each insert as one page of 70 MB.
func TestDuckDB_Embeddings(t *testing.T) {
	h := newReferenceHarness(t)
	s := sqlTable{h: h, name: "vectors", quoted: "lake." + h.table("vectors"), query: embeddedEngine("older_duckdb.py", "engines-duckdb-1.5").querier(t)}
	s.sql("CREATE TABLE {t} (id bigint, k int, v float[])")
	for _, first := range []int{0, 17_000} {
		s.write(first, `INSERT INTO {t} SELECT n, n * 7919 % 500, list_transform(range(1024), lambda x: (hash(n * 1024 + x) >> 40)::float)
			FROM range({first}, {first} + 17000) AS r(n)`)
	}
	s.write(0, "DELETE FROM {t} WHERE id % 1000 = 7")
	const digest = "SELECT count(*), sum(hash(id, k, v))::varchar FROM {t}"
	want := s.sql(digest)

	code, steps, log := h.compactor("vectors", "compact", "--rewrite-all", "--sort-order", "k", "--memory", "1536MiB")

	require.Zero(t, code, log)
	require.Equal(t, "done", steps[0].Status, steps[0].Reason)
	assert.Equal(t, want, s.sql(digest))
}
