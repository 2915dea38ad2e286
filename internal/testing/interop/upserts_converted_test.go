//go:build interop && spark

package interop

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Iceberg Java and DuckDB read the same rows after a conversion, for each type of key.
func TestUpserts_ConvertedEqualityDeletes(t *testing.T) {
	for kind, keys := range map[string][]string{
		"VARCHAR":       {`""`, `"größe 🙂"`, `"` + strings.Repeat("long ", 1000) + `"`, "null"},
		"INTEGER":       {"0", "-1", "2147483647", "null"},
		"DECIMAL(9,0)":  {`"0"`, `"-999999999"`, `"1"`, "null"},
		"DECIMAL(30,2)": {`"0.00"`, `"-9999999999999999999999999999.99"`, `"1.50"`, "null"},
		"DATE":          {`"1969-12-31"`, `"1970-01-01"`, `"9999-12-31"`, "null"},
		"TIMESTAMP":     {`"1969-12-31T23:59:59.999999"`, `"1970-01-01T00:00:00"`, `"2030-01-01T00:00:00"`, "null"},
		"BOOLEAN":       {"false", "true", "null"},
	} {
		t.Run(kind, func(t *testing.T) {
			h := newHarness(t)
			h.duck("t", fmt.Sprintf("CREATE TABLE {t} (k %s, id BIGINT, s VARCHAR) WITH ('format-version'='2', 'write.data.path'='%s')", kind, h.dataPath("t")),
				"INSERT INTO {t} VALUES (NULL, -1, '')")
			row := func(key string, id int, s string) string { return fmt.Sprintf(`{"k":%s,"id":%d,"s":%q}`, key, id, s) }

			// The first file is large enough to stay, so the later deletes remain in use.
			var padding strings.Builder
			for range 2000 {
				padding.WriteString(rand.Text())
			}
			first := []string{row(keys[0], 0, "")}
			for i, key := range keys {
				first = append(first, row(key, 1+i, padding.String()))
			}
			require.NoError(t, checkpoint(h, "t", first...))
			for i := range 6 {
				key := keys[1+i%(len(keys)-1)]
				require.NoError(t, checkpoint(h, "t", row(key, 0, ""), row(key, 100+i, "")))
			}

			ids := func() (byEngine [2][]int) {
				require.NoError(t, python.eval(t, fmt.Sprintf(`result = [i for i, in duck.execute("SELECT id FROM lake.%s ORDER BY id").fetchall()]`, h.table("t")), &byEngine[0]))
				require.NoError(t, spark.eval(t, fmt.Sprintf(`result = [r.id for r in spark.sql("SELECT id FROM lake.%s ORDER BY id").collect()]`, h.table("t")), &byEngine[1]))
				return byEngine
			}
			before := ids()
			require.Len(t, before[1], len(keys))

			code, steps, log := h.compactor("t", "compact", "--delete-ratio-threshold", "1")
			require.Zero(t, code, "%+v\n%s", steps, log)
			require.Contains(t, steps[0].Reason, "converted")
			require.Equal(t, before, ids())
		})
	}
}
