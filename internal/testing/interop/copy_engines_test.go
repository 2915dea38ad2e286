//go:build interop && engines && spark

package interop

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// midSizedColumns matches the rows of engines/midsized.py.
const midSizedColumns = `(orderkey BIGINT, partkey BIGINT, suppkey BIGINT, price DECIMAL(15, 2), profit DECIMAL(38, 2),
	discount DOUBLE, shipdate DATE, shipmode STRING, remark STRING)`

func TestServerSideCopy_Spark(t *testing.T) {
	h := newHarness(t)
	h.spark("lineitem", "CREATE TABLE {t} "+midSizedColumns+" USING iceberg")
	h.checkServerSideCopy(midSizedWriter{
		insert: func(query string) { h.spark("lineitem", "INSERT INTO {t} "+query) },
		value: func(query string) (value string) {
			require.NoError(t, spark.eval(t, fmt.Sprintf("result = sql(%q)[0][0]", query), &value))
			return value
		},
		indexed: true,
	})
}

func TestServerSideCopy_Trino(t *testing.T) {
	h := newReferenceHarness(t)
	s := sqlTable{h: h, quoted: h.table("lineitem"), query: testenv.NewTrino(t, testenv.TrinoRelease, h.lake).Query}
	s.sql("CREATE TABLE {t} " + strings.ReplaceAll(midSizedColumns, "STRING", "VARCHAR"))
	h.checkServerSideCopy(midSizedWriter{
		insert: func(query string) { s.sql("INSERT INTO {t} " + query) },
		value:  func(query string) string { return strings.Trim(s.sql(query)[0], `[]"`) },
	})
}

func TestServerSideCopy_Flink(t *testing.T) {
	s := newStreamScenario(t, "flink", "lineitem")
	job := newFlinkJob(t, s, false, midSizedColumns)
	s.harness.checkServerSideCopy(midSizedWriter{
		insert: func(query string) { callJava(t, job.cluster, "sql", "INSERT INTO "+job.table+" "+query) },
		value: func(query string) string {
			// Flink pushes down a decimal literal, which Iceberg refuses to compare with a double.
			return callJava(t, job.cluster, "sql", strings.ReplaceAll(query, "0.095", "CAST(0.095 AS DOUBLE)"))
		},
		indexed: true,
	})
}
