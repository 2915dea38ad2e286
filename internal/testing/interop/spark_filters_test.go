//go:build interop && spark

package interop

import (
	"fmt"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

// Spark's filtered scans match its full scans for every partition transform and format version. Its
// DELETE and MERGE statements also find the right rows.
func TestSpark_PartitionFilters(t *testing.T) {
	h := newHarness(t)
	for version := 1; version <= 3; version++ {
		name := fmt.Sprintf("t%d", version)
		h.spark(name, fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, s STRING, d DECIMAL(9,0), e DECIMAL(20,2), f FLOAT, b BINARY, day DATE, at TIMESTAMP,
			n TIMESTAMP_NTZ, i INT, st STRUCT<k: STRING>) USING iceberg
			PARTITIONED BY (s, d, truncate(10, e), f, truncate(1, b), years(day), days(at), hours(n), bucket(4, i), st.k)
			TBLPROPERTIES ('format-version'='%d', 'write.data.path'='%s')`, version, h.dataPath(name)))
		for n := range 3 {
			h.spark(name, fmt.Sprintf(`INSERT INTO {t} VALUES
				(%[1]d0, '', 0, -1.28, double('NaN'), X'', DATE '1969-12-31', TIMESTAMP '1969-12-31 23:59:59.5', TIMESTAMP_NTZ '1969-12-31 23:59:59.5', -1, named_struct('k', '')),
				(%[1]d1, 'v1', -128, 0.05, -0.5, X'FFFF', DATE '2024-02-29', TIMESTAMP '2024-02-29 12:00:00', TIMESTAMP_NTZ '2024-02-29 12:00:00', 7, named_struct('k', 'ä/=')),
				(%[1]d2, null, null, null, null, null, null, null, null, null, null)`, n))
		}

		for _, step := range [][]string{{"manifests"}, {"compact", "--rewrite-all", "--verify"}} {
			code, steps, log := h.compactor(name, step[0], step[1:]...)
			require.Zero(t, code, "%+v\n%s", steps, log)
			require.Equal(t, "done", steps[0].Status, "%+v", steps)
			var mismatches []string
			require.NoError(t, spark.eval(t, fmt.Sprintf("result = spark_filters(%q)", h.table(name)), &mismatches), step)
			assert.Empty(t, mismatches, "%s after %s", name, step)
		}

		h.spark(name, "DELETE FROM {t} WHERE s = ''",
			`MERGE INTO {t} USING (SELECT 'v1' AS k) AS new ON {t}.s = new.k WHEN MATCHED THEN UPDATE SET i = 100 WHEN NOT MATCHED THEN INSERT (id, s) VALUES (-1, k)`)
		rows, err := reader{"Spark", spark, "spark_rows(%q, %q, 'id, s, i')"}.rows(t, h.table(name), "")
		require.NoError(t, err)
		assert.Equal(t, []string{"(1, 'v1', 100)", "(11, 'v1', 100)", "(12, None, None)", "(2, None, None)", "(21, 'v1', 100)", "(22, None, None)"}, rows)
	}
}

// Rewritten files get the paths that Spark would choose, including in the object storage layout.
func TestOutputPaths_MatchSpark(t *testing.T) {
	h := newHarness(t)
	names := regexp.MustCompile(`\d{5}-\d+-[-0-9a-f]+(-merged)?\.parquet$`)
	pathPatterns := func(name string) (out []string) {
		for _, path := range tabletest.Files(t, h.load(name)) {
			out = append(out, regexp.MustCompile(`[01]{4}/[01]{4}/[01]{4}/[01]{8}`).ReplaceAllString(names.ReplaceAllString(path, "FILE"), "HASH"))
		}
		slices.Sort(out)
		return slices.Compact(out)
	}

	for name, props := range map[string]string{
		"plain": "'write.data.path'='%s'", "hashed": "'write.object-storage.enabled'='true', 'write.data.path'='%s'",
		"flat":   "'write.object-storage.enabled'='true', 'write.object-storage.partitioned-paths'='false', 'write.data.path'='%s'",
		"inside": "'write.object-storage.enabled'='true', 'comment'='%s'",
	} {
		h.spark(name, fmt.Sprintf("CREATE TABLE {t} (id BIGINT, p STRING) USING iceberg PARTITIONED BY (p) TBLPROPERTIES ("+props+")", h.dataPath(name)),
			"INSERT INTO {t} VALUES (1, 'a b'), (2, 'ä/=')", "INSERT INTO {t} VALUES (3, 'a b'), (4, 'ä/=')")
		before := pathPatterns(name)

		code, steps, log := h.compactor(name, "compact", "--rewrite-all")
		require.Zero(t, code, "%+v\n%s", steps, log)
		require.Equal(t, 2, steps[0].Rewritten.FilesOut)
		assert.Equal(t, before, pathPatterns(name), name)
	}
}
