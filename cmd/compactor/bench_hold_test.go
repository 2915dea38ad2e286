//go:build bench

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// benchRunTimeout limits a single compactor run. It allows for tables of many GiB.
const benchRunTimeout = time.Hour

// claimHoldCase is a compaction configuration to measure.
type claimHoldCase struct {
	name, serverSideCopy string
}

// duckDBMergeScript merges all Parquet files under an S3 prefix into one, with DuckDB's defaults.
const duckDBMergeScript = `
import duckdb, duckdb_extension_httpfs, os, pathlib, sys
endpoint, region, source, target = sys.argv[1:]
key, secret = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
db.execute(f"LOAD '{next(pathlib.Path(duckdb_extension_httpfs.__file__).parent.rglob('*.duckdb_extension'))}'")
db.execute(f"CREATE SECRET (TYPE s3, PROVIDER config, KEY_ID '{key}', SECRET '{secret}', "
           f"ENDPOINT '{endpoint.removeprefix('http://')}', REGION '{region}', URL_STYLE 'path', USE_SSL false)")
db.execute(f"COPY (FROM read_parquet('{source}/*.parquet')) TO '{target}' (FORMAT parquet, COMPRESSION zstd)")
`

// TestBenchHold compacts tables of small, large and mixed files while another
// session contends for the claim. Every run gets its own table. The test prints how long the claim
// was held and how long the other session waited. As baselines, it times rclone copying the same
// objects and DuckDB merging them.
func TestBenchHold(t *testing.T) {
	mb := envInt(t, "HOLD_BENCH_MB", 1024)
	for _, set := range []struct {
		name  string
		files []int // file sizes in MiB
	}{
		{"files of 1 MiB", slices.Repeat([]int{1}, mb)},
		{"files of 32 MiB", slices.Repeat([]int{32}, mb/32)},
		{"half of each", slices.Concat(slices.Repeat([]int{32}, mb/64), slices.Repeat([]int{1}, mb/2))},
	} {
		t.Run(set.name, func(t *testing.T) {
			runs := []claimHoldCase{{"downloaded", "never"}, {"copied", "auto"}}
			fixtures := make([]*fixture, len(runs))
			for i := range runs {
				fixtures[i] = newFixture(t)
				tabletest.Create(storetest.Context(context.Background(), fixtures[i].directCatalog.Store()), t, fixtures[i].directCatalog.Client(), fixtures[i].ident, rewritetest.EventSchema())
			}
			total := addEventFiles(t, fixtures, set.files)
			fmt.Printf("%s: %d, %.0f MiB, %d threads\n", set.name, len(set.files), float64(total)/(1<<20), runtime.GOMAXPROCS(0))

			data := fixtures[0].load().Location() + "/data"
			lake := "lake:" + strings.TrimPrefix(data, "s3://")
			fixtures[0].runBaseline("rclone", testenv.ToolPath(t, "rclone", "bin", "rclone"), "copy", "--disable", "copy", "--transfers", "8", "--max-depth", "1", lake, lake+"/rclone")
			fixtures[0].runBaseline("DuckDB", testenv.ToolPath(t, "engines-python", "bin", "python"), "-c", duckDBMergeScript,
				fixtures[0].lake.S3Endpoint, fixtures[0].lake.Region, data, data+"/duckdb/one.parquet")

			for i, run := range runs {
				fmt.Println(fixtures[i].measureClaimHold(run, len(set.files)))
			}
		})
	}
}

// runBaseline runs a program with the object store credentials in its environment, and prints its
// elapsed and CPU time.
func (f *fixture) runBaseline(name, program string, args ...string) {
	f.t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "AWS_ACCESS_KEY_ID="+f.lake.AccessKey, "AWS_SECRET_ACCESS_KEY="+f.lake.SecretKey,
		"RCLONE_CONFIG_LAKE_TYPE=s3", "RCLONE_CONFIG_LAKE_PROVIDER=Other", "RCLONE_CONFIG_LAKE_ENV_AUTH=true",
		"RCLONE_CONFIG_LAKE_ENDPOINT="+f.lake.S3Endpoint, "RCLONE_CONFIG_LAKE_REGION="+f.lake.Region)

	started := time.Now()
	output, err := cmd.CombinedOutput()
	require.NoError(f.t, err, string(output))

	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	fmt.Printf("  %-14s %6.1f s, CPU %5.1f s\n", name, time.Since(started).Seconds(), cpu.Seconds())
}

func envInt(t *testing.T, name string, def int) int {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		return def
	}

	n, err := strconv.Atoi(value)
	require.NoError(t, err, name)
	return n
}

// claimHoldDoc is the part of the JSON report that the benchmark reads.
type claimHoldDoc struct {
	Tables []struct {
		Steps []struct {
			Rewritten struct {
				FilesIn  int   `json:"files_in"`
				FilesOut int   `json:"files_out"`
				RowsIn   int64 `json:"rows_in"`
				RowsOut  int64 `json:"rows_out"`
			} `json:"rewritten"`
			Pages struct {
				Copied int64 `json:"bytes_copied"`
			} `json:"pages"`
			Rounds   []struct{} `json:"rounds"`
			Duration float64    `json:"duration_seconds"`
			Held     float64    `json:"claim_hold_seconds"`
			Longest  float64    `json:"claim_longest_hold_seconds"`
		} `json:"steps"`
	} `json:"tables"`
}

// measureClaimHold compacts the fixture's table in a subprocess that bypasses the proxies, and returns
// the results as one line.
func (f *fixture) measureClaimHold(run claimHoldCase, files int) string {
	f.t.Helper()
	stop := f.contendForClaim()
	started := time.Now()
	p := f.start(f.compactArgs("--server-side-copy", run.serverSideCopy, "--s3-endpoint", f.lake.S3Endpoint, "--catalog-uri", f.lake.CatalogURI)...)
	r := p.result(benchRunTimeout)
	total, waits := time.Since(started), stop()

	require.Equal(f.t, 0, r.code, r.stdout+r.stderr)
	var doc claimHoldDoc
	require.NoError(f.t, json.Unmarshal([]byte(r.stdout), &doc), r.stdout)
	require.Len(f.t, doc.Tables, 1)
	require.Len(f.t, doc.Tables[0].Steps, 1)
	s := doc.Tables[0].Steps[0]
	require.Equal(f.t, files, s.Rewritten.FilesIn)
	require.Equal(f.t, s.Rewritten.RowsIn, s.Rewritten.RowsOut)

	slices.Sort(waits)
	cpu := p.cmd.ProcessState.UserTime() + p.cmd.ProcessState.SystemTime()
	return fmt.Sprintf("  %-14s %6.1f s, CPU %5.1f s, %4d MiB copied server-side, %d files out; %2d rounds, held %6.1f s, longest %5.2f s; longest writer wait %5.2f s in %d claims",
		run.name, total.Seconds(), cpu.Seconds(), s.Pages.Copied>>20, s.Rewritten.FilesOut, len(s.Rounds), s.Held, s.Longest, waits[len(waits)-1].Seconds(), len(waits))
}

// contendForClaim acquires and releases the claim in a loop. The returned function stops the loop
// and returns the wait time of each acquisition.
func (f *fixture) contendForClaim() (stop func() []time.Duration) {
	f.t.Helper()
	claimer := f.openClaimer()
	ctx, cancel := context.WithCancel(context.Background())
	var waits []time.Duration
	var claimErr error
	done := make(chan struct{})

	go func() {
		defer close(done)
		for ctx.Err() == nil {
			started := time.Now()
			c, err := claimer.Acquire(ctx, f.claimKey(), claim.AcquireOptions{})
			if err != nil {
				claimErr = err
				return
			}
			waits = append(waits, time.Since(started))
			if claimErr = c.Release(context.WithoutCancel(ctx)); claimErr != nil {
				return
			}
		}
	}()

	return func() []time.Duration {
		cancel()
		<-done
		if !errors.Is(claimErr, context.Canceled) {
			require.NoError(f.t, claimErr)
		}
		require.NotEmpty(f.t, waits)
		return waits
	}
}
