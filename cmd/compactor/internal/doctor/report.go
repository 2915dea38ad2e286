package doctor

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/tablename"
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

// WriteText is like Render without wrapping.
func (r Report) WriteText(w io.Writer) error { return r.Render(w, 0) }

// findingIndent is the column at which the message of a finding starts.
const findingIndent = 11

// Render writes the checks grouped by component, wrapped to width columns unless width is 0.
func (r Report) Render(w io.Writer, width int) error {
	wrap := func(s string) string { return strings.Join(textfmt.Wrap(redact.String(s), width-findingIndent), "\n") }

	var b strings.Builder
	component := ""
	for _, c := range r.Checks {
		if c.Component != component {
			component = c.Component
			b.WriteString(component + "\n")
		}
		if c.Remedy != "" {
			c.Remedy = "hint: " + c.Remedy
		}
		WriteFinding(&b, string(c.Verdict), wrap(c.Name+": "+c.Message), wrap(c.Remedy))
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	return nil
}

// WriteFinding writes an indented finding, followed by its remedy.
func WriteFinding(b *strings.Builder, verdict, message, remedy string) {
	margin := strings.Repeat(" ", findingIndent)
	fmt.Fprintf(b, "  %-8s %s\n", verdict, strings.ReplaceAll(tablename.EscapeMultiline(message), "\n", "\n"+margin))
	if remedy != "" {
		fmt.Fprintf(b, "%s%s\n", margin, strings.ReplaceAll(remedy, "\n", "\n"+margin))
	}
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
