// Package layout has the building blocks of all text reports: headings, labeled rows, paragraphs, commands and grids.
//
// It masks secrets and escapes control characters in every string, and wraps text to the width of the terminal. Color only
// stresses words that say the same.
package layout

import (
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"compactor/internal/redact"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Options describes the terminal, and how much the reader wants to see.
type Options struct {
	Width   int // in columns; 0 disables wrapping
	Color   bool
	Verbose bool // include all details, and fold no tables
	Quiet   bool // omit the tables that need no attention
}

// Tone is the meaning of a color. Its value is an ANSI SGR parameter.
type Tone string

// The tones.
const (
	Plain   Tone = ""
	Act     Tone = "1;31" // red: a person must act
	Due     Tone = "33"   // yellow: work is due
	Done    Tone = "32"   // green: work is done, or none is needed
	Removal Tone = "1;35" // magenta: rows are removed

	title Tone = "1" // bold
)

// Span is a string in one tone.
type Span struct {
	Tone Tone
	Text string
}

// Row is a labeled line. A Label that starts with spaces makes it a detail of the row above. The zero Row is a blank line.
type Row struct {
	Label  string
	Status string // if not empty, precedes Text and a colon
	Text   string
	Tone   Tone // of Label and Status
	// IsCommand keeps Text on one line, so that it can be pasted into a shell.
	IsCommand bool
}

// Rows collects rows.
type Rows []Row

// Add adds a row in the plain tone.
func (r *Rows) Add(label, format string, args ...any) {
	*r = append(*r, Row{Label: label, Text: fmt.Sprintf(format, args...)})
}

// minTextWidth is the narrowest width that text is wrapped to.
const minTextWidth = 16

// Text is a report that is being written.
type Text struct {
	opts   Options
	out    strings.Builder
	hasGap bool // a blank line precedes whatever comes next
}

// New returns an empty report.
func New(o Options) *Text { return &Text{opts: o} }

// String returns the report.
func (t *Text) String() string { return t.out.String() }

// Gap separates what follows by a blank line. A report never starts or ends with a gap, and never has two in a row.
func (t *Text) Gap() { t.hasGap = t.out.Len() > 0 }

// Heading writes a subject in bold, followed by a colon and the parts of its verdict, if there are any.
func (t *Text) Heading(subject string, verdict ...Span) {
	spans := []Span{{title, subject}}
	separator := ": "
	for _, part := range verdict {
		spans = append(spans, Span{Plain, separator}, part)
		separator = ", "
	}
	t.writeWrapped("", "  ", spans...)
}

// Paragraph writes a label, a colon and text, whose further lines are indented.
func (t *Text) Paragraph(label string, text ...Span) {
	t.writeWrapped("", "  ", append([]Span{{Plain, label + ": "}}, text...)...)
}

// Command writes a label, a colon and a command, which is never wrapped.
func (t *Text) Command(label, command string) { t.writeLine(label + ": " + sanitize(command)) }

// Rows writes rows with aligned labels.
func (t *Text) Rows(rows []Row) {
	width := 0
	for _, r := range rows {
		width = max(width, length(r.Label))
	}

	for _, r := range rows {
		label := "  " + t.paint(r.Tone, sanitize(r.Label)) + spaces(width-length(r.Label)+2)
		switch {
		case r == Row{}:
			t.Gap()
		case r.IsCommand:
			t.writeLine(label + sanitize(r.Text))
		case r.Status != "":
			t.writeWrapped(label, spaces(width+4), Span{r.Tone, r.Status}, Span{Plain, ": " + r.Text})
		default:
			t.writeWrapped(label, spaces(width+4), Span{Plain, r.Text})
		}
	}
}

// Bar returns a bar for a part of the largest value of a chart. Every part is visible.
func Bar(part, largest int64) string {
	const fullWidth = 20
	return strings.Repeat("█", int(math.Ceil(fullWidth*float64(part)/float64(largest))))
}

// writeWrapped writes spans after first, and starts further lines with indent. first must be empty or as wide as indent.
func (t *Text) writeWrapped(first, indent string, spans ...Span) {
	// Secrets are masked before wrapping, because a line break could split one.
	var text strings.Builder
	var tones []Tone // of each byte
	for _, s := range spans {
		text.WriteString(sanitize(s.Text))
		for len(tones) < text.Len() {
			tones = append(tones, s.Tone)
		}
	}

	width := 0
	if t.opts.Width > 0 {
		width = max(minTextWidth, t.opts.Width-len(indent))
	}
	prefix := first
	start := 0
	for _, line := range textfmt.Wrap(text.String(), width) {
		start += strings.Index(text.String()[start:], line)
		t.writeLine(prefix + t.paintBytes(line, tones[start:]))
		start += len(line)
		prefix = indent
	}
}

// paintBytes gives each byte of line its tone.
func (t *Text) paintBytes(line string, tones []Tone) string {
	var painted strings.Builder
	for from, to := 0, 1; to <= len(line); to++ {
		if to == len(line) || tones[to] != tones[from] {
			painted.WriteString(t.paint(tones[from], line[from:to]))
			from = to
		}
	}
	return painted.String()
}

func (t *Text) paint(tone Tone, text string) string {
	if !t.opts.Color || tone == Plain || text == "" {
		return text
	}
	return "\x1b[" + string(tone) + "m" + text + "\x1b[0m"
}

func (t *Text) writeLine(line string) {
	if t.hasGap {
		t.out.WriteString("\n")
		t.hasGap = false
	}
	t.out.WriteString(strings.TrimRight(line, " ") + "\n")
}

func sanitize(s string) string { return tablename.EscapeAndJoinLines(redact.String(s)) }

// length returns the number of columns that s takes in a report.
func length(s string) int { return utf8.RuneCountInString(sanitize(s)) }

func spaces(n int) string { return strings.Repeat(" ", max(0, n)) }
