package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"compactor/internal/inspect"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/store/tablepath"
	"compactor/internal/textfmt"
)

// overview groups inspected tables by their verdict, for the text report and the HTML page.
type overview struct {
	Tables   []inspect.Health // in the order of inspect.Ranked
	counts   tally
	problems []section // of the tables on which a person must act
	remarks  []remark

	Sum lakeTotals
}

// lakeTotals sums up inspected tables. Sizes are in bytes.
type lakeTotals struct {
	Files, FilesAfter           int64 // data files, before and after compaction
	Rewrite                     int64
	Dropped                     result.Dropped
	Live, Retained, Reclaimable int64
}

func newOverview(r inspect.Report) overview {
	v := overview{Tables: inspect.Ranked(r.Tables), counts: tally{mustAct: len(r.Failed), skipped: len(r.Skipped)}, Sum: sumTables(r.Tables)}
	for _, h := range v.Tables {
		verdict := healthVerdict(h)
		v.counts[verdict]++
		if verdict == mustAct {
			v.problems = append(v.problems, section{tables: []string{h.Title()}, verdict: mustAct, rows: problemRows(h)})
		}
		v.addRemarks(h)
	}
	for _, s := range r.Skipped {
		v.remarks = append(v.remarks, remark{s.Table, "Skipped", s.Reason})
	}
	v.problems = append(v.problems, failureSections(r.Failed)...)
	return v
}

func (v *overview) addRemarks(h inspect.Health) {
	add := func(label, text string) { v.remarks = append(v.remarks, remark{h.Title(), label, text}) }
	for _, p := range h.Steps {
		switch {
		case p.Postponed != "":
			add("Postponed", p.Postponed)
		case p.NeglectedFiles > 0 && !p.Disabled && len(p.Notes) == 0:
			add("Blocked", "compaction skips "+textfmt.Count(p.NeglectedFiles, "small file")+": "+p.Reason)
		case p.IsSkipped:
			add("Skipped", p.Reason)
		}
	}
	for _, note := range healthNotes(h) {
		add("Note", note)
	}
}

func sumTables(tables []inspect.Health) (t lakeTotals) {
	listed := map[tablepath.Path]bool{}
	for _, h := range tables {
		t.Files += h.Data.Files
		if h.Disabled {
			t.FilesAfter += h.Data.Files
		} else {
			t.FilesAfter += h.Compaction.FilesAfter
			t.Rewrite += h.Compaction.Bytes
		}
		t.Dropped.Add(droppedBy(h))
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

// droppedBy returns what the next run would drop from a table.
func droppedBy(h inspect.Health) (dropped result.Dropped) {
	for _, p := range h.Steps {
		if p.Due {
			dropped.Add(p.Dropped)
		}
	}
	return dropped
}

// hasWork reports whether any step of a table is due, held up or failing.
func hasWork(h inspect.Health) bool { return healthVerdict(h) <= waiting }

// namesOf returns the names of the tables that have a verdict.
func (v overview) namesOf(wanted verdict) (names []string) {
	for _, h := range v.Tables {
		if healthVerdict(h) == wanted {
			names = append(names, h.Title())
		}
	}
	slices.Sort(names)
	return names
}

// maxFoldedNames keeps the healthy tables to about one line.
const maxFoldedNames = 3

// write writes a line for each table with work, the remarks, the totals, the problems and the verdict.
func (v overview) write(out *layout.Text, preview Preview, o layout.Options) {
	var listed []inspect.Health
	omitted := 0
	for _, h := range v.Tables {
		isDue := hasDueStep(h) || healthVerdict(h) == waiting
		if o.Verbose || droppedBy(h).Files > 0 || (isDue && len(listed) < maxListLines) {
			listed = append(listed, h)
		} else if isDue {
			omitted++
		}
	}
	if len(listed) > 0 {
		out.Grid(overviewColumns(listed))
		out.Gap()
	}

	paragraph(out, "Not listed", countClause("%s with less to gain, which -v lists", omitted, "more table"))
	if !o.Verbose && v.counts[healthy] < len(v.Tables) {
		paragraph(out, "Healthy", textfmt.JoinFirst(maxFoldedNames, v.namesOf(healthy)))
	}
	paragraph(out, "Disabled", textfmt.JoinTruncated(v.namesOf(disabled)))
	writeRemarks(out, v.remarks, o)
	paragraph(out, "Behind", v.Behind())

	out.Gap()
	v.writeTotals(out, o)
	if slices.ContainsFunc(v.Tables, hasDueStep) {
		out.Command("Preview", preview(enablingFlags(v.Tables)))
	}
	v.counts.write(out, v.problems, o)
}

func (v overview) writeTotals(out *layout.Text, o layout.Options) {
	if len(v.Tables) == 0 {
		return
	}
	t := v.Sum
	paragraph(out, "Storage", describeStorage(t.Live, t.Retained, t.Reclaimable))

	paragraph(out, "Not checked", "the integrity of the files; use compactor check")

	wasListed := slices.ContainsFunc(v.Tables, func(h inspect.Health) bool { return h.Orphans != nil })
	if o.Verbose || wasListed {
		omitted := "directories outside the tables' locations, such as those of dropped tables"
		partial := slices.DeleteFunc(slices.Clone(v.Tables), func(h inspect.Health) bool { return h.Storage.Omitted == "" })
		if len(partial) > 0 {
			omitted += "; in " + textfmt.Count(len(partial), "table") + ", " + partial[0].Storage.Omitted
		}
		paragraph(out, "Not counted", omitted)
	}

	var work []layout.Span
	if t.Dropped.Files > 0 {
		work = append(work, layout.Span{Tone: layout.Removal, Text: "ttl would drop " + describeDropped(t.Dropped)})
	}
	if t.Rewrite > 0 {
		work = append(work, layout.Span{Text: fmt.Sprintf("compaction would rewrite %s and leave about %s",
			textfmt.Bytes(t.Rewrite), countOfTotal(int(t.FilesAfter), int(t.Files), "data file"))})
	}
	if len(work) > 0 {
		out.Paragraph("Total", joinSpans("; ", work)...)
	}
}

// backlog returns how many data files wait for a compaction that is due, or that only another setting would permit.
func backlog(h inspect.Health) (files int64) {
	for _, p := range h.Steps {
		files += int64(p.NeglectedFiles)
		if p.Step == result.StepCompact && (p.Due || p.Postponed != "") {
			files += h.Compaction.FilesBefore - h.Compaction.FilesAfter
		}
	}
	return files
}

// Behind names the tables with a large backlog, the largest first and up to a limit. It returns "" if there are none.
func (v overview) Behind() string {
	behind := slices.DeleteFunc(slices.Clone(v.Tables), func(h inspect.Health) bool { return backlog(h) < result.ManySmallFiles })
	slices.SortStableFunc(behind, func(a, b inspect.Health) int { return cmp.Compare(backlog(b), backlog(a)) })
	var names []string
	for _, h := range behind {
		names = append(names, fmt.Sprintf("%s (%s to merge)", h.Title(), textfmt.Count(backlog(h), "file")))
	}
	return textfmt.JoinTruncated(names)
}

func overviewColumns(tables []inspect.Health) []layout.Column {
	cells := func(cell func(inspect.Health) string) []layout.Span { return layout.Cells(tables, cell) }
	number := func(title string, dropOrder int, format func(int64) string, value func(inspect.Health) int64) layout.Column {
		return layout.Column{Title: title, DropOrder: dropOrder, Cells: cells(func(h inspect.Health) string { return format(value(h)) })}
	}
	var steps []layout.Span
	for _, h := range tables {
		steps = append(steps, dueCell(h))
	}

	columns := []layout.Column{
		{Title: "TABLE", AlignLeft: true, IsFlexible: true, Cells: cells(inspect.Health.Title)},
		{Title: "DUE", AlignLeft: true, DropOrder: 1, Cells: steps},
		{Title: "DATA FILES", DropOrder: 2, Cells: cells(formatFileChange)},
		number("LIVE", 5, textfmt.Bytes, func(h inspect.Health) int64 { return h.Storage.Live }),
		number("RETAINED", 6, textfmt.Bytes, func(h inspect.Health) int64 { return h.Storage.Retained }),
		number("RECLAIMABLE", 4, textfmt.Bytes, func(h inspect.Health) int64 { return h.Storage.Reclaimable }),
		{Title: "SCAN VS. FRESH", DropOrder: 7, Cells: cells(formatScanCost)},
		{Title: "DELETED", DropOrder: 8, Cells: cells(func(h inspect.Health) string { return deletedPercentage(h.Deletes) })},
		number("SNAPSHOTS", 9, humanize.Comma, func(h inspect.Health) int64 { return int64(h.Snapshots.Count) }),
		number("MANIFESTS", 10, humanize.Comma, func(h inspect.Health) int64 { return int64(h.Manifests.Count) }),
	}

	// The user has asked for this column, so it always stays.
	if slices.ContainsFunc(tables, func(h inspect.Health) bool { return h.Orphans != nil }) {
		columns = append(columns, layout.Column{Title: "ORPHANS", Cells: cells(func(h inspect.Health) string {
			if h.Orphans == nil || h.Orphans.Reason != "" {
				return "?"
			}
			return humanize.Comma(int64(h.Orphans.Files))
		})})
	}
	return columns
}

// formatFileChange returns the number of data files, and what compaction would leave if that differs.
func formatFileChange(h inspect.Health) string {
	now := humanize.Comma(h.Data.Files)
	if after := filesAfter(h.Compaction); after != now && !h.Disabled {
		return now + " → " + after
	}
	return now
}

func formatScanCost(h inspect.Health) string {
	if h.ScanCost == 0 {
		return "-"
	}
	return fmt.Sprintf("~%.1fx", h.ScanCost)
}

// stepBadge names a step that is due, held up or failing. It returns "" for any other step.
func stepBadge(p inspect.StepPrediction) string {
	if stepVerdict(p) == idle {
		return ""
	}
	return strings.TrimSpace(p.Step + " " + stepStatus(p))
}

// dueCell lists the badges of a table's steps, in the most urgent of their tones.
func dueCell(h inspect.Health) layout.Span {
	if h.Disabled {
		return layout.Span{Text: "disabled"}
	}
	var badges []string
	for _, p := range h.Steps {
		if badge := stepBadge(p); badge != "" {
			badges = append(badges, badge)
		}
	}

	verdict := healthVerdict(h)
	switch {
	case len(badges) == 0:
		return layout.Span{Text: "-"}
	case verdict != mustAct && droppedBy(h).Files > 0:
		return layout.Span{Tone: layout.Removal, Text: strings.Join(badges, ", ")}
	default:
		return layout.Span{Tone: verdict.wording().tone, Text: strings.Join(badges, ", ")}
	}
}
