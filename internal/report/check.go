package report

import (
	"fmt"
	"strings"
	"time"

	"compactor/internal/check"
	"compactor/internal/inspect"
	"compactor/internal/redact"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// CheckedTable is the outcome of checking a table. If Err is set, the report has only the table's name.
type CheckedTable struct {
	Report check.Report
	Err    error
}

// FormatChecks returns the text report of the check command. Of the tables that could not be checked
// for the same cause, it describes the first and names the others. Among several tables, it leaves
// those without findings to FormatCheckSummary.
func FormatChecks(tables []CheckedTable, opts TextOptions) string {
	causeOf := func(t CheckedTable) string {
		if opts.Verbose {
			return ""
		}
		return CauseOf(t.obstacle())
	}

	var sections []string
	var omissions []remark
	healthy := 0
	for _, group := range groupBy(tables, causeOf) {
		first := group[0]
		needsAttention := first.Report.Status != check.Intact || len(first.Report.Overdue) > 0
		if opts.Quiet && !needsAttention {
			continue
		}
		if isHealthy := !needsAttention && len(first.Report.Findings) == 0; isHealthy && len(tables) > 1 && !opts.Verbose {
			healthy++
			for _, what := range first.Report.NotChecked {
				omissions = append(omissions, remark{table: first.Report.Table, text: what})
			}
			continue
		}

		var text string
		if first.Err == nil && len(group) == 1 {
			text = first.Report.Text(opts.Verbose)
		} else {
			message := tablename.EscapeAndJoinLines(redact.String(TableError(first.Report.Table, first.obstacle())))
			text = fmt.Sprintf("%s: could not check: %s\n", first.Report.Table, message)
		}
		if len(group) > 1 {
			text += hangingIndent("  ", sameCause(group[1:], func(t CheckedTable) string { return t.Report.Table }), opts.Width)
		}
		sections = append(sections, text)
	}
	if len(omissions) > 0 {
		sections = append(sections, hangingIndent("Not checked: ", describeOmissions(omissions, healthy), opts.Width))
	}
	return strings.Join(sections, "\n")
}

// describeOmissions lists each omission once. It names the tables unless the omission concerns all of them.
func describeOmissions(omissions []remark, tables int) string {
	var parts []string
	for _, group := range groupBy(omissions, func(r remark) string { return r.text }) {
		text := group[0].text
		if len(group) < tables {
			text += " in " + tablesOf(group)
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}

// FormatCheckSummary returns the paragraph that ends the report on a selection of tables. It counts them by
// verdict, and names those that need attention. unsupported is the number of further tables that were left out.
func FormatCheckSummary(tables []CheckedTable, unsupported int, opts TextOptions) string {
	const unchecked = "could not be checked"
	names := map[check.Status][]string{}
	warnings := 0
	var overdue []string
	for _, t := range tables {
		if len(t.Report.Overdue) > 0 {
			overdue = append(overdue, t.Report.Table)
		}
		status := t.Report.Status
		if t.Err != nil {
			status = unchecked
		}
		names[status] = append(names[status], t.Report.Table)
		for _, f := range t.Report.Findings {
			if f.Severity == check.Warning {
				warnings++
			}
		}
	}
	if opts.Quiet && len(names[check.Intact]) == len(tables) && len(overdue) == 0 {
		return ""
	}

	text := fmt.Sprintf("%d intact", len(names[check.Intact]))
	for _, status := range []check.Status{check.Broken, check.Incomplete, unchecked} {
		if found := names[status]; len(found) > 0 {
			text += fmt.Sprintf(", %d %s (%s)", len(found), status, textfmt.JoinTruncated(found))
		}
	}
	if unsupported > 0 {
		text += fmt.Sprintf(", %d unsupported", unsupported)
	}
	if len(overdue) > 0 {
		text += fmt.Sprintf("; %d with overdue rows (%s)", len(overdue), textfmt.JoinTruncated(overdue))
	}
	text += countClause("; %s", warnings, "warning")
	return "\n" + hangingIndent(textfmt.Count(len(tables)+unsupported, "table")+": ", text, opts.Width)
}

// obstacle returns the error that prevented the check. It returns nil if the check found a problem in
// the table, or if only individual files could not be checked.
func (t CheckedTable) obstacle() error {
	obstacle := t.Err
	for _, f := range t.Report.Findings {
		if f.Kind != check.Unchecked {
			return nil
		}
		if obstacle == nil && (f.FileType == check.ManifestList || store.IsStoreWideError(f.Err)) {
			obstacle = f.Err
		}
	}
	return obstacle
}

// Checks is the result of checking several tables.
type Checks struct {
	Program  string            `json:"program"`
	Version  string            `json:"version"`
	At       time.Time         `json:"at"`
	ExitCode int               `json:"exit_code"`
	Tables   []check.Report    `json:"tables"`
	Failed   []inspect.Failure `json:"failed,omitempty"`

	Gone        func(name string) bool `json:"-"` // see runner.Runner.Gone
	Outcomes    []CheckedTable         `json:"-"` // Tables and Failed, with their errors
	Unsupported int                    `json:"-"` // tables that were left out because of a limitation
}
