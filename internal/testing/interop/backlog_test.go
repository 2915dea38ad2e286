//go:build interop && spark

package interop

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	sparkclient "compactor/internal/spark"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// cappedWorker makes the bandwidth of each process its limit, as if it had a machine of its own.
var cappedWorker = []string{"--bandwidth=1MiB", "--max-concurrent-file-group-rewrites=1"}

// createBacklog creates a table whose partitions each have five files, of at least partitionBytes in total.
func (h *harness) createBacklog(partitions, partitionBytes int) {
	const files, rowBytes = 5, 64
	h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, b BINARY, p INT) USING iceberg PARTITIONED BY (p) TBLPROPERTIES
		('format-version'='2', 'write.delete.mode'='merge-on-read', 'write.data.path'='%s')`, h.dataPath("t")))
	rows := partitions * partitionBytes / rowBytes / files
	for i := range files {
		h.spark("t", fmt.Sprintf("INSERT INTO {t} SELECT id, unhex(sha2(string(id), 512)), int(id %% %d) FROM range(%d, %d)", partitions, i*rows, (i+1)*rows))
	}
}

// checksum returns the number and a hash of the rows of a query. {t} stands for the table.
func (h *harness) checksum(query string) (sum string) {
	sql := strings.ReplaceAll("SELECT count(*), sum(cast(xxhash64(*) AS DECIMAL(38))) FROM ("+query+")", "{t}", "lake."+h.table("t"))
	require.NoError(h.t, spark.eval(h.t, fmt.Sprintf("result = str(sql(%q))", sql), &sum))
	return sum
}

// startShards starts capped shards from index 1 on, and returns the flags of shard 0.
func (h *harness) startShards(run string, count int, flags ...string) (first []string, others []*exec.Cmd) {
	flagsOf := func(i int) []string {
		return slices.Concat(flags, cappedWorker, []string{fmt.Sprintf("--shard=%d/%d", i, count), "--shard-run-id", run})
	}
	for i := 1; i < count; i++ {
		cmd := h.command("compact", append(flagsOf(i), h.table("t"))...)
		require.NoError(h.t, cmd.Start())
		h.t.Cleanup(func() { _ = cmd.Process.Kill() }) // It has usually exited.
		others = append(others, cmd)
	}
	return flagsOf(0), others
}

// startExecutors returns the URL of a Spark Connect server that has run its first query, which is slow.
func startExecutors(t *testing.T, cores int) string {
	remote := "sc://" + connectAddress(t, newSpark(fmt.Sprintf("local[%d]", cores)))
	const query = "SELECT TRANSFORM(id) USING 'cat' FROM (SELECT /*+ REPARTITION_BY_RANGE(2, id) */ id FROM range(2))"
	_, err := sparkclient.Server{Remote: remote}.Query(t.Context(), query, func(int, int) {})
	require.NoError(t, err)
	return remote
}

// Three capped workers need at least 30 seconds to read and write 54 MiB, and each run has 10. A writer
// inserts and deletes rows throughout, and a worker of the first run is killed.
func TestDistributed_FinishesBacklog(t *testing.T) {
	testenv.Long(t)
	testenv.CompactorBinary(t) // Build before the writer starts.
	const workers, partitions, partitionBytes = 3, 36, 3 << 19
	flags := []string{"--max-duration=10s", "--min-input-files=5"}

	t.Run("shards", func(t *testing.T) {
		h := newHarness(t)
		h.createBacklog(partitions, partitionBytes)
		storage, firstRound := h.storage(), h.load("t").Location()+"/metadata/compactor-1-tasks.avro"

		h.finishBacklog(func(run int) {
			first, others := h.startShards(fmt.Sprint(run), workers, flags...)
			if run == 1 {
				go func() {
					assert.NoError(t, testenv.WaitUntil(time.Minute, "the first round", func() error {
						_, err := storage.Size(firstRound)
						return err
					}))
					assert.NoError(t, others[0].Process.Kill())
				}()
			}

			code, steps, log := h.compactor("t", "compact", first...)
			assert.Zero(t, code, "%+v\n%s", steps, log)
			assert.Equal(t, run == 1, others[0].Wait() != nil)
			assert.NoError(t, others[1].Wait())
		})
	})

	t.Run("Spark", func(t *testing.T) {
		h := newHarness(t)
		h.createBacklog(partitions, partitionBytes)
		remote := startExecutors(t, workers)
		killOnce := fmt.Sprintf("$(mkdir %s && echo timeout -s KILL 2) ", filepath.Join(t.TempDir(), "killed"))
		command := killOnce + shellCommand(h.command("work", cappedWorker...))

		h.finishBacklog(func(run int) {
			code, steps, log := h.compactor("t", "compact", slices.Concat(flags, cappedWorker, []string{"--spark-remote", remote, "--spark-command", command})...)
			assert.Equal(t, map[bool]int{true: 3, false: 0}[run == 1], code, "%+v\n%s", steps, log)
		})
	})
}

// finishBacklog calls compact next to a writer until all files that the table had are rewritten.
func (h *harness) finishBacklog(compact func(run int)) {
	t := h.t
	h.setClaimMode(claim.ModeBakery)
	start := h.load("t")
	backlog := tabletest.Files(t, start)

	runs, writes := 0, 0
	for len(backlog) > 0 {
		runs++
		var ended atomic.Bool
		go func() {
			defer ended.Store(true)
			began := time.Now()
			compact(runs)
			t.Logf("run %d took %s", runs, time.Since(began).Round(time.Second))
		}()
		for !ended.Load() {
			err := spark.eval(t, fmt.Sprintf("sql('DELETE FROM lake.%s WHERE id = %d')", h.table("t"), writes), nil)
			if err != nil && isConflict(err) {
				continue
			}
			require.NoError(t, err)
			writes++
			h.spark("t", fmt.Sprintf("INSERT INTO {t} VALUES (%d, null, %d)", -writes, writes))
		}

		before, live := len(backlog), tabletest.Files(t, h.load("t"))
		backlog = slices.DeleteFunc(backlog, func(path string) bool { return !slices.Contains(live, path) })
		t.Logf("%d of %d files left after %d commits of the writer", len(backlog), before, 2*writes)
		require.Less(t, len(backlog), before, "every run makes progress")
	}

	require.GreaterOrEqual(t, runs, 3, "every run stops at its deadline")
	want := fmt.Sprintf("SELECT * FROM {t} VERSION AS OF %d WHERE id >= %d UNION ALL SELECT -id, null, int(id) FROM range(1, %[2]d + 1)", start.CurrentSnapshot().SnapshotID, writes)
	require.Equal(t, h.checksum(want), h.checksum("SELECT * FROM {t}"))
}
