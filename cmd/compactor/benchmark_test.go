package main

import (
	"encoding/csv"
	"fmt"
	"html"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocs_BenchmarkChart checks that the chart shows every job of the TPC-H summary in
// docs/results/tpch.csv, for the tools that compact Iceberg tables.
func TestDocs_BenchmarkChart(t *testing.T) {
	tools := []string{"compactor", "iceberg-go", "Zamboni", "Spark"}
	requireGenerated(t, "../../docs/images/benchmark.svg", drawCPUTimes(tools, readCPUTimes(t, tools)))
}

// benchmarkJob holds each tool's result: its CPU seconds, or a reason such as "unsupported".
type benchmarkJob struct {
	name    string
	results []string
}

// readResults returns the rows of a file in docs/results, each as a map from column name to cell.
func readResults(t *testing.T, name string) []map[string]string {
	t.Helper()
	records, err := csv.NewReader(strings.NewReader(readPage(t, "docs/results/"+name))).ReadAll()
	require.NoError(t, err)
	require.Greater(t, len(records), 1, "%s has no results", name)

	rows := make([]map[string]string, len(records)-1)
	for i, record := range records[1:] {
		rows[i] = map[string]string{}
		for column, title := range records[0] {
			rows[i][title] = record[column]
		}
	}
	return rows
}

func readCPUTimes(t *testing.T, tools []string) []benchmarkJob {
	t.Helper()
	rows := readResults(t, "tpch.csv")
	jobs := make([]benchmarkJob, len(rows))
	for i, row := range rows {
		jobs[i].name = row["Input and job"]
		for _, tool := range tools {
			require.Contains(t, row, tool)
			cpu, _, _ := strings.Cut(row[tool], " / ")
			jobs[i].results = append(jobs[i].results, cpu)
		}
	}
	return jobs
}

// chartHeader is the format of the start of a chart, with its height and title.
const chartHeader = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 %d" font-family="system-ui, sans-serif" font-size="13">
<title>%s</title>
<style>text { fill: #1f2328 } rect { fill: #8c959f } .compactor { fill: #1f6feb }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } }</style>
`

// drawCPUTimes draws a column of bars for each tool. The bars of a job are relative to its slowest tool.
func drawCPUTimes(tools []string, jobs []benchmarkJob) string {
	const top, rowHeight, labelWidth, valueWidth, barWidth = 28, 24, 200, 50, 78
	bottom := top + rowHeight*len(jobs)
	left := func(tool int) int { return labelWidth + valueWidth + tool*(valueWidth+barWidth) }

	var b strings.Builder
	fmt.Fprintf(&b, chartHeader, bottom+30, "CPU seconds of Iceberg compactors")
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

	const caption = "CPU seconds for one compaction. Lower is better. Each row has its own scale."
	fmt.Fprintf(&b, `<text x="360" y="%d" text-anchor="middle" font-size="12">%s</text>`+"\n</svg>\n", bottom+22, caption)
	return b.String()
}

// TestDocs_QueryChart checks that the chart shows the scans of docs/results/upserts.csv.
func TestDocs_QueryChart(t *testing.T) {
	const title = "CPU time to scan 40 million rows after upserts have updated 10% of them"
	const left, barWidth, rowHeight = 300, 270, 26
	readers := []struct{ name, column string }{{"DuckDB", "DuckDB scan"}, {"Iceberg Java", "Java scan"}}
	bars := []struct{ name, deletes, updated, class string }{
		{"without maintenance", "Equality deletes", "10%", "none"},
		{"compactor, format version 2", "Position delete files", "10%", "compactor"},
		{"compactor, format version 3", "Deletion vectors", "10%", "compactor"},
		{"before the upserts", "None", "0%", "none"},
	}
	captions := []string{
		"Measured right after a default compaction. New upserts slow scans again until the next run.",
		"Lower is better. Each reader has its own scale.",
	}

	var b strings.Builder
	fmt.Fprintf(&b, chartHeader, 326, title)
	fmt.Fprintf(&b, `<text x="8" y="22" font-size="15" font-weight="600">%s</text>`+"\n", title)
	y := 42
	for _, reader := range readers {
		fmt.Fprintf(&b, `<text x="8" y="%d" font-weight="600">%s</text>`+"\n", y+15, reader.name)
		slowest, _ := readUpsertScan(t, bars[0].deletes, bars[0].updated, reader.column)
		for _, bar := range bars {
			seconds, label := readUpsertScan(t, bar.deletes, bar.updated, reader.column)
			width := barWidth * seconds / slowest
			fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+15, bar.name)
			fmt.Fprintf(&b, `<rect class="%s" x="%d" y="%d" width="%.0f" height="20"/>`, bar.class, left, y, width)
			fmt.Fprintf(&b, `<text x="%.0f" y="%d">%s</text>`+"\n", left+width+6, y+15, label)
			y += rowHeight
		}
		y += 16
	}

	for i, caption := range captions {
		fmt.Fprintf(&b, `<text x="8" y="%d" font-size="12">%s</text>`+"\n", y+14+18*i, caption)
	}
	requireGenerated(t, "../../docs/images/queries.svg", b.String()+"</svg>\n")
}

// readUpsertScan returns the CPU time of a scan of the upserted table. It is a lower bound if the scan was stopped.
func readUpsertScan(t *testing.T, deletes, updated, column string) (seconds float64, label string) {
	t.Helper()
	rows := readResults(t, "upserts.csv")
	i := slices.IndexFunc(rows, func(row map[string]string) bool { return row["Deletes"] == deletes && row["Updated rows"] == updated })
	require.NotEqual(t, -1, i, "upserts.csv lacks %q at %s", deletes, updated)

	cpu, isStopped := strings.CutPrefix(rows[i][column], "over ")
	seconds, err := strconv.ParseFloat(cpu, 64)
	require.NoError(t, err)
	if isStopped {
		return seconds, "over " + cpu + " s (stopped)"
	}
	return seconds, fmt.Sprintf("%.1f s", seconds)
}
