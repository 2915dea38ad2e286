package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocs_BenchmarkChart checks that the README's chart shows the throughput, in MB/s, that
// docs/performance.md reports for 1 MiB files.
func TestDocs_BenchmarkChart(t *testing.T) {
	raw, err := os.ReadFile(filepath.Join("..", "..", "docs", "performance.md"))
	require.NoError(t, err)
	_, rest, found := strings.Cut(string(raw), "\n| 1 MiB files ")
	require.True(t, found)

	names := map[string]string{"splice": "compactor", "general": "compactor, decoding"}
	type bar struct {
		name  string
		speed float64
	}
	var bars []bar
	for line := range strings.Lines(rest) {
		cells := strings.Split(line, "|")
		if len(bars) > 0 && strings.TrimSpace(cells[1]) != "" {
			break
		}
		name := strings.TrimSpace(cells[len(cells)-9])
		speed, err := strconv.ParseFloat(strings.TrimSpace(cells[len(cells)-8]), 64)
		require.NoError(t, err, line)
		if label := names[name]; label != "" {
			name = label
		}
		if name != "cp" { // cp is only a baseline: it does not merge files.
			bars = append(bars, bar{name, speed})
		}
	}
	require.Len(t, bars, 4)

	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 %d" font-family="system-ui, sans-serif" font-size="14">
<title>Compaction throughput in MB/s: 200 MB of 1 MiB files on two cores</title>
<style>text { fill: #1f2328 } .bar { fill: #8c959f } .ours { fill: #1a7f5a }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .bar { fill: #6e7681 } .ours { fill: #3fb98a } }</style>
`, 30*len(bars)+30)

	var maxSpeed float64
	for _, entry := range bars {
		maxSpeed = max(maxSpeed, entry.speed)
	}
	for i, entry := range bars {
		class, y := "bar", 30*i
		if strings.HasPrefix(entry.name, "compactor") {
			class += " ours"
		}
		width := 420 * entry.speed / maxSpeed
		fmt.Fprintf(&b, `<text x="190" y="%d" text-anchor="end">%s</text><rect class="%s" x="200" y="%d" width="%.0f" height="20" rx="3"/><text x="%.0f" y="%d">%.0f MB/s</text>`+"\n",
			y+20, entry.name, class, y+5, width, 208+width, y+20, entry.speed)
	}
	fmt.Fprintf(&b, `<text x="200" y="%d" font-size="12">Compacting 1 MiB files on two cores (make bench NAME=rewrite)</text>`+"\n</svg>\n", 30*len(bars)+20)

	chartPath := filepath.Join("..", "..", "docs", "images", "benchmark.svg")
	if *update {
		require.NoError(t, os.WriteFile(chartPath, []byte(b.String()), 0o644))
	}
	current, err := os.ReadFile(chartPath)
	require.NoError(t, err)
	require.Equal(t, b.String(), string(current), "docs/images/benchmark.svg is out of date: run `make docs`")
}
