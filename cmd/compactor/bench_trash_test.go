//go:build bench

package main

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// TestBenchTrash compares moving orphans to the trash with rclone's server-side move of as many objects.
// Both go through a proxy that adds latency. Another session contends for the claim meanwhile.
func TestBenchTrash(t *testing.T) {
	const latency, maxHold = 30 * time.Millisecond, "2s"
	count := envInt(t, "TRASH_BENCH_FILES", 10_000)
	f := newFixture(t)
	location := tabletest.AppendFiles(t, f.create(), 2, 2).Location()
	put := func(dir string) {
		paths := make([]string, count)
		for i := range paths {
			paths[i] = fmt.Sprintf("%s/%05d.parquet", dir, i)
		}
		f.putObjects(paths...)
	}
	put(location + "/data")
	put(location + "-rclone")
	f.s3.Handle(testenv.Rule{Match: func(*http.Request) bool { return true }, Action: testenv.Delay(latency)})
	fmt.Printf("%d orphans, %s of latency, --max-hold %s\n", count, latency, maxHold)

	source := "lake:" + strings.TrimPrefix(location, "s3://") + "-rclone"
	f.runBaseline("rclone", testenv.ToolPath(t, "rclone", "bin", "rclone"), "move", "--s3-endpoint", f.s3.URL, "--s3-no-check-bucket", "--s3-no-head",
		"--no-check-dest", "--use-server-modtime", "--transfers", "64", "--checkers", "64", source, source+"-moved")
	fmt.Printf("  %14s %d requests\n", "", f.s3.Count(func(testenv.Request) bool { return true }))
	f.s3.ResetRequests()

	stop, started := f.contendForClaim(), time.Now()
	r := f.start("orphans", "--config", f.config, "-o", "json", "--older-than", "0s", "--"+riskFlag, "--max-orphan-ratio", "1",
		"--max-hold", maxHold, f.name()).result(benchRunTimeout)
	total, waits := time.Since(started), stop()
	fmt.Printf("  %-14s %6.1f s, %d requests; longest writer wait %.2f s\n",
		"compactor", total.Seconds(), f.s3.Count(func(testenv.Request) bool { return true }), slices.Max(waits).Seconds())

	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Len(t, f.trash(), count)
}
