//go:build bench

package engine

import (
	"fmt"
	"testing"

	"compactor/internal/planner"
)

// TestBenchNights simulates a table that grows by a tenth of its initial size every night and is
// then compacted. It prints the write amplification and the final overlap depth.
func TestBenchNights(t *testing.T) {
	nightCount := intFromEnv(t, "NIGHTS_BENCH", 10)
	for _, order := range []planner.Options{{SortBy: "ts"}, {SortBy: "any"}, {ClusterBy: "ts, any"}} {
		for _, mode := range []struct {
			name string
			set  func(o *planner.Options)
		}{
			{"--max-overlap 0", func(*planner.Options) {}},
			{"--rewrite-all", func(o *planner.Options) { o.RewriteAll = true }},
			{"--max-hold 0", func(o *planner.Options) { o.MaxOverlap = 6 }},
			{"default", func(o *planner.Options) {
				o.MaxOverlap, o.MaxGroupBytes, o.MaxOverlapBytes = 6, 2*o.TargetFileSize, 7*o.TargetFileSize
				o.MaxSortBytes = 1 << 40
			}},
		} {
			n, o := newNightlyTable(t), order
			o.TargetFileSize = 24 << 10
			first := o
			first.RewriteAll = true
			n.add(50_000)
			n.rewrite(first)

			mode.set(&o)
			var last, total nightlyStats
			var worst, worstBytes float64
			for range nightCount {
				last = n.loadAndCompact(o, 5000)
				total.add(last)
				rows, bytes := last.writeAmplification()
				worst, worstBytes = max(worst, rows), max(worstBytes, bytes)
			}

			rows, bytes := total.writeAmplification()
			commits := map[int64]bool{}
			files := n.plan(o).Snapshot.Data
			for _, f := range files {
				commits[f.Sequence] = true
			}

			line := fmt.Sprintf("%-8s %-18s rewritten %4.1f x the ingested rows (%4.1f x the bytes), worst night %4.1f x (%4.1f x); %3d files from %2d commits;",
				order.SortBy+order.ClusterBy, mode.name, rows, bytes, worst, worstBytes, len(files), len(commits))
			for _, d := range last.depths {
				line += fmt.Sprintf(" overlap depth mean %4.1f, max %d;", d.Mean, d.Max)
			}
			fmt.Println(line)
		}
	}
}
