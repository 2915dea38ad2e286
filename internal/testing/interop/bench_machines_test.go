//go:build bench && interop && spark

package interop

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// cost is the resource usage of all processes of a rewrite, including the Spark driver.
type cost struct {
	cpu    time.Duration
	memory int64 // Peak RSS of the largest process, in bytes.
}

func (c *cost) add(state *os.ProcessState) {
	c.cpu += state.UserTime() + state.SystemTime()
	if usage, ok := state.SysUsage().(*syscall.Rusage); ok {
		c.memory = max(c.memory, usage.Maxrss<<10)
	}
}

// jvmCost returns the CPU time of Spark's JVM and its exited children, and the JVM's lifetime peak RSS.
func jvmCost(t *testing.T, session *engine) cost {
	t.Helper()
	var pid int
	require.NoError(t, session.eval(t, "result = spark._jvm.java.lang.ProcessHandle.current().pid()", &pid))

	p, err := procfs.NewProc(pid)
	require.NoError(t, err)
	stat, err := p.Stat()
	require.NoError(t, err)
	status, err := p.NewStatus()
	require.NoError(t, err)
	const tick = 10 * time.Millisecond
	return cost{time.Duration(int(stat.UTime+stat.STime)+stat.CUTime+stat.CSTime) * tick, int64(status.VmHWM)}
}

// TestBenchMachines sorts a table of 1 MiB files with Spark's procedure, with compactor on 1, 2 and 4
// Spark workers, and with as many standalone processes. Each run starts from the same snapshot. The
// test prints the cost of each run and asserts that the rows are unchanged.
func TestBenchMachines(t *testing.T) {
	mb := 256
	if n, err := strconv.Atoi(os.Getenv("MACHINES_BENCH_MB")); err == nil {
		mb = n
	}
	rows := mb << 20 / 48
	testenv.CompactorBinary(t) // Build before timing starts.

	h := newHarness(t)
	h.spark("t", "CREATE TABLE {t} (id BIGINT, k BIGINT, s STRING, d DOUBLE) USING iceberg",
		fmt.Sprintf(`INSERT INTO {t} SELECT /*+ REPARTITION(%d) */ id, xxhash64(id), concat('customer ', sha1(string(id %% 100000))), rand(7) FROM range(%d)`, mb, rows))
	const sum = "result = str(sql('SELECT count(*), sum(id), sum(cast(k AS DECIMAL(38)) * (id %% 97)), min(s) FROM lake.%s'))"
	var before, after string
	require.NoError(t, spark.eval(t, fmt.Sprintf(sum, h.table("t")), &before))
	start := h.load("t").CurrentSnapshot().SnapshotID
	plan := []string{"--sort-order", "k", "--rewrite-all", "--target-file-size", "32MiB", "--max-file-group-size", "64MiB", "--memory", "1GiB"}

	output := func(c *cost, command, input string, flags ...string) string {
		cmd := h.command(command, flags...)
		var out, log bytes.Buffer
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &log
		require.NoError(t, cmd.Run(), "%s %s", &out, &log)
		c.add(cmd.ProcessState)
		return out.String()
	}
	withProcesses := func(processes int) func() cost {
		return func() (c cost) {
			lines := strings.SplitAfter(strings.TrimSpace(output(&c, "tasks", "", append(plan, h.table("t"))...)), "\n")
			costs, results := make([]cost, processes), make([]string, processes)
			var wg sync.WaitGroup
			for i := range processes {
				wg.Go(func() {
					var tasks strings.Builder
					for n := i; n < len(lines); n += processes {
						tasks.WriteString(strings.TrimSpace(lines[n]) + "\n")
					}
					results[i] = output(&costs[i], "work", tasks.String(), "--max-concurrent-file-group-rewrites", "1", "--memory", "1GiB")
				})
			}
			wg.Wait()

			for _, worker := range costs {
				c.cpu, c.memory = c.cpu+worker.cpu, max(c.memory, worker.memory)
			}
			output(&c, "publish", strings.Join(results, ""), h.table("t"))
			return c
		}
	}
	since := func(session *engine, before cost) cost {
		now := jvmCost(t, session)
		return cost{now.cpu - before.cpu, now.memory}
	}
	withSpark := func(workers int) func() cost {
		e := newSpark(fmt.Sprintf("local[%d]", workers))
		remote := "sc://" + connectAddress(t, e)
		require.NoError(t, e.eval(t, `sql("SELECT TRANSFORM(1) USING 'cat'")`, nil)) // The first query takes seconds.
		return func() cost {
			baseline := jvmCost(t, e)
			var coordinator cost
			output(&coordinator, "compact", "", append(plan, "--spark-remote", remote, "--spark-command", shellCommand(h.command("work", "--max-concurrent-file-group-rewrites", "1", "--memory", "1GiB")), h.table("t"))...)
			used := since(e, baseline)
			return cost{used.cpu + coordinator.cpu, max(used.memory, coordinator.memory)}
		}
	}

	for _, c := range []struct {
		name string
		do   func() cost
	}{
		{"compact", func() (c cost) { output(&c, "compact", "", append(plan, h.table("t"))...); return c }},
		{"1 process", withProcesses(1)}, {"2 processes", withProcesses(2)}, {"4 processes", withProcesses(4)},
		{"by Spark, 1 worker", withSpark(1)}, {"by Spark, 2 workers", withSpark(2)}, {"by Spark, 4 workers", withSpark(4)},
		{"Spark's procedure", func() cost {
			baseline := jvmCost(t, spark)
			h.run(spark, fmt.Sprintf(`sql("""CALL lake.system.rewrite_data_files(table => '%s', strategy => 'sort', sort_order => 'k', options => map('rewrite-all', 'true',
				'target-file-size-bytes', '33554432', 'max-file-group-size-bytes', '67108864', 'max-concurrent-file-group-rewrites', '2'))""")`, h.table("t")))
			return since(spark, baseline)
		}},
	} {
		h.run(spark, fmt.Sprintf(`sql("CALL lake.system.set_current_snapshot('%s', %d)")`, h.table("t"), start))
		began := time.Now()
		used := c.do()
		took := time.Since(began)

		require.NoError(t, spark.eval(t, fmt.Sprintf(sum, h.table("t")), &after))
		require.Equal(t, before, after)
		fmt.Printf("%-19s %6.1f s, %6.1f s of CPU time, %5d MiB in the largest process\n", c.name, took.Seconds(), used.cpu.Seconds(), used.memory>>20)
	}
}

// TestBenchWorkers compacts a backlog with one worker and with four. A bandwidth cap on each simulates separate machines.
func TestBenchWorkers(t *testing.T) {
	testenv.CompactorBinary(t) // Build before timing starts.
	h := newHarness(t)
	h.createBacklog(16, 12<<20)
	start, rows := h.load("t").CurrentSnapshot(), h.checksum("SELECT * FROM {t}")
	fmt.Printf("%s files, %s bytes\n", start.Summary.Properties["total-data-files"], start.Summary.Properties["total-files-size"])

	var baseline time.Duration
	measure := func(name string, flags ...string) {
		began := time.Now()
		code, steps, log := h.compactor("t", "compact", append(flags, "--rewrite-all")...)
		took := time.Since(began)
		baseline = cmp.Or(baseline, took)

		require.Zero(t, code, "%+v\n%s", steps, log)
		require.Equal(t, rows, h.checksum("SELECT * FROM {t}"))
		fmt.Printf("%-18s %6.1f s, speedup %.2f: %s\n", name, took.Seconds(), baseline.Seconds()/took.Seconds(), steps[0].Reason)
		h.run(spark, fmt.Sprintf(`sql("CALL lake.system.set_current_snapshot('%s', %d)")`, h.table("t"), start.SnapshotID))
	}

	// A deadline makes the runs start with a short round, as scheduled runs on a large table do.
	flags := append([]string{"--max-duration=10m"}, cappedWorker...)
	measure("one process", flags...)

	first, others := h.startShards("bench", 4, flags[0])
	measure("4 shards", first...)
	for _, cmd := range others {
		require.NoError(t, cmd.Wait())
	}

	for _, n := range []int{4, 1} {
		remote := startExecutors(t, n)
		measure(fmt.Sprintf("Spark, local[%d]", n), append(flags, "--spark-remote", remote, "--spark-command", shellCommand(h.command("work", cappedWorker...)))...)
	}
}
