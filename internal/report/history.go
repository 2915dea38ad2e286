package report

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/inspect"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

const minuteLayout = "2006-01-02 15:04"

// FormatHistory returns the combined effect of compactor's commits to a table, and one line for each commit and removal.
func FormatHistory(h inspect.History, o layout.Options) string {
	out := layout.New(o)
	effect := describeEffect([]inspect.History{h})
	if len(h.Commits) == 0 {
		effect[0].Text = "branch " + cmp.Or(h.Branch, "main") + " has " + textfmt.Count(h.Snapshots, "snapshot") + ", none by compactor"
		if !h.LastChange.IsZero() {
			effect[0].Text += " in this period"
		}
	}
	out.Heading(h.Table, effect...)
	if !h.RecordBegins.IsZero() {
		paragraph(out, "The record begins", textfmt.Time(h.RecordBegins)+"; older snapshots have expired, so their changes are unknown")
	}
	if h.UndoTTL != "" {
		out.Command("To get the rows of the last drop back", h.UndoTTL)
	}

	if len(h.Commits) > 0 {
		out.Gap()
		out.Grid(commitColumns(h.Commits))
	}
	if len(h.Removals) > 0 {
		out.Gap()
		out.Grid(removalColumns(h.Removals))
	}
	return out.String()
}

// FormatHistories returns one line for each table that has changed, the latest change first, and a total.
func FormatHistories(all inspect.Histories, o layout.Options) string {
	tables := slices.Clone(all.Tables)
	slices.SortStableFunc(tables, func(a, b inspect.History) int {
		return b.LastChange.Truncate(time.Minute).Compare(a.LastChange.Truncate(time.Minute))
	})

	var listed []inspect.History
	var incomplete []string
	var latestBegin time.Time
	changed, omitted := 0, 0
	for _, h := range tables {
		hasChanged := len(h.Commits)+len(h.Removals) > 0
		if hasChanged {
			changed++
		}
		if o.Verbose || recordsDropped(h) > 0 || (hasChanged && len(listed) < maxListLines) {
			listed = append(listed, h)
		} else if hasChanged {
			omitted++
		}

		if !h.RecordBegins.IsZero() {
			incomplete = append(incomplete, h.Table)
		}
		if h.RecordBegins.After(latestBegin) {
			latestBegin = h.RecordBegins
		}
	}

	out := layout.New(o)
	if len(listed) > 0 {
		out.Grid(historyColumns(listed))
		out.Gap()
	}
	paragraph(out, "Not listed", countClause("%s with changes, which -v lists", omitted, "more table"))
	if len(incomplete) > 0 {
		paragraph(out, "The record begins", textfmt.Time(latestBegin)+" or earlier for "+textfmt.JoinTruncated(incomplete)+
			"; older snapshots have expired, so their changes are unknown")
	}
	if changed > 0 {
		out.Paragraph("Total", joinSpans(", ", describeEffect(tables))...)
	}
	out.Gap()
	writeSections(out, failureSections(all.Failed), o)

	_, parts := tally{mustAct: len(all.Failed)}.summary()
	parts = append(parts, layout.Span{Text: humanize.Comma(int64(changed)) + " changed by compactor since " + textfmt.Time(all.Since)})
	out.Heading(textfmt.Count(len(tables)+len(all.Failed), "table"), parts...)
	return out.String()
}

// describeEffect sums up the commits and removals of tables. The first span counts the commits.
func describeEffect(tables []inspect.History) []layout.Span {
	var commits int
	var files, bytes, trashed, dropped int64
	for _, h := range tables {
		commits += len(h.Commits)
		trashed += bytesTrashed(h)
		dropped += recordsDropped(h)
		if before, after, isKnown := h.Effect(); isKnown {
			files += before.Files() - after.Files()
			bytes += before.Bytes - after.Bytes
		}
	}

	spans := []layout.Span{{Text: textfmt.Count(commits, "commit")}}
	add := func(applies bool, tone layout.Tone, text string) {
		if applies {
			spans = append(spans, layout.Span{Tone: tone, Text: text})
		}
	}
	add(dropped > 0, layout.Removal, textfmt.Count(dropped, "row")+" dropped")
	add(files > 0, layout.Plain, textfmt.Count(files, "fewer file"))
	add(files < 0, layout.Plain, textfmt.Count(-files, "more file"))
	add(bytes > 0, layout.Plain, textfmt.Bytes(bytes)+" less live data")
	add(bytes < 0, layout.Plain, textfmt.Bytes(-bytes)+" more live data")
	add(trashed > 0, layout.Plain, textfmt.Bytes(trashed)+" moved to the trash")
	return spans
}

func bytesTrashed(h inspect.History) (bytes int64) {
	for _, r := range h.Removals {
		bytes += r.Bytes
	}
	return bytes
}

func recordsDropped(h inspect.History) (records int64) {
	for _, c := range h.Commits {
		records += c.RecordsDropped
	}
	return records
}

func formatFileCount(s inspect.Size) string { return humanize.Comma(s.Files()) }
func formatSize(s inspect.Size) string      { return textfmt.Bytes(s.Bytes) }

// formatMinute formats t for a column, or returns unknown if t is zero.
func formatMinute(t time.Time, unknown string) string {
	if t.IsZero() {
		return unknown
	}
	return t.Format(minuteLayout)
}

func commitColumns(commits []inspect.Commit) []layout.Column {
	change := func(format func(inspect.Size) string) []layout.Span {
		return layout.Cells(commits, func(c inspect.Commit) string {
			if c.After == nil {
				return "?"
			}
			return format(*c.Before) + " → " + format(*c.After)
		})
	}
	steps := layout.Cells(commits, func(c inspect.Commit) string { return c.Step })
	for i, c := range commits {
		if c.RecordsDropped > 0 {
			steps[i].Tone = layout.Removal
		}
	}

	return []layout.Column{
		{Title: "TIME (UTC)", AlignLeft: true, Cells: layout.Cells(commits, func(c inspect.Commit) string { return c.At.Format(minuteLayout) })},
		{Title: "STEP", AlignLeft: true, Cells: steps},
		{Title: "SNAPSHOT", AlignLeft: true, Cells: layout.Cells(commits, func(c inspect.Commit) string { return strconv.FormatInt(c.SnapshotID, 10) })},
		{Title: "PARENT", AlignLeft: true, Cells: layout.Cells(commits, formatParent)},
		{Title: "FILES", DropOrder: 1, Cells: change(formatFileCount)},
		{Title: "SIZE", DropOrder: 2, Cells: change(formatSize)},
	}
}

func formatParent(c inspect.Commit) string {
	switch {
	case c.ParentID == nil:
		return "-"
	case c.HasParentExpired:
		return "expired"
	default:
		return strconv.FormatInt(*c.ParentID, 10)
	}
}

func removalColumns(removals []inspect.Removal) []layout.Column {
	cells := func(cell func(inspect.Removal) string) []layout.Span { return layout.Cells(removals, cell) }
	return []layout.Column{
		{Title: "TIME (UTC)", AlignLeft: true, DropOrder: 1, Cells: cells(func(r inspect.Removal) string { return r.At.Format(minuteLayout) })},
		{Title: "REMOVED", AlignLeft: true, Cells: cells(func(r inspect.Removal) string { return r.Kind })},
		{Title: "FILES", DropOrder: 2, Cells: cells(func(r inspect.Removal) string { return humanize.Comma(r.Files) })},
		{Title: "SIZE", DropOrder: 3, Cells: cells(func(r inspect.Removal) string { return textfmt.Bytes(r.Bytes) })},
		{Title: "KEPT UNTIL", AlignLeft: true, DropOrder: 4, Cells: cells(func(r inspect.Removal) string { return formatMinute(r.Due, "?") })},
		{Title: "RUN IN THE TRASH", AlignLeft: true, Cells: cells(func(r inspect.Removal) string { return r.Run })},
	}
}

func historyColumns(tables []inspect.History) []layout.Column {
	cells := func(cell func(inspect.History) string) []layout.Span { return layout.Cells(tables, cell) }
	change := func(format func(inspect.Size) string) []layout.Span {
		return cells(func(h inspect.History) string {
			before, after, isKnown := h.Effect()
			switch {
			case isKnown:
				return format(before) + " → " + format(after)
			case len(h.Commits) > 0:
				return "?"
			default:
				return "-"
			}
		})
	}
	amount := func(tone layout.Tone, format func(int64) string, value func(inspect.History) int64) (spans []layout.Span) {
		for _, h := range tables {
			if value(h) == 0 {
				spans = append(spans, layout.Span{Text: "-"})
			} else {
				spans = append(spans, layout.Span{Tone: tone, Text: format(value(h))})
			}
		}
		return spans
	}

	columns := []layout.Column{
		{Title: "TABLE", AlignLeft: true, IsFlexible: true, Cells: cells(func(h inspect.History) string { return h.Table })},
		{Title: "LAST CHANGE", AlignLeft: true, DropOrder: 3, Cells: cells(func(h inspect.History) string { return formatMinute(h.LastChange, "-") })},
		{Title: "STEPS", AlignLeft: true, Cells: cells(formatSteps)},
		{Title: "FILES", DropOrder: 2, Cells: change(formatFileCount)},
		{Title: "SIZE", DropOrder: 5, Cells: change(formatSize)},
		{Title: "TRASHED", DropOrder: 4, Cells: amount(layout.Plain, textfmt.Bytes, bytesTrashed)},
	}
	if slices.ContainsFunc(tables, func(h inspect.History) bool { return recordsDropped(h) > 0 }) {
		columns = append(columns, layout.Column{Title: "ROWS DROPPED", DropOrder: 1, Cells: amount(layout.Removal, humanize.Comma, recordsDropped)})
	}
	return columns
}

// formatSteps lists the steps of the commits and removals, each once.
func formatSteps(h inspect.History) string {
	var steps []string
	add := func(step string) {
		if !slices.Contains(steps, step) {
			steps = append(steps, step)
		}
	}
	for _, c := range h.Commits {
		add(c.Step)
	}
	for _, r := range h.Removals {
		if r.Kind == inspect.RemovedExpired {
			add(result.StepExpire)
		} else {
			add(r.Kind)
		}
	}
	return cmp.Or(strings.Join(steps, ", "), "-")
}
