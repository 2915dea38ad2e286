package report

import (
	"fmt"
	"strings"

	"compactor/internal/check"
	"compactor/internal/redact"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// CheckedTable is the outcome of checking a table. If Err is set, the report has only the table's name.
type CheckedTable struct {
	Report check.Report
	Err    error
}

// FormatChecks returns the text report of the check command. Of the tables that could not be checked
// for the same cause, it describes the first and names the others.
func FormatChecks(tables []CheckedTable, opts TextOptions) string {
	causeOf := func(t CheckedTable) string {
		if opts.Verbose {
			return ""
		}
		return CauseOf(t.obstacle())
	}

	var sections []string
	for _, group := range groupBy(tables, causeOf) {
		first := group[0]
		if opts.Quiet && first.Report.Status == check.Intact {
			continue
		}

		var text string
		if first.Err == nil && len(group) == 1 {
			text = first.Report.Text(opts.Verbose)
		} else {
			message := tablename.EscapeAndJoinLines(redact.String(first.obstacle().Error()))
			text = fmt.Sprintf("%s: could not check: %s\n", first.Report.Table, message)
		}
		if len(group) > 1 {
			text += hangingIndent("  ", sameCause(group[1:], func(t CheckedTable) string { return t.Report.Table }), opts.Width)
		}
		sections = append(sections, text)
	}
	return strings.Join(sections, "\n")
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
