package inspect

import (
	_ "embed" // For the template.
	"fmt"
	"html/template"
	"io"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/textfmt"
)

// Page is the content of an HTML health report.
type Page struct {
	Version string
	At      time.Time
	Tables  []Health
	Failed  []Failure
}

// Failure is a table that could not be inspected.
type Failure struct {
	Table string `json:"table"`
	Error string `json:"error"`
}

//go:embed page.html
var pageTemplate string

// WriteHTML writes a self-contained page whose content security policy forbids scripts and external
// resources. Each number is a <data> element with its JSON path in data-field and its exact value
// in value.
func (p Page) WriteHTML(w io.Writer) error {
	t, err := template.New("page").Funcs(template.FuncMap{
		"comma": humanize.Comma, "num": numberElement, "size": sizeElement, "pct": percent, "mean": mean, "bar": newChart, "at": indexedPath, "time": formatUTC, "maxima": chartMaxima,
		"bytes": textfmt.Bytes, "sum": Sum, "behind": Behind, "plots": newPlots, "ratio": ratioElement,
		"noun": func(n any, noun string) string { return textfmt.Noun(toInt64(n), noun) },
	}).Parse(pageTemplate)
	if err != nil {
		return fmt.Errorf("parse page template: %w", err)
	}
	p.Tables = Ranked(p.Tables)
	if err := t.Execute(w, p); err != nil {
		return fmt.Errorf("write page: %w", err)
	}
	return nil
}

// dataElement is a number on the page: its JSON path, exact value and display string.
type dataElement struct{ Field, Value, Text string }

func numberElement(field string, n any) dataElement {
	return dataElement{field, strconv.FormatInt(toInt64(n), 10), humanize.Comma(toInt64(n))}
}

func sizeElement(field string, n any) dataElement {
	return dataElement{field, strconv.FormatInt(toInt64(n), 10), textfmt.Bytes(toInt64(n))}
}

func percent(field string, ratio float64) dataElement {
	return dataElement{field, strconv.FormatFloat(ratio, 'g', -1, 64), strconv.FormatFloat(100*ratio, 'f', 1, 64) + " %"}
}

func mean(field string, n float64) dataElement {
	return dataElement{field, strconv.FormatFloat(n, 'g', -1, 64), strconv.FormatFloat(n, 'f', 1, 64)}
}

func ratioElement(field string, n float64) dataElement {
	return dataElement{field, strconv.FormatFloat(n, 'f', -1, 64), strconv.FormatFloat(n, 'g', 2, 64)}
}

// toInt64 converts any signed integer to int64. The template reports other types as an error.
func toInt64(n any) int64 { return reflect.ValueOf(n).Int() }

// indexedPath returns the JSON path of a field of a list element.
func indexedPath(list string, i int, field string) string {
	return fmt.Sprintf("%s.%d.%s", list, i, field)
}

// chart holds the widths of a bar and its highlighted part, as percentages of the longest bar.
type chart struct{ Whole, Part string }

func newChart(part, whole, largest any) chart {
	scale := func(n int64) string {
		if toInt64(largest) <= 0 || n <= 0 {
			return "0"
		}
		return strconv.FormatFloat(max(0.5, 100*float64(n)/float64(toInt64(largest))), 'f', 2, 64)
	}
	return chart{scale(toInt64(whole)), scale(toInt64(part))}
}

// plot is a step chart of a table's history, in a box of 100 by 100 units.
type plot struct {
	Title, Max, Last string
	Path             string // SVG path data
	From, To         time.Time
}

// newPlots returns the plots of file count and size between the first and the last commit, or none if there
// is no change to show.
func newPlots(points []Point) []plot {
	if len(points) < 2 {
		return nil
	}
	from, last := points[0].At, points[len(points)-1]
	span := max(last.At.Sub(from), time.Millisecond)
	const lastX = 90 // The rest of the width shows the current value.

	draw := func(title string, value func(Point) int64, format func(int64) string) plot {
		var largest int64
		for _, p := range points {
			largest = max(largest, value(p))
		}
		var path strings.Builder
		path.WriteString("M0 100")
		for _, p := range points {
			x, y := float64(p.At.Sub(from))/float64(span), float64(value(p))/float64(max(largest, 1))
			fmt.Fprintf(&path, "H%.2fV%.2f", lastX*x, 100-100*y)
		}
		return plot{Title: title, Max: format(largest), Last: format(value(last)), Path: path.String() + "H100V100", From: from, To: last.At}
	}
	return []plot{
		draw("Data and delete files", func(p Point) int64 { return p.Files }, humanize.Comma),
		draw("Size", func(p Point) int64 { return p.Bytes }, textfmt.Bytes),
	}
}

// chartMaxima returns the largest value of each chart.
func chartMaxima(h Health) map[string]int64 {
	out := map[string]int64{}
	for _, b := range h.Sizes {
		out["sizes"] = max(out["sizes"], b.Files)
	}
	for _, p := range h.Partitions.Worst {
		out["partitions"] = max(out["partitions"], p.Files)
	}
	for _, a := range h.Snapshots.Ages {
		out["snapshots"] = max(out["snapshots"], int64(a.Snapshots))
	}
	return out
}

func formatUTC(t any) string {
	switch v := t.(type) {
	case time.Time:
		return v.UTC().Format(time.RFC3339)
	case *time.Time:
		if v != nil {
			return v.UTC().Format(time.RFC3339)
		}
	}
	return "never"
}
