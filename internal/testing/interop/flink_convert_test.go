//go:build interop && engines && spark

package interop

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

// validateJavaRewrite validates, without committing, a rewrite of the first snapshot's data files. Its
// arguments are the table, the first snapshot, and the snapshot at which the rewrite started.
const validateJavaRewrite = `
target = spark._jvm.org.apache.iceberg.spark.Spark3Util.loadIcebergTable(spark._jsparkSession, "lake.%s")
target.refresh()
first, start = target.snapshot(%d), target.snapshot(%d)
rewrite = target.newRewrite().validateFromSnapshot(start.snapshotId()).dataSequenceNumber(start.sequenceNumber())
for data_file in first.addedDataFiles(target.io()):
    rewrite.deleteFile(data_file)
try:
    rewrite.apply()
    result = "no conflict"
except Exception as error:
    result = str(error)
`

func TestFlink_ConvertedDeletes(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		t.Run("version "+version, func(t *testing.T) {
			s := newStreamScenario(t, "flink", "converted")
			s.upsert = true
			s.job = newFlinkJob(t, s, false,
				"(id BIGINT, seq BIGINT, PRIMARY KEY (id) NOT ENFORCED) WITH ('write.upsert.enabled'='true', 'format-version'='"+version+"', "+
					"'compactor.compact.min-file-size'='1', 'compactor.compact.delete-ratio-threshold'='1')")
			h, name := s.harness, s.harness.table(s.table)

			convert := func(status string) {
				data := tabletest.Files(t, h.load(s.table))
				code, steps, log := h.compactor(s.table, "run")
				require.Zero(t, code, log)
				require.Equal(t, status, steps[0].Status, steps[0].Reason)
				require.ElementsMatch(t, data, tabletest.Files(t, h.load(s.table)))

				for e, scan := range map[*engine]string{python: `catalog.load_table(%q).scan().to_arrow().to_pylist()`, spark: `spark.table("lake.%s").collect()`} {
					var rows []string
					require.NoError(t, e.eval(t, `result = [f"{r['id']}:{r['seq']}" for r in `+fmt.Sprintf(scan, name)+"]", &rows))
					require.ElementsMatch(t, s.expected(nil), rows, e.script)
				}
			}

			s.job.start(t)
			s.write(t)
			h.dropAtEnd(s.table)
			first := h.load(s.table).CurrentSnapshot().SnapshotID
			s.write(t)
			s.sent += streamBatch
			s.job.sendAndStop(t, s.sent-streamBatch, s.sent, func() { s.awaitCommit(t) })
			stopped := h.load(s.table).CurrentSnapshot().SnapshotID
			_, err := pyIcebergReader.rows(t, name, "")
			require.ErrorContains(t, err, "equality deletes")

			convert("done")
			convert("nothing-to-do")
			var conflict string
			require.NoError(t, spark.eval(t, fmt.Sprintf(validateJavaRewrite, name, first, stopped), &conflict))
			require.Contains(t, conflict, "found new position delete for replaced data file")

			s.restore(t)
			convert("done")
			s.write(t)
			require.ElementsMatch(t, s.expected(nil), s.job.query(t, "id IS NOT NULL"))
		})
	}
}
