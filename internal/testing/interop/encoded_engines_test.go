//go:build interop && engines && spark

package interop

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// flatRows selects columns that get different encodings, as expressions of the row number n. None
// is nested, because Spark would then not use its vectorized reader. The column noise compresses so little
// that its blocks have hardly any matches. cents and price suit the match finders for numbers.
const flatRows = `SELECT n AS id, if(n % 11 > 0, 'c' || CAST(n % 300 AS varchar(9)), NULL) AS category,
	'u' || CAST(n * 7919 % 45007 AS varchar(9)) AS name, if(n % 5 > 0, n % 3 = 0, NULL) AS flag, 7 AS constant,
	CAST(NULL AS integer) AS nothing, if(n > 44000, n, NULL) AS sparse, if(n < 25000, n % 4, n) AS growing,
	(n % 1000 - 500) / 4e0 AS score, sin(n) AS noise,
	n * n * 7919 % 9999991 AS cents, n * n * 104729 % 9999991 / 1e2 AS price,
	CAST(n % 90 - 45 AS decimal(9, 2)) AS amount, CAST(20 - n % 70 AS decimal(38, 10)) AS wide,
	if(n % 7 = 0, TIMESTAMP '1969-01-01 00:00:00.000001', TIMESTAMP '2026-01-01 00:00:00.000001') AS ts `

// checkEncodedPages fills a table with several pages per column, and checks that the engine finds
// the same rows after compactor applies deletes, sorts and clusters. s.insert adds 15,000 rows.
func (s sqlTable) checkEncodedPages(lineageColumns string) {
	t := s.h.t
	for first := 0; first < 45000; first += 15000 {
		s.write(first, s.insert)
	}
	s.write(0, "DELETE FROM {t} WHERE id % 13 = 1", "UPDATE {t} SET name = 'updated' WHERE id % 1000 = 4")

	want := make(map[string][]string)
	for _, filter := range []string{
		"true", "category = 'c77'", "category IS NULL AND flag", "name = 'updated'", "sparse IS NOT NULL",
		"id BETWEEN 21600 AND 21700", "score < -120 AND amount < 0 AND wide < -10 AND constant = 7 AND nothing IS NULL",
	} {
		query := fmt.Sprintf("SELECT *, %s FROM {t} WHERE %s", lineageColumns, filter)
		want[query] = s.sql(query)
		require.NotEmpty(t, want[query], query)
	}

	for _, flags := range []string{"--strategy binpack", "--sort-order category,score", "--strategy zorder --cluster-by id,amount"} {
		code, steps, log := s.h.compactor(s.name, "compact", append(strings.Fields(flags), "--rewrite-all")...)
		require.Zero(t, code, "%+v\n%s", steps, log)
		require.Empty(t, tabletest.DeleteFilePaths(t, s.h.load(s.name)))

		for query, rows := range want {
			got := s.sql(query)
			require.Equal(t, len(rows), len(got), "%s: %s", flags, query)
			for i := range rows {
				require.Equal(t, rows[i], got[i], "%s: %s", flags, query)
			}
		}
	}
}

func TestEncodedPages_SparkVectorized(t *testing.T) {
	h := newHarness(t)
	s := sqlTable{
		h: h, name: "t", quoted: "lake." + h.table("t"),
		insert: "INSERT INTO {t} " + flatRows + "FROM range({first}, {first} + 15000, 1, 1) AS r(n)",
		query: func(statement string) (rows []string, err error) {
			err = spark.eval(t, fmt.Sprintf("result = list(map(repr, sql(%q)))", statement), &rows)
			return rows, err
		},
	}
	s.sql(`CREATE TABLE {t} USING iceberg TBLPROPERTIES ('format-version'='3', 'write.delete.mode'='merge-on-read',
		'write.update.mode'='merge-on-read', 'write.parquet.page-row-limit'='3000', 'write.parquet.dict-size-bytes'='32768')
		AS ` + flatRows + "FROM range(0) AS r(n)")

	s.checkEncodedPages("_row_id, _last_updated_sequence_number")

	require.Contains(t, s.sql("EXPLAIN SELECT *, _row_id, _last_updated_sequence_number FROM {t}")[0], "ColumnarToRow")
}

func TestEncodedPages_Trino(t *testing.T) {
	h := newReferenceHarness(t)
	const rows = flatRows + "FROM TABLE(sequence({first}, {first} + 14999)) AS r(n)"
	s := sqlTable{
		h: h, name: "t", quoted: h.table("t"), insert: "INSERT INTO {t} " + rows,
		query: testenv.NewTrino(t, testenv.TrinoV3Release, h.lake).Query,
	}
	s.write(0, "CREATE TABLE {t} WITH (format_version = 3, parquet_bloom_filter_columns = ARRAY['name']) AS "+rows+" WITH NO DATA")

	s.checkEncodedPages(`"$row_id", "$last_updated_sequence_number"`)
}
