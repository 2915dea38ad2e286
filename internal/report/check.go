package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"compactor/internal/check"
	"compactor/internal/inspect"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// CheckedTable is the outcome of checking a table. If Err is set, the report has only the table's name.
type CheckedTable struct {
	Report check.Report
	Err    error
}

// FormatChecks returns the text report of the check command. isSelection is true if the command did not name exactly one
// table. The report then omits the tables without findings, and ends with the verdict on all.
func FormatChecks(c Checks, isSelection bool, o layout.Options) string {
	var warned, failed []section
	var omissions []remark
	counts := tally{skipped: c.Unsupported}
	warnings := 0
	foldsDetails := isSelection && !o.Verbose
	for _, t := range c.Outcomes {
		// Among several tables, what was not checked is said once.
		if foldsDetails && !o.Quiet {
			for _, what := range t.Report.NotChecked {
				omissions = append(omissions, remark{table: t.Report.Table, text: what})
			}
			t.Report.NotChecked = nil
		}

		s := t.section(o.Verbose)
		counts[s.verdict]++
		warnings += countFindings(t.Report, check.Warning)
		switch {
		case s.verdict == mustAct:
			failed = append(failed, s)
		case o.Quiet:
		case len(t.Report.Findings) > 0 || !foldsDetails:
			warned = append(warned, s)
		}
	}
	if o.Quiet && len(failed) == 0 {
		return ""
	}

	out := layout.New(o)
	if !isSelection {
		writeSections(out, append(warned, failed...), o)
		return out.String()
	}

	writeSections(out, warned, o)
	out.Gap()
	paragraph(out, "Not checked", describeOmissions(omissions, len(c.Outcomes)))
	var more []layout.Span
	if warnings > 0 {
		more = append(more, layout.Span{Tone: layout.Due, Text: textfmt.Count(warnings, "warning")})
	}
	counts.write(out, failed, o, more...)
	return out.String()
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

func countFindings(r check.Report, severity check.Severity) (n int) {
	for _, f := range r.Findings {
		if f.Severity == severity {
			n++
		}
	}
	return n
}

// section describes the table. It ends with the fix of an error, if there is one.
func (t CheckedTable) section(isVerbose bool) section {
	r := t.Report
	s := section{tables: []string{r.Table}, verdict: intact}
	if t.Err != nil || r.Status != check.Intact || len(r.Overdue) > 0 {
		s.verdict = mustAct
	}

	// The findings would only repeat an obstacle that has a known cause.
	obstacle := t.obstacle()
	if len(r.Overdue) == 0 {
		s.cause = CauseOf(obstacle)
	}
	if t.Err != nil || (s.cause != "" && !isVerbose) {
		s.rows = layout.Rows{{Label: "error", Status: "could not check", Text: TableError(r.Table, obstacle), Tone: layout.Act}}
		return s
	}

	if s.verdict == mustAct {
		s.detail = string(r.Status)
	}
	if len(r.Overdue) > 0 {
		s.detail += ", but keeps rows past their retention"
	}
	s.detail += countClause(", %s", countFindings(r, check.Error), "error") + countClause(", %s", countFindings(r, check.Warning), "warning")
	s.detail = strings.TrimPrefix(s.detail, ", ")

	s.rows = slices.Concat(coverageRows(r), findingRows(r, check.Warning, isVerbose), overdueRows(r), findingRows(r, check.Error, isVerbose))
	return s
}

// coverageRows describes the refs, and what was checked.
func coverageRows(r check.Report) (rows layout.Rows) {
	for _, ref := range r.Refs {
		switch {
		case ref.Status != check.Broken:
			rows.Add(ref.Type, "%s: %s at snapshot %d", ref.Name, ref.Status, ref.SnapshotID)
		case ref.NewestIntact == nil:
			rows.Add(ref.Type, "%s: broken; no intact snapshot was found", ref.Name)
		default:
			rows.Add(ref.Type, "%s: broken; the newest intact snapshot is %s", ref.Name, ref.NewestIntact)
		}
	}

	n := r.Checked
	rows.Add("checked", "%s, %s, %s", textfmt.Count(n.Snapshots, "snapshot"), textfmt.Count(n.Manifests, "manifest"), textfmt.Count(n.Files, "file"))
	if n.FilesRead > 0 {
		rows.Add("read", "%s (%s)", textfmt.Count(n.FilesRead, "file"), textfmt.Bytes(n.BytesRead))
	}
	if len(r.NotChecked) > 0 {
		rows.Add("not checked", "%s", strings.Join(r.NotChecked, "; "))
	}
	return rows
}

// findingRows lists the findings of one severity. A fix follows all findings that share it.
func findingRows(r check.Report, severity check.Severity, isVerbose bool) (rows layout.Rows) {
	tone := layout.Act
	if severity == check.Warning {
		tone = layout.Due
	}

	var shown []check.Finding
	kinds := map[check.Kind]int{}
	for _, f := range r.Findings {
		if f.Severity != severity {
			continue
		}
		kinds[f.Kind]++
		if isVerbose || kinds[f.Kind] <= maxListLines {
			shown = append(shown, f)
		}
	}
	for _, kind := range check.Kinds() {
		if more := kinds[kind] - maxListLines; more > 0 && !isVerbose {
			rows.Add("not shown", "%s of kind %s (use --verbose)", textfmt.Count(more, "more finding"), kind)
		}
	}

	for _, group := range groupBy(shown, func(f check.Finding) string { return f.Fix }) {
		rows = append(rows, layout.Row{})
		for _, f := range group {
			rows = append(rows, layout.Row{Label: string(severity), Text: fmt.Sprintf("%s %s", f.FileType, f.File), Tone: tone})
			rows.Add("  problem", "%s", f.Message)
			if scope := describeScope(f); scope != "" {
				rows.Add("  affects", "%s", scope)
			}
			if f.AddedBy != nil {
				rows.Add("  added by", "snapshot %s", f.AddedBy)
			}
		}
		if fix := group[0].Fix; fix != "" {
			rows = append(rows, layout.Row{Label: "fix", Text: fix, Tone: tone})
		}
	}
	return rows
}

// describeScope describes the rows and refs that a finding affects.
func describeScope(f check.Finding) string {
	var parts []string
	if f.Rows != nil {
		parts = append(parts, textfmt.Count(*f.Rows, "row"))
	}
	if f.Partition != "" {
		parts = append(parts, "in partition "+f.Partition)
	}
	if len(f.Refs) > 0 {
		parts = append(parts, "on "+strings.Join(f.Refs, ", "))
	} else if f.Snapshots > 0 {
		parts = append(parts, "in "+textfmt.Count(f.Snapshots, "older snapshot"))
	}
	return strings.Join(parts, " ")
}

func overdueRows(r check.Report) (rows layout.Rows) {
	for _, o := range r.Overdue {
		rows = append(rows, layout.Row{},
			layout.Row{Label: "overdue", Text: describeOverdue(o), Tone: layout.Act},
			layout.Row{Label: "  cause", Text: o.Cause},
			layout.Row{Label: "fix", Text: o.Fix, Tone: layout.Act})
	}
	return rows
}

// describeOverdue names the policy, and says how much is overdue and since when.
func describeOverdue(o result.Overdue) string {
	text := o.Policy + " is not met" + countClause(" in %s", o.Files, "data file")
	if !o.Since.IsZero() {
		text += ", since " + o.Since.UTC().Format(time.DateOnly)
	}
	return text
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
