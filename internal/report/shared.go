package report

import (
	"errors"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/catalog/rest"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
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

// groupBy groups the items with equal keys, in order of appearance. An item with the zero key stays alone.
func groupBy[T any, K comparable](items []T, keyOf func(T) K) (groups [][]T) {
	var none K
	index := map[K]int{}
	for _, item := range items {
		key := keyOf(item)
		if i, ok := index[key]; ok && key != none {
			groups[i] = append(groups[i], item)
			continue
		}
		index[key] = len(groups)
		groups = append(groups, []T{item})
	}
	return groups
}

// sameCause names the tables that failed like the table that was just described.
func sameCause[T any](tables []T, nameOf func(T) string) string {
	var names []string
	for _, t := range tables {
		names = append(names, nameOf(t))
	}
	return "the same cause affects " + textfmt.Count(len(names), "more table") + ": " + textfmt.JoinTruncated(names)
}

// failureKey is equal for tables that one entry of the summary can describe.
type failureKey struct {
	cause    string
	exitCode int
}

// failureKeyOf returns the zero key unless the cause of its failure is all there is to say about a table.
func failureKeyOf(t result.Table) failureKey {
	hasDetails := slices.ContainsFunc(t.Steps, func(s result.Step) bool {
		didWork := len(s.Rounds) > 0 || s.Status == outcome.Done || s.Status == outcome.Partial || s.Status == outcome.Planned
		return didWork || hasProblems(s)
	})
	if t.Cause == "" || t.ExitCode == 0 || hasDetails {
		return failureKey{}
	}
	return failureKey{cause: t.Cause, exitCode: t.ExitCode}
}

// remark is a step's note, a caveat about the setup, or the reason why a step does not apply.
type remark struct{ table, label, text string }

// extractRemarks returns a copy of the tables without their remarks, and the remarks.
func extractRemarks(tables []result.Table) (stripped []result.Table, remarks []remark) {
	for _, t := range tables {
		t.Steps = slices.Clone(t.Steps)
		for i, s := range t.Steps {
			for _, note := range s.Notes {
				remarks = append(remarks, remark{table: t.Table, label: "Note", text: note})
			}
			s.Notes = nil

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

// formatRemarks writes each distinct remark once, with the tables that it concerns.
func formatRemarks(remarks []remark, width int) string {
	var b strings.Builder
	for _, group := range groupBy(remarks, func(r remark) string { return r.text }) {
		b.WriteString(hangingIndent(group[0].label+": ", tablesOf(group)+": "+group[0].text, width))
	}
	return b.String()
}

// tablesOf names the tables of some remarks, up to a limit.
func tablesOf(remarks []remark) string {
	var names []string
	for _, r := range remarks {
		names = append(names, r.table)
	}
	return textfmt.JoinTruncated(slices.Compact(names))
}
