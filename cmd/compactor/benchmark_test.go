package main

import (
	"fmt"
	"html"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocs_BenchmarkChart checks that the README's chart shows every job of the TPC-H summary in
// docs/performance.md.
func TestDocs_BenchmarkChart(t *testing.T) {
	chart := drawSpeedups(readSpeedups(t))

	chartPath := filepath.Join("..", "..", "docs", "images", "benchmark.svg")
	if *update {
		require.NoError(t, os.WriteFile(chartPath, []byte(chart), 0o644))
	}
	current, err := os.ReadFile(chartPath)
	require.NoError(t, err)
	require.Equal(t, chart, string(current), "docs/images/benchmark.svg is out of date: run `make docs`")
}

// jobSpeedup is the best peer's time for a job divided by compactor's.
type jobSpeedup struct {
	job       string
	cpu, wall float64
}

func readSpeedups(t *testing.T) []jobSpeedup {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join("..", "..", "docs", "performance.md"))
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(raw), "\n| Input and job")
	summary, _, _ := strings.Cut(rest, "\n\n")
	lines := strings.Split(summary, "\n")
	require.Greater(t, len(lines), 2, "docs/performance.md lacks the summary that `make bench NAME=tpch` prints")

	header := strings.Split(lines[0], " | ")
	speedups := make([]jobSpeedup, len(lines)-2)
	for i, line := range lines[2:] {
		cells := strings.Split(strings.TrimPrefix(line, "| "), " | ")
		require.Len(t, cells, len(header), line)
		ratio := func(column string) float64 {
			require.Contains(t, header, column)
			value, err := strconv.ParseFloat(strings.TrimSuffix(cells[slices.Index(header, column)], "x"), 64)
			require.NoError(t, err, line)
			return value
		}
		speedups[i] = jobSpeedup{job: strings.ReplaceAll(cells[0], "`", ""), cpu: ratio("CPU speedup"), wall: ratio("Wall speedup")}
	}
	return speedups
}

// drawSpeedups draws one panel of bars for CPU time and one for wall time, on the same scale.
func drawSpeedups(speedups []jobSpeedup) string {
	const top, rowHeight, labelWidth, valueWidth, barWidth = 28, 26, 210, 60, 190
	bottom, largest := top+rowHeight*len(speedups), 1.0

	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 %d" font-family="system-ui, sans-serif" font-size="14">
<title>compactor's speedup over the fastest other tool on TPC-H data</title>
<style>text { fill: #1f2328 } path { stroke: #1f2328 } .win { fill: #1a7f5a } .loss { fill: #bc4c00 }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } path { stroke: #e6edf3 } .win { fill: #3fb98a } .loss { fill: #f0883e } }</style>
`, bottom+30)
	for i, s := range speedups {
		largest = max(largest, s.cpu, s.wall)
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", labelWidth, top+rowHeight*i+18, html.EscapeString(s.job))
	}

	for panel, title := range []string{"Speedup in CPU time", "Speedup in wall time"} {
		left := labelWidth + valueWidth + panel*(valueWidth+barWidth)
		fmt.Fprintf(&b, `<text x="%d" y="18" font-weight="600">%s</text>`+"\n", left, title)
		for i, s := range speedups {
			ratio, class, y := []float64{s.cpu, s.wall}[panel], "win", top+rowHeight*i
			if ratio < 1 {
				class = "loss"
			}
			fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%.2fx</text>`, left-6, y+18, ratio)
			fmt.Fprintf(&b, `<rect class="%s" x="%d" y="%d" width="%.0f" height="18" rx="3"/>`+"\n", class, left, y+4, barWidth*ratio/largest)
		}
		fmt.Fprintf(&b, `<path d="M%.0f %dV%d" stroke-dasharray="3"/>`+"\n", float64(left)+barWidth/largest, top, bottom)
	}

	const caption = "The dashed line is the fastest other tool for each job. A bar that ends before it means compactor is slower."
	fmt.Fprintf(&b, `<text x="360" y="%d" text-anchor="middle" font-size="12">%s</text>`+"\n</svg>\n", bottom+22, caption)
	return b.String()
}
