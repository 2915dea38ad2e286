package doctor

import (
	"errors"
	"fmt"
	"strings"

	"compactor/internal/outcome"
	"compactor/internal/report/layout"
	"compactor/internal/textfmt"
)

// Verdict is the result of one check.
type Verdict string

// Verdict values.
const (
	OK      Verdict = "ok"
	Warning Verdict = "warning"
	Error   Verdict = "error"   // an operator has to change something
	Failed  Verdict = "failed"  // unreachable or failed; a retry may succeed
	Skipped Verdict = "skipped" // a prerequisite is missing
)

// Check is one check of a component.
type Check struct {
	Component string  `json:"part"`
	Name      string  `json:"check"`
	Verdict   Verdict `json:"verdict"`
	Message   string  `json:"text"`
	Remedy    string  `json:"remedy,omitempty"`
}

// Report is the result of the doctor command.
type Report struct {
	Version  string  `json:"version"`
	Healthy  bool    `json:"healthy"`
	ExitCode int     `json:"exit_code"`
	Checks   []Check `json:"checks"`
}

// err returns an error for the most severe finding, or nil if all checks passed.
func (r Report) err() error {
	count := map[Verdict]int{}
	for _, c := range r.Checks {
		count[c.Verdict]++
	}

	found := &FindingsError{Errors: count[Error], Warnings: count[Warning]}
	switch {
	case found.Errors > 0:
		return found
	case count[Failed] > 0:
		return errors.New("some checks could not be completed")
	case found.Warnings > 0:
		return found
	}
	return nil
}

// Format returns the text report of checks, which are grouped by component. It ends with the problems and the verdict.
func Format(checks []Check, o layout.Options) string {
	var others, problems []Check
	count := map[Verdict]int{}
	for _, c := range checks {
		count[c.Verdict]++
		if c.Verdict == OK || c.Verdict == Skipped {
			others = append(others, c)
		} else {
			problems = append(problems, c)
		}
	}

	out := layout.New(o)
	writeChecks(out, others)
	writeChecks(out, problems)
	if len(problems) == 0 {
		out.Heading(textfmt.Count(len(checks), "check"), layout.Span{Tone: layout.Done, Text: "healthy"})
		return out.String()
	}

	verdict := []layout.Span{{Tone: layout.Act, Text: "a person must act"}}
	for _, v := range []Verdict{Error, Failed, Warning} {
		if noun := map[Verdict]string{Error: "error", Failed: "failure", Warning: "warning"}[v]; count[v] > 0 {
			verdict = append(verdict, layout.Span{Text: textfmt.Count(count[v], noun)})
		}
	}
	out.Heading(textfmt.Count(len(checks), "check"), verdict...)
	return out.String()
}

func writeChecks(out *layout.Text, checks []Check) {
	tones := map[Verdict]layout.Tone{OK: layout.Done, Warning: layout.Due, Error: layout.Act, Failed: layout.Act}
	var rows layout.Rows
	add := func(label string, tone layout.Tone, text string) {
		for line := range strings.SplitSeq(text, "\n") { // A remedy may quote a file.
			rows = append(rows, layout.Row{Label: fmt.Sprintf("%-7s", label), Text: line, Tone: tone})
			label = ""
		}
	}

	for i, c := range checks {
		add(string(c.Verdict), tones[c.Verdict], c.Name+": "+c.Message)
		if c.Remedy != "" {
			add("", layout.Plain, "hint: "+c.Remedy)
		}
		if i+1 == len(checks) || checks[i+1].Component != c.Component {
			out.Heading(c.Component)
			out.Rows(rows)
			rows = nil
		}
	}
	out.Gap()
}

// FindingsError reports that doctor found problems.
type FindingsError struct{ Errors, Warnings int }

// Error counts the findings.
func (e *FindingsError) Error() string {
	return fmt.Sprintf("doctor found %s and %s", textfmt.Count(e.Errors, "error"), textfmt.Count(e.Warnings, "warning"))
}

// Unwrap returns the class of the findings. Warnings alone are a partial success.
func (e *FindingsError) Unwrap() error {
	if e.Errors > 0 {
		return outcome.ErrUsage
	}
	return outcome.ErrPartial
}
