package report

import (
	"errors"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/catalog/rest"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
)

// CauseOf returns a key that is equal for failures with the same cause, such as a wrong secret, although
// their messages name different files and requests. It returns "" if the cause is unknown.
func CauseOf(err error) string {
	// The catalog and the object store attach one remedy to each cause that they recognize.
	remediable, ok := errors.AsType[interface {
		error
		Remedy() string
	}](err)

	switch {
	case ok && remediable.Remedy() != "":
		return remediable.Remedy()
	case store.IsStoreWideError(err):
		return "the object store failed"
	case errors.Is(err, rest.ErrServerError), errors.Is(err, rest.ErrServiceUnavailable):
		return "the catalog failed"
	}
	return ""
}

// sharedCause returns the cause of a table's failure if that is all there is to say about the table, and otherwise "".
func sharedCause(t result.Table) string {
	hasDetails := slices.ContainsFunc(t.Steps, func(s result.Step) bool {
		didWork := len(s.Rounds) > 0 || s.Status == outcome.Done || s.Status == outcome.Partial || s.Status == outcome.Planned
		return didWork || hasProblems(s)
	})
	if t.ExitCode == 0 || hasDetails {
		return ""
	}
	return t.Cause
}

// extractRemarks returns a copy of the tables without their remarks, and the remarks: the notes of steps, caveats about the
// setup, and the reasons why steps do not apply. The notes on overdue rows stay, because they have the remedy.
func extractRemarks(tables []result.Table) (stripped []result.Table, remarks []remark) {
	for _, t := range tables {
		t.Steps = slices.Clone(t.Steps)
		for i, s := range t.Steps {
			if len(s.Overdue) == 0 {
				for _, note := range s.Notes {
					remarks = append(remarks, remark{table: t.Table, label: "Note", text: note})
				}
				s.Notes = nil
			}

			// The report of an idle run omits the reasons of its steps, and so their caveats.
			if separator, caveat := setupCaveat(s); caveat != "" && (len(t.Steps) == 1 || !t.FoundNoWork()) {
				remarks = append(remarks, remark{table: t.Table, label: "Note", text: caveat})
				s.Reason = strings.Replace(s.Reason, separator+caveat, "", 1)
			}

			if s.IsNotApplicable() && !hasProblems(s) {
				remarks = append(remarks, remark{table: t.Table, label: "Skipped", text: s.Reason})
				s.Reason = string(s.Limitation)
				s.Skipped = nil // At most the reason again.
			}
			t.Steps[i] = s
		}
		stripped = append(stripped, t)
	}
	return stripped, remarks
}

// setupCaveat returns the part of a step's reason that describes the object store or the catalog rather than
// the table, if there is one, and the separator before it.
func setupCaveat(s result.Step) (separator, caveat string) {
	switch {
	case s.Orphans != nil && s.Orphans.UploadErr != nil:
		return "; ", describeUploadError(s.Orphans.UploadErr)
	case s.Expire != nil && s.Expire.Files.LeftCode == result.LeftDeletesDisabled:
		return ": ", leftReason(s)
	}
	return "", ""
}
