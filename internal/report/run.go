package report

import (
	"fmt"
	"slices"
	"strings"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// notStartedReason explains why a run did not start a step, or returns "" for any other code.
func notStartedReason(code result.Code) string {
	switch code {
	case result.TableDisabled:
		return "table disabled by the configuration or the compactor.disabled property"
	case result.TableReadOnly:
		return "ColdFront has adopted the table read-only"
	case result.StepDisabled:
		return "not enabled"
	case result.TableDropped:
		return "the table was dropped or replaced during the run"
	default:
		return ""
	}
}

// disabledReason names the setting with which a table opts out of a step, or else how to enable the step.
func disabledReason(s result.Step) string {
	reason := notStartedReason(s.Code)
	if s.Detail != "" {
		reason = "disabled by " + s.Detail
	}
	if s.ReclaimableBytes > 0 {
		reason += "; it should free at least " + textfmt.Bytes(s.ReclaimableBytes)
	}
	switch {
	case s.Detail != "":
	case result.EffectsOf(s.Step).DeletesFiles:
		reason += "; enable it with run --" + s.Step
	default:
		reason += "; set " + s.Step + ".enabled in the policy"
	}
	return reason
}

// reclaimableByFlag returns the bytes that run --expire would free, which excludes the tables that opt out.
func reclaimableByFlag(r result.Run) (bytes int64) {
	for _, t := range r.Tables {
		for _, s := range t.Steps {
			if s.Detail == "" {
				bytes += s.ReclaimableBytes
			}
		}
	}
	return bytes
}

// Deferred returns the reason of a step that ended with err because the run has reached a limit.
func Deferred(s result.Step, err, limit error) string {
	reason := err.Error()
	if len(s.Rounds) > 0 {
		reason = fmt.Sprintf("completed %s and deferred the rest: %v", textfmt.Count(len(s.Rounds), "round"), limit)
	}
	if unfinished := len(s.Skipped) + len(s.Failed); unfinished > 0 {
		reason += fmt.Sprintf("; %d skipped or failed", unfinished)
	}
	return reason
}

// StepsNotStarted returns the reason of a table whose remaining steps were not started because of cause.
func StepsNotStarted(t result.Table, cause error) string {
	if len(t.Steps) == 0 {
		return cause.Error()
	}
	return "remaining steps not started: " + cause.Error()
}

// UnsupportedFileSystem returns the reason of a step on a table whose metadata file is at location.
func UnsupportedFileSystem(location string) string {
	return "the table is on an unsupported file system: " + location
}

// hasDependentPlans reports whether a dry run has planned a step on a table that an earlier step would change.
func hasDependentPlans(r result.Run) bool {
	return slices.ContainsFunc(r.Tables, func(t result.Table) bool {
		first := slices.IndexFunc(t.Steps, func(s result.Step) bool { return s.Status == outcome.Planned })
		return first >= 0 && slices.ContainsFunc(t.Steps[first+1:], func(s result.Step) bool { return !s.IsDisabled() })
	})
}

// describeBehind names the tables that are behind, up to a limit for each reason. It returns "" if there are none.
func describeBehind(tables []result.BehindTable) string {
	labels := map[string]string{
		result.NotReached: "not reached", result.HasOverdue: "keeps rows past their retention", result.Unfinished: "unfinished",
		result.Neglected: "not compacted until a setting changes",
	}
	var parts []string
	for _, group := range groupBy(tables, func(t result.BehindTable) string { return t.Reason }) {
		var names []string
		for _, t := range group {
			names = append(names, t.Table+countClause(" (%s)", t.Files, "file"))
		}
		parts = append(parts, labels[group[0].Reason]+": "+textfmt.JoinTruncated(names))
	}
	return strings.Join(parts, "; ")
}

// TableError returns the message of an error for a place that already names the table.
func TableError(table string, err error) string {
	return strings.Replace(strings.TrimPrefix(err.Error(), table+": "), "load table "+table+": ", "load table: ", 1)
}
