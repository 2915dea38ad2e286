//go:build interop && spark

package interop

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/checktest"
)

// expireInJava uses incremental cleanup, which deletes the file of every expired DELETED entry.
const expireInJava = `
target = spark._jvm.org.apache.iceberg.spark.Spark3Util.loadIcebergTable(spark._jsparkSession, "lake.%s")
target.refresh()
target.expireSnapshots().expireOlderThan(2**62).commit()
`

func TestSpark_RepairedTable(t *testing.T) {
	h := newHarness(t)
	h.createPartitionedTable("3")
	read := h.readFunc(reader{"Spark", spark, "spark_rows(%q, %q, '*, _row_id, _last_updated_sequence_number')"}, "t", "")
	h.requireEngineUsesRepairs("t", read, func() { h.spark("t", "INSERT INTO {t} VALUES (100, 'new', 'even')") })

	before := read()
	victim := checktest.Open(t, h.load("t"))
	victim.Inject("duplicate data file")
	victim.Inject("second deletion vector")
	h.repairAsRecommended("t")
	h.spark("t", "REFRESH TABLE {t}", "INSERT INTO {t} VALUES (101, 'new', 'even')")
	h.run(spark, fmt.Sprintf(expireInJava, h.table("t")))
	h.requireIntact("t")

	h.spark("t", "DELETE FROM {t} WHERE id IN (6, 14, 27)")
	require.Len(t, read(), len(before)+1-3)
}
