package report

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"compactor/internal/report/layout"
	"compactor/internal/textfmt"
)

// verdict is what a report concludes about a table. The verdicts are ordered from the most to the least urgent.
type verdict int

const (
	mustAct verdict = iota
	stopped
	due
	waiting // work is due, but a run would leave it
	unfinished
	done
	healthy
	intact
	idle
	disabled
	skipped
)

// wording is how a report states a verdict.
type wording struct {
	tone    layout.Tone
	alone   string // after the name of a table
	counted string // for a number of tables, which replaces %s
}

func (v verdict) wording() wording {
	return [...]wording{
		mustAct:    {layout.Act, "a person must act", "a person must act on %s"},
		stopped:    {layout.Due, "stopped", "%s stopped"},
		due:        {layout.Due, "maintenance is due", "maintenance is due for %s"},
		waiting:    {layout.Due, "maintenance is due, but held up", "maintenance is held up for %s"},
		unfinished: {layout.Due, "work is left for the next run", "%s left for the next run"},
		done:       {layout.Done, "done", "%s done"},
		healthy:    {layout.Done, "healthy", "%s healthy"},
		intact:     {layout.Done, "intact", "%s intact"},
		idle:       {layout.Done, "nothing to do", "%s without work"},
		disabled:   {layout.Plain, "maintenance is disabled", "%s disabled"},
		skipped:    {layout.Plain, "skipped", "%s skipped"},
	}[v]
}

func (v verdict) span() layout.Span {
	return layout.Span{Tone: v.wording().tone, Text: v.wording().alone}
}

// tally counts tables by their verdict.
type tally map[verdict]int

// summary returns the number of tables, and the parts of the verdict on all of them.
func (t tally) summary() (subject string, parts []layout.Span) {
	total := 0
	for _, v := range slices.Sorted(maps.Keys(t)) {
		if t[v] > 0 {
			total += t[v]
			parts = append(parts, layout.Span{Tone: v.wording().tone, Text: fmt.Sprintf(v.wording().counted, humanize.Comma(int64(t[v])))})
		}
	}
	return textfmt.Count(total, "table"), parts
}

// write ends a report on many tables with the sections of those on which a person must act, and the verdict on all. The last
// lines then have a remedy and the verdict, and a terminal shows them however long the report is.
func (t tally) write(out *layout.Text, problems []section, o layout.Options, more ...layout.Span) {
	out.Gap()
	writeSections(out, problems, o)
	subject, parts := t.summary()
	out.Heading(subject, append(parts, more...)...)
}

// section describes one table, or several that are alike.
type section struct {
	tables  []string
	verdict verdict
	detail  string // follows the verdict, in parentheses
	rows    layout.Rows
	// cause is equal for failures that one section can describe although their messages differ. It may be empty.
	cause string
}

func (s section) write(out *layout.Text) {
	verdict := s.verdict.span()
	if s.detail != "" {
		verdict.Text += " (" + s.detail + ")"
	}
	out.Gap()
	out.Heading(textfmt.JoinTruncated(s.tables), verdict)
	rows := slices.Clone(s.rows)
	for i := range rows {
		rows[i].Text = withoutRepeatedPath(rows[i].Text)
	}
	out.Rows(rows)
}

// failedAccess matches a path, followed by the part of an fs.PathError that names a path too.
var failedAccess = regexp.MustCompile(`(\S+): (?:open|read|stat) (\S+): `)

// withoutRepeatedPath shortens an error that names a file, and then quotes the failed request for the same file.
func withoutRepeatedPath(text string) string {
	for _, m := range failedAccess.FindAllStringSubmatch(text, -1) {
		if m[1] == m[2] {
			text = strings.Replace(text, m[0], m[1]+": ", 1)
		}
	}
	return text
}

// mergeAlike merges the sections that say the same, or that have the same cause.
func mergeAlike(sections []section) (merged []section) {
	keyOf := func(s section) string {
		if s.cause != "" {
			return fmt.Sprint(s.verdict, s.detail, s.cause)
		}
		return fmt.Sprint(s.verdict, s.detail, s.rows)
	}

	for _, group := range groupBy(sections, keyOf) {
		first := group[0]
		var others []string
		for _, s := range group[1:] {
			others = append(others, s.tables...)
		}

		if slices.ContainsFunc(group, func(s section) bool { return !slices.Equal(s.rows, first.rows) }) {
			first.rows.Add("also", "the same cause affects %s: %s", textfmt.Count(len(others), "more table"), textfmt.JoinTruncated(others))
		} else {
			first.tables = slices.Concat(first.tables, others)
		}
		merged = append(merged, first)
	}
	return merged
}

// writeSections writes sections, of which those that are alike are merged unless o is verbose.
func writeSections(out *layout.Text, sections []section, o layout.Options) {
	if !o.Verbose {
		sections = mergeAlike(sections)
	}
	for _, s := range sections {
		s.write(out)
	}
}

// remark is advice or a caveat that several tables may share.
type remark struct{ table, label, text string }

// quantity matches a count, a size or a percentage in a sentence.
var quantity = regexp.MustCompile(`(^| )\d{1,3}(,\d{3})*(\.\d+)?(%| [KMGTP]iB| B)? `)

// groupRemarks returns each remark once, with the tables that it concerns. Remarks that differ only in their quantities count
// as the same, unless isExact is true.
func groupRemarks(remarks []remark, isExact bool) (grouped []remark) {
	keyOf := func(r remark) string {
		if isExact {
			return r.label + r.text
		}
		return r.label + quantity.ReplaceAllString(r.text, " N ")
	}

	for _, group := range groupBy(remarks, keyOf) {
		first := group[0]
		if slices.ContainsFunc(group, func(r remark) bool { return r.text != first.text }) {
			first.text += " (the numbers are those of " + first.table + ")"
		}
		first.table = tablesOf(group)
		grouped = append(grouped, first)
	}
	return grouped
}

func writeRemarks(out *layout.Text, remarks []remark, o layout.Options) {
	for _, r := range groupRemarks(remarks, o.Verbose) {
		paragraph(out, r.label, r.table+": "+r.text)
	}
}

// tablesOf names the tables of some remarks, up to a limit.
func tablesOf(remarks []remark) string {
	var names []string
	for _, r := range remarks {
		names = append(names, r.table)
	}
	return textfmt.JoinTruncated(slices.Compact(names))
}

// paragraph writes text in the plain tone, unless it is empty.
func paragraph(out *layout.Text, label, text string) {
	if text != "" {
		out.Paragraph(label, layout.Span{Text: text})
	}
}

// joinSpans puts a separator between spans.
func joinSpans(separator string, spans []layout.Span) (joined []layout.Span) {
	for i, s := range spans {
		if i > 0 {
			joined = append(joined, layout.Span{Text: separator})
		}
		joined = append(joined, s)
	}
	return joined
}

// detailsOf returns a lineFunc that adds details to the last step in rows. The label decides their tone.
func detailsOf(rows *layout.Rows) lineFunc {
	tones := map[string]layout.Tone{"failed": layout.Act, "left": layout.Act, "warning": layout.Due, "postponed": layout.Due, "dropped": layout.Removal}
	return func(label, format string, args ...any) {
		text := fmt.Sprintf(format, args...)
		isCommand := strings.TrimSpace(label) == commandLabel || strings.HasPrefix(text, "compactor ")
		*rows = append(*rows, layout.Row{Label: "  " + label, Text: text, Tone: tones[label], IsCommand: isCommand})
	}
}

// lineFunc adds a labeled line to a table's report.
type lineFunc func(label, format string, args ...any)

// commandLabel marks a line that is not wrapped, so that it can be pasted into a shell.
const commandLabel = "command"

// maxListLines limits the length of lists in a text report. The JSON report is complete.
const maxListLines = 20

// groupBy groups the items with equal keys, in order of appearance.
func groupBy[T any](items []T, keyOf func(T) string) (groups [][]T) {
	index := map[string]int{}
	for _, item := range items {
		key := keyOf(item)
		if i, ok := index[key]; ok {
			groups[i] = append(groups[i], item)
			continue
		}
		index[key] = len(groups)
		groups = append(groups, []T{item})
	}
	return groups
}
