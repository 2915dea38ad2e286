package inspect

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// TextOptions describes the output terminal.
type TextOptions struct {
	Width int  // in columns; 0 disables wrapping
	Plain bool // draw bars with # instead of block characters
	Color bool
}

// style is an ANSI SGR parameter string.
type style string

const (
	styleNone  style = ""
	styleTitle style = "1"    // bold
	styleWarn  style = "33"   // yellow
	styleGood  style = "32"   // green
	styleDim   style = "2;39" // dim
)

const (
	// barWidth and minBarWidth bound the length of a chart's longest bar, in characters.
	barWidth, minBarWidth = 40, 4
	// minTextWidth is the narrowest width that text is wrapped to.
	minTextWidth = 16
)

// row is one line of a report: a label, an optional bar, and text.
type row struct {
	label string
	text  string
	short string // replaces text if the bar would not fit
	ratio float64
	bar   bool
	style style
}

// textLayout collects rows and writes them in two columns.
type textLayout struct {
	opts TextOptions
	rows []row
}

func (l *textLayout) addLine(label, format string, args ...any) {
	l.rows = append(l.rows, row{label: label, text: fmt.Sprintf(format, args...)})
}

// addBar adds a chart row whose bar is n/largest of the full width.
func (l *textLayout) addBar(label string, n, largest int64, text, short string) *row {
	l.rows = append(l.rows, row{label: label, text: text, short: short, ratio: float64(n) / float64(max(1, largest)), bar: true})
	return &l.rows[len(l.rows)-1]
}

func (l *textLayout) write(w io.Writer, title string) error {
	var b strings.Builder
	b.WriteString(l.colorize(styleTitle, tablename.Escape(title)) + "\n")

	// Labels are as wide as the longest one, up to a third of the terminal width.
	widest := 0
	for _, r := range l.rows {
		widest = max(widest, utf8.RuneCountInString(tablename.Escape(r.label)))
	}
	labels := min(widest, max(12, cmp.Or(l.opts.Width, 180)/3))

	for _, r := range l.rows {
		label := pad(elide(tablename.Escape(r.label), labels), labels)
		width := 0
		if l.opts.Width > 0 {
			width = max(minTextWidth, l.opts.Width-labels-4)
		}
		before := "  " + label + "  "
		for _, part := range l.content(r, width) {
			b.WriteString(before + part + "\n")
			before = strings.Repeat(" ", labels+4)
		}
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write health: %w", err)
	}
	return nil
}

// content returns the lines of the second column, fitted to width unless width is 0.
func (l *textLayout) content(r row, width int) []string {
	if !r.bar {
		lines := textfmt.Wrap(tablename.Escape(r.text), width)
		for i := range lines {
			lines[i] = l.colorize(r.style, lines[i])
		}
		return lines
	}

	text := tablename.Escape(r.text)
	length := barWidth
	if width > 0 {
		if width-utf8.RuneCountInString(text)-1 < 2*minBarWidth {
			text = tablename.Escape(r.short)
		}
		length = min(barWidth, max(minBarWidth, width-utf8.RuneCountInString(text)-1))
	}
	drawn := l.renderBar(r.ratio, length)
	if drawn != "" {
		drawn = l.colorize(r.style, drawn) + " "
	}
	return []string{drawn + text}
}

// renderBar renders a bar. Any positive ratio gets at least one character.
func (l *textLayout) renderBar(ratio float64, length int) string {
	if ratio <= 0 {
		return ""
	}
	eighths := max(1, int(min(ratio, 1)*float64(8*length)+0.5))
	if l.opts.Plain {
		return strings.Repeat("#", max(1, eighths/8))
	}
	out := strings.Repeat("█", eighths/8)
	if rest := eighths % 8; rest > 0 {
		out += string([]rune("▏▎▍▌▋▊▉")[rest-1])
	}
	return out
}

func (l *textLayout) colorize(t style, text string) string {
	if !l.opts.Color || t == styleNone || text == "" {
		return text
	}
	return "\x1b[" + string(t) + "m" + text + "\x1b[0m"
}

func pad(text string, width int) string {
	return text + strings.Repeat(" ", max(0, width-utf8.RuneCountInString(text)))
}

// elide shortens text to width by replacing its middle with an ellipsis.
func elide(text string, width int) string {
	runes := []rune(text)
	if len(runes) <= width || width < 2 {
		return text
	}
	head := (width - 1) / 2
	return string(runes[:head]) + "…" + string(runes[len(runes)-(width-1-head):])
}
