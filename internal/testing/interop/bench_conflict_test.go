//go:build bench && interop && spark

package interop

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/compaction"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// attempt is the result of a compaction that ran concurrently with a writer. Only compactor reports
// the commit attempts and the window, which lasts from the table load to the final response.
type attempt struct {
	done           bool
	commitAttempts int
	window         time.Duration
}

// compactors lists the implementations to compare.
var compactors = []struct {
	name string
	do   func(h *harness) attempt
}{
	{"compactor", func(h *harness) (a attempt) {
		code, steps, log := h.compactor("t", "compact", "--min-input-files", "2")
		require.Zero(h.t, code, "%s\n%s", steps[0].Reason, log)
		a.done = steps[0].Status == "done"
		if a.done {
			last := steps[0].Rounds[len(steps[0].Rounds)-1]
			a.commitAttempts, a.window = last.Attempts, time.Duration(last.Window*float64(time.Second))
		}
		return a
	}},
	{"iceberg-go", func(h *harness) attempt { return attempt{done: compactWithIcebergGo(h.t, h.load("t"))} }},
	{"Spark", func(h *harness) attempt {
		var counts []int
		err := spark.eval(h.t, fmt.Sprintf(`row = spark.sql("""CALL lake.system.rewrite_data_files(table => '%s', options => map(
			'min-input-files', '2', 'partial-progress.enabled', 'true'))""").collect()[0]
result = [row.rewritten_data_files_count, row.failed_data_files_count]`, h.table("t")), &counts)
		return attempt{done: err == nil && counts[0] > 0 && counts[1] == 0}
	}},
}

// TestBenchConflict compacts a table repeatedly while a writer appends without the claim. It prints
// the number of committed compactions and their cost to the writer. It asserts only that no row is
// lost and that compactor never fails.
func TestBenchConflict(t *testing.T) {
	duration := time.Minute
	if n, err := strconv.Atoi(os.Getenv("CONFLICT_BENCH_SECONDS")); err == nil {
		duration = time.Duration(n) * time.Second
	}

	for _, interval := range []time.Duration{time.Second, time.Second / 10} {
		for _, c := range compactors {
			t.Run(fmt.Sprintf("%s with an append every %s", c.name, interval), func(t *testing.T) {
				h := newHarness(t)
				cat := h.catalog()
				ident := table.Identifier{h.lake.Namespace, "t"}
				tabletest.Create(storetest.Context(context.Background(), cat.Store()), t, cat.Client(), ident, tabletest.Schema())
				tabletest.AppendFilesInOneCommit(t, h.load("t"), 2, 10)
				c.do(h) // Warm up the engine.
				rows := len(tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, h.load("t"), 100, 10)))

				stop := appendEvery(cat, ident, interval)
				var all []attempt
				start := time.Now()
				for time.Since(start) < duration {
					all = append(all, c.do(h))
				}
				elapsed, writer := time.Since(start), stop()

				require.Len(t, tabletest.Rows(t, h.load("t")), rows+writer.commits, "no row is lost")
				fmt.Printf("%-10s append every %5s: %s; writer: %d commits, %d retries, slowest %.2f s\n",
					c.name, interval, summarizeAttempts(all, elapsed), writer.commits, writer.retries, writer.longest.Seconds())
			})
		}
	}
}

// summarizeAttempts formats the rate of committed compactions.
func summarizeAttempts(all []attempt, elapsed time.Duration) string {
	var windows []time.Duration
	tries := 0
	done := slices.DeleteFunc(slices.Clone(all), func(a attempt) bool { return !a.done })
	for _, a := range done {
		windows = append(windows, a.window)
		tries += a.commitAttempts
	}

	summary := fmt.Sprintf("%5.1f compactions per minute, %d of %d", float64(len(done))/elapsed.Minutes(), len(done), len(all))
	if tries > 0 {
		slices.Sort(windows)
		summary += fmt.Sprintf(", %.1f requests each, %d ms from load to response", float64(tries)/float64(len(done)), windows[len(windows)/2].Milliseconds())
	}
	return summary
}

// compactWithIcebergGo compacts with iceberg-go's own API and retries, and reports whether it
// committed.
func compactWithIcebergGo(t *testing.T, tbl *table.Table) bool {
	t.Helper()
	cfg := compaction.DefaultConfig()
	cfg.MinInputFiles = 2
	plan, err := compaction.Analyze(t.Context(), tbl, cfg)
	require.NoError(t, err)

	var groups []table.CompactionTaskGroup
	for _, g := range plan.Groups {
		groups = append(groups, table.CompactionTaskGroup{PartitionKey: g.PartitionKey, Tasks: g.Tasks, TotalSizeBytes: g.TotalSizeBytes})
	}
	if len(groups) == 0 {
		return false
	}

	tx := tbl.NewTransaction()
	if _, err := tx.RewriteDataFiles(t.Context(), groups, table.RewriteDataFilesOptions{}); err != nil {
		return false
	}
	_, err = tx.Commit(t.Context())
	return err == nil
}

// writerStats summarizes a writer's appends.
type writerStats struct {
	commits, retries int
	longest          time.Duration
}

// appendEvery appends a row at each interval, retrying until the append commits.
func appendEvery(cat *catalog.Catalog, ident table.Identifier, interval time.Duration) (stop func() writerStats) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan writerStats)
	go func() {
		var a writerStats
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				done <- a
				return
			case <-tick.C:
			}

			start := time.Now()
			for {
				tbl, err := cat.LoadTable(context.Background(), ident)
				if err == nil {
					_, err = tabletest.AppendErr(context.Background(), tbl, fmt.Sprintf(`[{"id":%d,"s":"more"}]`, 1_000_000+a.commits))
				}
				if err == nil {
					break
				}
				a.retries++
			}
			a.commits++
			a.longest = max(a.longest, time.Since(start))
		}
	}()
	return func() writerStats { cancel(); return <-done }
}
