package inspect

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"compactor/internal/tablename"
)

// Ranked returns a copy of tables sorted by bytes in small files, largest first.
func Ranked(tables []Health) []Health {
	sorted := slices.Clone(tables)
	slices.SortStableFunc(sorted, func(a, b Health) int { return cmp.Compare(b.Data.SmallBytes, a.Data.SmallBytes) })
	return sorted
}

// column is a column of the ranking. On a narrow terminal, columns with the highest dropOrder are
// dropped first. Columns with dropOrder 0 are always shown.
type column struct {
	title     string
	dropOrder int
	alignLeft bool
	cell      func(Health) string
}

func rankingColumns(orphans bool) []column {
	out := []column{
		{"TABLE", 0, true, func(h Health) string { return tablename.Escape(h.Title()) }},
		{"FILES", 2, false, func(h Health) string { return formatCount(h.Data.Files) }},
		{"SMALL", 3, false, func(h Health) string { return formatCount(h.Data.SmallFiles) }},
		{"SMALL BYTES", 0, false, func(h Health) string { return formatBytes(h.Data.SmallBytes) }},
		{"DELETED", 4, false, func(h Health) string { return h.Deletes.percentage() }},
		{"SNAPSHOTS", 5, false, func(h Health) string { return formatCount(int64(h.Snapshots.Count)) }},
		{"MANIFESTS", 6, false, func(h Health) string { return formatCount(int64(h.Manifests.Count)) }},
	}
	if orphans {
		out = append(out, column{"ORPHANS", 4, false, func(h Health) string {
			if h.Orphans == nil || h.Orphans.Reason != "" {
				return "?"
			}
			return formatCount(int64(h.Orphans.Files))
		}})
	}
	return append(out, column{"DUE", 1, true, Health.dueSteps})
}

// WriteRanking writes one line per table in [Ranked] order. It drops less important columns to fit
// the terminal.
func WriteRanking(w io.Writer, tables []Health, o TextOptions) error {
	ranked := Ranked(tables)
	columns := rankingColumns(slices.ContainsFunc(tables, func(h Health) bool { return h.Orphans != nil }))
	lines := buildGrid(columns, ranked)

	for o.Width > 0 && gridWidth(lines) > o.Width {
		drop := slices.MaxFunc(columns, func(a, b column) int { return cmp.Compare(a.dropOrder, b.dropOrder) })
		if drop.dropOrder == 0 {
			break
		}
		columns = slices.DeleteFunc(columns, func(c column) bool { return c.title == drop.title })
		lines = buildGrid(columns, ranked)
	}
	if over := gridWidth(lines) - o.Width; o.Width > 0 && over > 0 {
		width := max(minTextWidth, columnWidths(lines)[0]-over)
		for i := range lines {
			lines[i][0] = elide(lines[i][0], width)
		}
	}

	s := textLayout{opts: o}
	var b strings.Builder
	widths := columnWidths(lines)
	for i, line := range lines {
		text := ""
		for j, cell := range line {
			if j > 0 {
				text += "  "
			}
			if columns[j].alignLeft {
				text += pad(cell, widths[j])
			} else {
				text += strings.Repeat(" ", widths[j]-utf8.RuneCountInString(cell)) + cell
			}
		}
		text = strings.TrimRight(text, " ")
		if i == 0 {
			text = s.colorize(styleTitle, text)
		}
		b.WriteString(text + "\n")
	}

	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write ranking: %w", err)
	}
	return nil
}

// buildGrid returns the header row followed by one row per table.
func buildGrid(columns []column, tables []Health) [][]string {
	lines := make([][]string, 1+len(tables))
	for _, c := range columns {
		lines[0] = append(lines[0], c.title)
		for i, h := range tables {
			lines[1+i] = append(lines[1+i], c.cell(h))
		}
	}
	return lines
}

func columnWidths(lines [][]string) []int {
	out := make([]int, len(lines[0]))
	for _, line := range lines {
		for j, cell := range line {
			out[j] = max(out[j], utf8.RuneCountInString(cell))
		}
	}
	return out
}

func gridWidth(lines [][]string) int {
	sum := 0
	for _, w := range columnWidths(lines) {
		sum += w + 2
	}
	return sum - 2
}
