package inspect

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"compactor/internal/result"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Ranked returns a copy of tables sorted by the benefit of compaction, and then by the steps that are due
// and the bytes that are not live.
func Ranked(tables []Health) []Health {
	sorted := slices.Clone(tables)
	slices.SortStableFunc(sorted, func(a, b Health) int {
		return cmp.Or(cmp.Compare(b.Compaction.Benefit, a.Compaction.Benefit), cmp.Compare(b.countDue(), a.countDue()),
			cmp.Compare(b.Storage.Reclaimable, a.Storage.Reclaimable), cmp.Compare(b.Storage.Retained, a.Storage.Retained))
	})
	return sorted
}

func (h Health) countDue() (steps int) {
	for _, v := range h.Steps {
		if v.Due {
			steps++
		}
	}
	return steps
}

// neglectNotes explains the small files that stay until a setting changes.
func (h Health) neglectNotes() (notes []string) {
	for _, v := range h.Steps {
		switch {
		case v.NeglectedFiles == 0:
		case v.Disabled:
			notes = append(notes, "disabled by the property compactor.disabled; about "+textfmt.Count(v.NeglectedFiles, "small file")+" added since the last compaction")
		case len(v.Notes) == 0:
			notes = append(notes, "compaction skips "+textfmt.Count(v.NeglectedFiles, "small file")+": "+v.Reason)
		default:
			notes = append(notes, v.Notes...)
		}
	}
	return notes
}

// backlog returns how many data files wait for a compaction that is due, or that only another setting would permit.
func (h Health) backlog() (files int64) {
	for _, v := range h.Steps {
		files += int64(v.NeglectedFiles)
		if v.Step == result.StepCompact && (v.Due || v.Postponed != "") {
			files += h.Compaction.FilesBefore - h.Compaction.FilesAfter
		}
	}
	return files
}

// Behind names the tables with a large backlog, the largest first and up to a limit. It returns "" if there are none.
func Behind(tables []Health) string {
	behind := slices.DeleteFunc(slices.Clone(tables), func(h Health) bool { return h.backlog() < result.ManySmallFiles })
	slices.SortStableFunc(behind, func(a, b Health) int { return cmp.Compare(b.backlog(), a.backlog()) })
	var names []string
	for _, h := range behind {
		names = append(names, fmt.Sprintf("%s (%s)", h.Title(), textfmt.Count(h.backlog(), "file")+" to merge"))
	}
	return textfmt.JoinTruncated(names)
}

// Totals sums up tables. Sizes are in bytes.
type Totals struct {
	Tables, Due, Postponed      int
	Disabled                    int
	Files, FilesAfter           int64
	Rewrite                     int64
	Live, Retained, Reclaimable int64
}

// Sum returns the totals of tables.
func Sum(tables []Health) Totals {
	t := Totals{Tables: len(tables)}
	listed := map[tablepath.Path]bool{}
	for _, h := range tables {
		t.Due += min(h.countDue(), 1)
		t.Postponed += min(len(h.Waits()), 1)
		t.Files += h.Data.Files
		if h.Disabled {
			t.Disabled++
			t.FilesAfter += h.Data.Files
		} else {
			t.FilesAfter += h.Compaction.FilesAfter
			t.Rewrite += h.Compaction.Bytes
		}
		t.Live += h.Storage.Live
		t.Retained += h.Storage.Retained
		t.Reclaimable += h.Storage.Reclaimable

		// Tables that share a location count each other's files as retained.
		if u := h.Storage.Listed; u != nil {
			location := tablepath.ParseDir(h.Location)
			if listed[location] {
				t.Retained = max(0, t.Retained-u.Total)
			}
			listed[location] = true
		}
	}
	return t
}

func rankingColumns(tables []Health) []column {
	number := func(title string, dropOrder int, format func(int64) string, value func(Health) int64) column {
		return column{dropOrder: dropOrder, cells: cellsOf(title, tables, func(h Health) string { return format(value(h)) })}
	}
	out := []column{
		{alignLeft: true, flexible: true, cells: cellsOf("TABLE", tables, func(h Health) string { return tablename.Escape(h.Title()) })},
		number("FILES", 2, humanize.Comma, func(h Health) int64 { return h.Data.Files }),
		{dropOrder: 6, cells: cellsOf("AFTER", tables, func(h Health) string { return h.Compaction.After() })},
		number("LIVE", 5, textfmt.Bytes, func(h Health) int64 { return h.Storage.Live }),
		number("RETAINED", 4, textfmt.Bytes, func(h Health) int64 { return h.Storage.Retained }),
		number("RECLAIMABLE", 3, textfmt.Bytes, func(h Health) int64 { return h.Storage.Reclaimable }),
		{dropOrder: 7, cells: cellsOf("SCAN COST", tables, Health.ScanCostText)},
		{dropOrder: 8, cells: cellsOf("DELETED", tables, func(h Health) string { return h.Deletes.percentage() })},
		number("SNAPSHOTS", 9, humanize.Comma, func(h Health) int64 { return int64(h.Snapshots.Count) }),
		number("MANIFESTS", 10, humanize.Comma, func(h Health) int64 { return int64(h.Manifests.Count) }),
	}

	// The user has asked for this column, so it always stays.
	if slices.ContainsFunc(tables, func(h Health) bool { return h.Orphans != nil }) {
		out = append(out, column{cells: cellsOf("ORPHANS", tables, func(h Health) string {
			if h.Orphans == nil || h.Orphans.Reason != "" {
				return "?"
			}
			return humanize.Comma(int64(h.Orphans.Files))
		})})
	}
	return append(out, column{alignLeft: true, dropOrder: 1, cells: cellsOf("DUE", tables, Health.dueSteps)})
}

// WriteRanking writes one line per table in [Ranked] order, the tables' notes and the totals. To fit the terminal,
// it puts long names on their own lines and drops less important columns.
func WriteRanking(w io.Writer, tables []Health, o TextOptions) error {
	ranked := Ranked(tables)
	t := Sum(tables)
	var b strings.Builder
	b.WriteString(formatGrid(rankingColumns(ranked), o) + "\n")
	paragraph := func(format string, args ...any) {
		lines := textfmt.Wrap(tablename.Escape(fmt.Sprintf(format, args...)), o.Width-2)
		b.WriteString(strings.Join(lines, "\n  ") + "\n")
	}

	for _, h := range ranked {
		for _, reason := range h.Waits() {
			paragraph("%s: postponed: %s", h.Title(), reason)
		}
		for _, note := range slices.Concat(h.Notes, h.neglectNotes()) {
			paragraph("%s: %s", h.Title(), note)
		}
		if h.Storage.Reason != "" {
			paragraph("%s: the storage is incomplete: %s", h.Title(), h.Storage.Reason)
		}
		if o := h.Orphans; o != nil && o.Reason != "" && o.Limitation == "" {
			paragraph("%s: the orphans are unknown: %s", h.Title(), o.Reason)
		}
	}
	if slices.ContainsFunc(tables, func(h Health) bool { return h.ScanCost > 0 }) {
		paragraph("Scan cost: an estimate, relative to a freshly written table; your engine may gain more or less")
	}
	paragraph("Storage: %s live, %s retained, %s reclaimable", textfmt.Bytes(t.Live), textfmt.Bytes(t.Retained), textfmt.Bytes(t.Reclaimable))
	if partial := slices.DeleteFunc(ranked, func(h Health) bool { return h.Storage.Omitted == "" }); len(partial) > 0 {
		paragraph("Not counted in %s: %s", textfmt.Count(len(partial), "table"), partial[0].Storage.Omitted)
	}
	paragraph("Due: %d of %s; compaction would rewrite %s and leave about %s of %s", t.Due, textfmt.Count(t.Tables, "table"),
		textfmt.Bytes(t.Rewrite), humanize.Comma(t.FilesAfter), textfmt.Count(t.Files, "data file"))
	if behind := Behind(tables); behind != "" {
		paragraph("Behind: %s", behind)
	}
	if t.Postponed > 0 {
		paragraph("Postponed: %s", textfmt.Count(t.Postponed, "table"))
	}
	if t.Disabled > 0 {
		paragraph("Disabled: %s", textfmt.Count(t.Disabled, "table"))
	}

	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write ranking: %w", err)
	}
	return nil
}
