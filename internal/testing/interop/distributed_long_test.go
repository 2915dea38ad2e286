//go:build long && interop && spark

package interop

import (
	"fmt"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// A partitioned, sorted table with deletes, 1 GB in 1,000 files, is rewritten while a writer inserts
// rows and deletes a row. The work runs on Spark's executors, and on four processes that use the
// command lines of the Helm chart's Indexed Job.
func TestDistributed_RewritesGigabyte(t *testing.T) {
	testenv.CompactorBinary(t) // Build before timing starts.

	h := newHarness(t)
	h.setClaimMode(claim.ModeBakery)
	h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, k BIGINT, s STRING, d DOUBLE, p INT) USING iceberg PARTITIONED BY (p) TBLPROPERTIES ('format-version'='2',
		'write.delete.mode'='merge-on-read', 'write.distribution-mode'='none', 'write.spark.fanout.enabled'='true', 'write.data.path'='%s')`, h.dataPath("t")))
	const inserts = 8
	rows := 29_000_000
	if n, err := strconv.Atoi(os.Getenv("MACHINES_ROWS")); err == nil {
		rows = n
	}
	for i := range inserts {
		h.spark("t", fmt.Sprintf(`INSERT INTO {t} SELECT /*+ REPARTITION(32) */ id, xxhash64(id), concat('customer ', sha1(string(id %% 100000))), rand(7), cast(id %% 4 AS INT)
			FROM range(%d, %d)`, i*rows/inserts, (i+1)*rows/inserts))
	}
	h.spark("t", "ALTER TABLE {t} WRITE LOCALLY ORDERED BY k", "DELETE FROM {t} WHERE id % 100003 = 7")
	start := h.load("t").CurrentSnapshot()
	t.Logf("%s files, %s bytes, %s deleted rows", start.Summary.Properties["total-data-files"], start.Summary.Properties["total-files-size"], start.Summary.Properties["total-position-deletes"])

	// The writer is a second Spark application. In the first one, its statements would queue behind the rewrite's tasks.
	writer := newSpark("local[1]")
	// Its first write takes several seconds, so it happens here. Each case rolls the table back to start.
	h.sparkIn(writer, "t", "INSERT INTO {t} SELECT -1, 1, 'warm-up', 0, 0")

	type outcome struct {
		code  int
		steps []step
		log   string
	}
	compact := func(flags ...string) (o outcome) {
		o.code, o.steps, o.log = h.compactor("t", "compact", append(flags, "--target-file-size", "64MiB", "--memory", "1GiB")...)
		return o
	}

	for name, do := range map[string]func() outcome{
		"Spark": func() outcome { return compact(h.executorFlags("", "--memory", "1GiB")...) },
		"an Indexed Job": func() outcome {
			var wg sync.WaitGroup
			outcomes := make([]outcome, 4)
			for i := range outcomes {
				wg.Go(func() {
					outcomes[i] = compact(fmt.Sprintf("--shard=%d/4", i), "--shard-run-id=tonight", "--max-concurrent-file-group-rewrites=1")
				})
			}
			wg.Wait()
			for _, o := range outcomes[1:] {
				assert.Zero(t, o.code, "%+v\n%s", o.steps, o.log)
			}
			return outcomes[0]
		},
	} {
		t.Run(name, func(t *testing.T) {
			h.run(spark, fmt.Sprintf(`sql("CALL lake.system.set_current_snapshot('%s', %d)")`, h.table("t"), start.SnapshotID))
			snapshotsBefore, began := len(h.load("t").Metadata().Snapshots()), time.Now()
			ended := make(chan outcome, 1)
			go func() { ended <- do() }()

			want, commits := fmt.Sprintf("SELECT * FROM {t} VERSION AS OF %d WHERE id <> 12", start.SnapshotID), 0
			var got outcome
			for got.steps == nil {
				select {
				case got = <-ended:
				case <-time.After(time.Second):
					row := fmt.Sprintf("SELECT %d, 1, 'new', 0, %d", rows+commits, commits%4)
					h.sparkIn(writer, "t", "INSERT INTO {t} "+row)
					want += " UNION ALL " + row
					commits++
					if commits == 2 {
						h.sparkIn(writer, "t", "DELETE FROM {t} WHERE id = 12")
						commits++
					}
				}
			}

			t.Logf("%s with %d concurrent commits: %s", time.Since(began).Round(time.Second/10), commits, got.steps[0].Reason)
			require.Greater(t, commits, 2)
			require.Zero(t, got.code, "%+v\n%s", got.steps, got.log)
			for _, r := range got.steps[0].Rounds {
				if r.Committed {
					commits++
				}
			}
			require.Len(t, h.load("t").Metadata().Snapshots(), snapshotsBefore+commits)
			require.Greater(t, got.steps[0].Rewritten.FilesIn, 700)
			require.Equal(t, h.checksum(want), h.checksum("SELECT * FROM {t}"))
		})
	}
}
