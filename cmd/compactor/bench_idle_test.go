//go:build bench

package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/tabletest"
)

// TestBenchPartitionIdle measures the effect of --min-partition-idle. It compacts a table every second while
// a streaming writer appends three times a second and starts a new partition every ten seconds. It
// prints the write amplification and the average number of files after a compaction.
func TestBenchPartitionIdle(t *testing.T) {
	duration := time.Duration(envInt(t, "QUIET_BENCH_SECONDS", 60)) * time.Second
	for _, flags := range [][]string{nil, {"--min-partition-idle", "3s"}, {"--min-partition-idle", "3s", "--active-partition-threshold", "25"}} {
		f := newFixture(t)
		spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
		tbl := f.createPartitioned(icebergcatalog.WithPartitionSpec(&spec))

		stop, writerErr := make(chan struct{}), make(chan error)
		go func() {
			defer close(writerErr)
			tick := time.NewTicker(time.Second / 3)
			defer tick.Stop()
			for i := 0; ; i++ {
				rows := strings.ReplaceAll(tabletest.SequentialRows(i*1000, 1000), "}", fmt.Sprintf(`,"p":"%06d"}`, i/30))
				next, err := tabletest.AppendErr(t.Context(), tbl, rows)
				for ; catalog.Classify(err) == catalog.Conflict; next, err = tabletest.AppendErr(t.Context(), tbl, rows) {
					if err := tbl.Refresh(t.Context()); err != nil {
						break
					}
				}
				if err != nil {
					writerErr <- err
					return
				}
				tbl = next
				select {
				case <-stop:
					return
				case <-tick.C:
				}
			}
		}()

		runs, files := 0, 0
		tick := time.NewTicker(time.Second)
		for start := time.Now(); time.Since(start) < duration; runs++ {
			select {
			case err := <-writerErr:
				require.NoError(t, err)
			case <-tick.C:
			}
			r := f.compact(flags...)
			require.Zero(t, r.code, r.stdout+r.stderr)
			files += len(tabletest.Files(t, f.load()))
		}

		tick.Stop()
		close(stop)
		require.NoError(t, <-writerErr)

		var doc inspection
		require.NoError(t, json.Unmarshal([]byte(f.runOnTable("inspect").stdout), &doc))
		s := doc.Tables[0].Snapshots
		fmt.Printf("%-32s write amplification %5.1f for %.1f MB ingested; %4.0f files after a compaction on average; %d compactions\n",
			strings.Join(flags, " "), float64(s.RewrittenBytes)/float64(s.WrittenBytes), float64(s.WrittenBytes)/1e6, float64(files)/float64(runs), runs)
	}
}
