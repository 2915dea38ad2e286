package runner

import (
	"slices"

	"compactor/internal/report"
)

// soleCause returns the value of result.Table.Cause for the errors of a table.
func soleCause(errs []error) string {
	var causes []string
	for _, err := range errs {
		if err != nil {
			causes = append(causes, report.CauseOf(err))
		}
	}

	if len(slices.Compact(causes)) != 1 {
		return ""
	}
	return causes[0]
}

// recordCause remembers the cause of a failure, and reports whether it is new in this run.
func (r *Runner) recordCause(err error) (isNew bool) {
	cause := report.CauseOf(err)
	if cause == "" {
		return true
	}
	_, seen := r.causes.LoadOrStore(cause, true)
	return !seen
}
