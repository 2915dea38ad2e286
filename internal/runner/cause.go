package runner

import (
	"slices"

	"compactor/internal/report"
)

// soleCause returns the cause that all of errs share, in the form in which report.CauseOf returns it. The report uses
// it to group tables that failed for the same reason, such as a wrong secret. It ignores nil errors, and returns "" if
// there is no error, or if the causes differ or are unknown.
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

// recordCause remembers the cause of a step's failure, and reports whether the run sees that cause for the first time.
// The caller logs only new causes, so that one wrong secret is not logged for every table. An unknown cause always
// counts as new.
func (r *Runner) recordCause(err error) (isNew bool) {
	cause := report.CauseOf(err)
	if cause == "" {
		return true
	}
	_, seen := r.causes.LoadOrStore(cause, true)
	return !seen
}

// wasWarned reports whether an earlier call of this run has had the same subject, which must be comparable.
func (r *Runner) wasWarned(subject any) bool {
	_, seen := r.warned.LoadOrStore(subject, true)
	return seen
}
