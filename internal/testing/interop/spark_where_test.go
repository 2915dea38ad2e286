//go:build interop && spark

package interop

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/filter"
)

// A --where condition selects every data file in which Spark finds a matching row, and no file that
// Spark's rewrite_data_files prunes. The test covers every type that Spark writes, every transform,
// and pruning by bounds.
func TestWhere_MatchesSpark(t *testing.T) {
	h := newHarness(t)
	// The minimum integers are omitted: truncating them overflows, so both planners prune their files.
	values := map[string][]string{
		"b BOOLEAN": {"true", "false"}, "i INT": {"-2147483640", "-1", "0", "7", "2147483647"}, "l BIGINT": {"-9223372036854775800", "-11", "9", "10", "9223372036854775807"},
		"f FLOAT": {"-0.5", "0.0", "2.5"}, "d DOUBLE": {"-1e100", "-0.25", "0.0", "1e-3"}, "m DECIMAL(9,2)": {"-1.28", "0.00", "0.05", "9999999.99"}, "n DECIMAL(30,0)": {"-129", "0", "100000000000000000000000000000"},
		"s STRING": {"''", "'größe 🙂'", "'it\\'s'", "'v1'", "' '"}, "x BINARY": {"X''", "X'00'", "X'FF0180'"},
		"day DATE":         {"DATE '0001-01-01'", "DATE '1969-12-31'", "DATE '1970-01-01'", "DATE '2024-02-29'"},
		"ts TIMESTAMP":     {"TIMESTAMP '1900-01-01 00:00:00'", "TIMESTAMP '1969-12-31 23:59:59.5'", "TIMESTAMP '1970-01-01 00:00:00'", "TIMESTAMP '2024-02-29 12:00:00.000001'"},
		"nz TIMESTAMP_NTZ": {"TIMESTAMP_NTZ '1900-01-01 00:00:00'", "TIMESTAMP_NTZ '1969-12-31 23:00:00'", "TIMESTAMP_NTZ '1970-01-01 00:00:00'", "TIMESTAMP_NTZ '2024-02-29 12:00:00'"},
	}
	columns := slices.Sorted(maps.Keys(values))
	h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (%s, id BIGINT) USING iceberg PARTITIONED BY (id)
		TBLPROPERTIES ('format-version'='2', 'write.data.path'='%s', 'write.metadata.metrics.default'='none')`, strings.Join(columns, ", "), h.dataPath("t")))

	next, partitioned, fields := 0, 0, []string(nil)
	for _, spec := range [][]string{
		{"b", "i", "l", "f", "d", "m", "n", "s", "x", "day", "ts", "nz"},
		{"bucket(4, i)", "bucket(4, l)", "bucket(4, m)", "bucket(4, n)", "bucket(4, s)", "bucket(4, x)", "bucket(4, day)", "bucket(4, ts)", "bucket(4, nz)"},
		{"truncate(10, i)", "truncate(10, l)", "truncate(10, m)", "truncate(10, n)", "truncate(2, s)", "truncate(1, x)", "years(day)", "months(ts)", "days(nz)"},
		{"months(day)", "days(ts)", "hours(nz)"},
		{"days(day)", "hours(ts)", "years(nz)"},
		nil,
	} {
		for _, f := range fields {
			h.spark("t", "ALTER TABLE {t} DROP PARTITION FIELD "+f)
		}
		for _, f := range spec {
			h.spark("t", "ALTER TABLE {t} ADD PARTITION FIELD "+f)
		}
		fields = spec
		if spec == nil {
			partitioned = next
			h.spark("t", "ALTER TABLE {t} SET TBLPROPERTIES ('write.metadata.metrics.default'='full')")
		}

		var rows []string
		for n := range 6 {
			var row []string
			for _, c := range columns {
				if list := values[c]; n < 5 {
					row = append(row, list[n%len(list)])
				} else {
					row = append(row, "null")
				}
			}
			rows = append(rows, fmt.Sprintf("(%s, %d)", strings.Join(row, ", "), next))
			next++
		}
		h.spark("t", "INSERT INTO {t} VALUES "+strings.Join(rows, ", "))
	}

	conditions := []string{"i IN (7, 8) AND NOT s = 'v1' OR l > 9", "day >= current_date()", "ts < now() - INTERVAL 3 DAYS",
		"b", "NOT b", "b IS TRUE", "b IS NOT TRUE", "b IS NOT FALSE", "isnan(d)", "NOT isnan(f)"}
	for _, c := range columns {
		name, _, _ := strings.Cut(c, " ")
		conditions = append(conditions, name+" IS NULL", name+" IS NOT NULL", name+" <=> NULL", name+" = NULL", "NOT NULL = "+name,
			fmt.Sprintf("%s IN (NULL, %s)", name, values[c][0]), fmt.Sprintf("%s NOT IN (NULL, %s)", name, values[c][0]), fmt.Sprintf("%s IN (%s)", name, strings.Join(values[c], ", ")))
		for i, v := range values[c] {
			for _, op := range []string{"=", "<>", "<", "<=", ">", ">=", "<=>"} {
				conditions = append(conditions, fmt.Sprintf("%s %s %s", name, op, v), fmt.Sprintf("NOT (%s %s %s)", v, op, name))
			}
			other := values[c][(i+1)%len(values[c])]
			conditions = append(conditions, fmt.Sprintf("%s BETWEEN %s AND %s", name, v, other), fmt.Sprintf("%s NOT IN (%s, %s)", name, v, other))
			if name == "s" {
				conditions = append(conditions, fmt.Sprintf("s LIKE %s%%'", v[:len(v)-1]), fmt.Sprintf("s NOT LIKE %s%%'", v[:len(v)-1]))
			}
		}
	}

	request, err := json.Marshal(conditions)
	require.NoError(t, err)
	var sparkPlans []struct {
		Rows  []int // IDs of the matching rows. Each file has a single row.
		Files []string
		Error string
	}
	require.NoError(t, spark.eval(t, fmt.Sprintf("import json; result = spark_planned(%q, json.loads(%q))", h.table("t"), request), &sparkPlans))

	tbl, matching, unsupported := h.load("t"), 0, 0
	for i, expr := range conditions {
		condition, err := filter.Parse(expr, tbl.Schema(), time.Now())
		if strings.HasSuffix(expr, "LIKE '%'") && sparkPlans[i].Error != "" {
			unsupported++ // Only Spark rejects this condition.
			continue
		}
		if !assert.NoError(t, err, expr) {
			continue
		}

		files, err := filter.MatchingPaths(t.Context(), tbl, condition)
		require.NoError(t, err, expr)
		ours := partitionIDs(slices.Collect(maps.Keys(files)))
		assert.Subset(t, ours, sparkPlans[i].Rows, "%s: a file with a matching row was pruned", expr)
		if sparkPlans[i].Error != "" {
			t.Logf("%s: %s", expr, sparkPlans[i].Error)
			unsupported++
			continue
		}

		theirs := partitionIDs(sparkPlans[i].Files)
		extra := slices.DeleteFunc(slices.Clone(ours), func(id int) bool { return slices.Contains(theirs, id) })
		if len(extra) == 0 {
			matching++
		}
		// Spark also prunes when the bounds show that a file has a single value, and it knows that no
		// integer exceeds the type's maximum.
		usesMaxInt := strings.Contains(expr, "2147483647") || strings.Contains(expr, "9223372036854775807")
		assert.False(t, !usesMaxInt && slices.ContainsFunc(extra, func(id int) bool { return id < partitioned }), "%s: %v are selected, but Spark prunes them", expr, extra)
	}
	t.Logf("%d conditions: %d select no more files than Spark, and Spark cannot plan %d", len(conditions), matching, unsupported)
	require.Greater(t, matching, len(conditions)/2)
	require.Less(t, unsupported, 7)
}

// partitionIDs returns the value of the id partition field in each file's path.
func partitionIDs(files []string) []int {
	out := make([]int, len(files))
	for i, f := range files {
		_, id, _ := strings.Cut(f, "/id=")
		out[i], _ = strconv.Atoi(id[:strings.Index(id, "/")])
	}
	return out
}
