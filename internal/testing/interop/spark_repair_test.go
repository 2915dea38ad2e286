//go:build interop && spark

package interop

import (
	"fmt"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store/tableio"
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

// removeOrphansInSpark uses the action, because the procedure rejects an age of less than a day.
const removeOrphansInSpark = `
target = spark._jvm.org.apache.iceberg.spark.Spark3Util.loadIcebergTable(spark._jsparkSession, "lake.%s")
actions = spark._jvm.org.apache.iceberg.spark.actions.SparkActions.get()
actions.deleteOrphanFiles(target).usePrefixListing(True).olderThan(2**62).execute()
`

func TestSpark_OrphanRemovalLeavesTheTrash(t *testing.T) {
	h := newHarness(t)
	h.spark("t", "CREATE TABLE {t} (id BIGINT) USING iceberg", "INSERT INTO {t} VALUES (1)")
	tbl := h.load("t")
	files, err := tableio.Open(t.Context(), tbl)
	require.NoError(t, err)
	trashed, leftToSpark := tbl.Location()+"/data/a.parquet", tbl.Location()+"/data/b.parquet"

	require.NoError(t, files.WriteFile(trashed, []byte("a")))
	h.mustRun("t", "orphans", "--older-than", "0s", "--risk-deleting-files-in-flight")
	require.NoError(t, files.WriteFile(leftToSpark, []byte("b")))
	h.run(spark, fmt.Sprintf(removeOrphansInSpark, h.table("t")))
	for _, path := range []string{trashed, leftToSpark} {
		_, err = files.Stat(path)
		require.ErrorIs(t, err, fs.ErrNotExist, path)
	}

	h.mustRun("t", "restore", "--all-runs")
	content, err := files.ReadFile(trashed)
	require.NoError(t, err)
	require.Equal(t, "a", string(content))
}
