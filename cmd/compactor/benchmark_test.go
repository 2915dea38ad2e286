package main

import (
	"fmt"
	"html"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocs_BenchmarkChart checks that the README's chart shows every job of the TPC-H summary in
// docs/performance.md, for the tools that compact Iceberg tables.
func TestDocs_BenchmarkChart(t *testing.T) {
	tools := []string{"compactor", "iceberg-go", "Zamboni", "Spark"}
	requireGenerated(t, "../../docs/images/benchmark.svg", drawCPUTimes(tools, readCPUTimes(t, tools)))
}

// benchmarkJob holds each tool's result: its CPU seconds, or a reason such as "unsupported".
type benchmarkJob struct {
	name    string
	results []string
}

func readCPUTimes(t *testing.T, tools []string) []benchmarkJob {
	t.Helper()
	_, rest, _ := strings.Cut(readPage(t, "docs/performance.md"), "\n| Input and job")
	summary, _, _ := strings.Cut(rest, "\n\n")
	lines := strings.Split(summary, "\n")
	require.Greater(t, len(lines), 2, "docs/performance.md lacks the summary that `make bench NAME=tpch` prints")
	header := strings.Split(lines[0], " | ")
	require.Subset(t, header, tools)

	jobs := make([]benchmarkJob, len(lines)-2)
	for i, line := range lines[2:] {
		cells := strings.Split(strings.TrimPrefix(line, "| "), " | ")
		require.Len(t, cells, len(header), line)
		jobs[i].name = strings.ReplaceAll(cells[0], "`", "")
		for _, tool := range tools {
			cpu, _, _ := strings.Cut(cells[slices.Index(header, tool)], " / ")
			jobs[i].results = append(jobs[i].results, cpu)
		}
	}
	return jobs
}

// drawCPUTimes draws a column of bars for each tool. The bars of a job are relative to its slowest tool.
func drawCPUTimes(tools []string, jobs []benchmarkJob) string {
	const top, rowHeight, labelWidth, valueWidth, barWidth = 28, 24, 200, 50, 78
	bottom := top + rowHeight*len(jobs)
	left := func(tool int) int { return labelWidth + valueWidth + tool*(valueWidth+barWidth) }

	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 %d" font-family="system-ui, sans-serif" font-size="13">
<title>CPU seconds of Iceberg compactors on TPC-H data</title>
<style>text { fill: #1f2328 } rect { fill: #8c959f } .compactor { fill: #1f6feb }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } }</style>
`, bottom+30)
	for i, tool := range tools {
		fmt.Fprintf(&b, `<text x="%d" y="18" font-weight="600">%s</text>`+"\n", left(i), tool)
	}

	for row, job := range jobs {
		y := top + rowHeight*row
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", labelWidth, y+17, html.EscapeString(job.name))
		seconds := make([]float64, len(tools))
		for i, result := range job.results {
			seconds[i], _ = strconv.ParseFloat(result, 64) // Zero if the result is a reason.
		}
		for i, result := range job.results {
			if seconds[i] == 0 {
				fmt.Fprintf(&b, `<text x="%d" y="%d" opacity="0.6">%s</text>`+"\n", left(i), y+17, html.EscapeString(result))
				continue
			}
			fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left(i)-5, y+17, result)
			fmt.Fprintf(&b, `<rect class="%s" x="%d" y="%d" width="%.0f" height="16"/>`+"\n", tools[i], left(i), y+4, barWidth*seconds[i]/slices.Max(seconds))
		}
	}

	const caption = "CPU seconds for one compaction of TPC-H data. Lower is better. Each row has its own scale."
	fmt.Fprintf(&b, `<text x="360" y="%d" text-anchor="middle" font-size="12">%s</text>`+"\n</svg>\n", bottom+22, caption)
	return b.String()
}
