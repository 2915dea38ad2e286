package report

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

	"compactor/internal/inspect"
	"compactor/internal/report/layout"
	"compactor/internal/textfmt"
)

//go:embed page.html
var pageTemplate string

// page is the content of the HTML report.
type page struct {
	inspect.Report

	Overview overview
	Subject  string
	Verdict  []layout.Span
	Problems []pageProblem
	Remarks  []string
	// Busy has the tables that have work, and Quiet the others.
	Busy, Quiet []inspect.Health
}

type pageProblem struct {
	Tables string
	Rows   layout.Rows
}

// WriteHTML writes the report of the inspect command as a self-contained page, whose content security policy forbids scripts
// and external resources. Each number is a <data> element with its JSON path in data-field and its exact value in value.
func WriteHTML(w io.Writer, r inspect.Report) error {
	t, err := template.New("page").Funcs(template.FuncMap{
		"comma": humanize.Comma, "num": numberElement, "size": sizeElement, "pct": percent, "mean": mean, "bar": newChart, "at": indexedPath,
		"time": formatUTC, "maxima": chartMaxima, "bytes": textfmt.Bytes, "plots": newPlots, "ratio": ratioElement,
		"verdict": func(h inspect.Health) layout.Span { return healthVerdict(h).span() }, "class": toneClass, "dropped": droppedBy,
		"badge": stepBadge, "tone": stepTone, "status": pageStatus, "prediction": predictionRows, "after": filesAfter, "scanCost": formatScanCost,
		"holder": holderLabel, "until": heldUntil, "reclaimedBy": reclaimedBy, "erasure": describeErasure, "ageLabel": ageLabel, "brief": withoutRepeatedPath,
		"noun": func(n any, noun string) string { return textfmt.Noun(toInt64(n), noun) },
	}).Parse(pageTemplate)
	if err != nil {
		return fmt.Errorf("parse page template: %w", err)
	}
	if err := t.Execute(w, newPage(r)); err != nil {
		return fmt.Errorf("write page: %w", err)
	}
	return nil
}

func newPage(r inspect.Report) page {
	p := page{Report: r, Overview: newOverview(r)}
	p.Subject, p.Verdict = p.Overview.counts.summary()
	for _, h := range p.Overview.Tables {
		if hasWork(h) || len(r.Tables) == 1 {
			p.Busy = append(p.Busy, h)
		} else {
			p.Quiet = append(p.Quiet, h)
		}
	}

	// The section of a single table says the rest.
	if len(r.Tables) == 1 && len(r.Failed)+len(r.Skipped) == 0 {
		p.Subject = r.Tables[0].Title()
		p.Verdict = []layout.Span{healthVerdict(r.Tables[0]).span()}
		return p
	}
	for _, s := range mergeAlike(p.Overview.problems) {
		p.Problems = append(p.Problems, pageProblem{textfmt.JoinTruncated(s.tables), s.rows})
	}
	for _, note := range groupRemarks(p.Overview.remarks, false) {
		p.Remarks = append(p.Remarks, note.label+": "+note.table+": "+note.text)
	}
	return p
}

// toneClass returns the CSS class of a tone.
func toneClass(t layout.Tone) string {
	return map[layout.Tone]string{layout.Plain: "plain", layout.Act: "act", layout.Due: "due", layout.Done: "done", layout.Removal: "removal"}[t]
}

// pageStatus is like stepStatus, but has words for every step.
func pageStatus(p inspect.StepPrediction) string {
	switch {
	case stepStatus(p) != "":
		return stepStatus(p)
	case stepTone(p) == layout.Removal:
		return "drops rows"
	case isDue(p):
		return "due"
	case p.Disabled:
		return "disabled"
	case p.Unknown:
		return "unknown"
	default:
		return "nothing to do"
	}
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
	return dataElement{field, strconv.FormatFloat(ratio, 'g', -1, 64), strconv.FormatFloat(100*ratio, 'f', 1, 64) + "%"}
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
func newPlots(points []inspect.Point) []plot {
	if len(points) < 2 {
		return nil
	}
	from, last := points[0].At, points[len(points)-1]
	span := max(last.At.Sub(from), time.Millisecond)
	const lastX = 90 // The rest of the width shows the current value.

	draw := func(title string, value func(inspect.Point) int64, format func(int64) string) plot {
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
		draw("Data and delete files", func(p inspect.Point) int64 { return p.Files }, humanize.Comma),
		draw("Size", func(p inspect.Point) int64 { return p.Bytes }, textfmt.Bytes),
	}
}

// chartMaxima returns the largest value of each chart.
func chartMaxima(h inspect.Health) map[string]int64 {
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
		return textfmt.Time(v)
	case *time.Time:
		if v != nil {
			return textfmt.Time(*v)
		}
	}
	return "never"
}
