package report

import (
	"fmt"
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
	case s.Step == result.StepExpire || s.Step == result.StepOrphans:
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

// WithPlanCaveat extends the reason of a dry run's step if an earlier step would change the table.
func WithPlanCaveat(reason string, earlier []result.Step) string {
	for _, rep := range earlier {
		if rep.Status == outcome.Planned {
			return strings.TrimPrefix(reason+"; the plan may change after "+rep.Step+" has run", "; ")
		}
	}
	return reason
}

// TableError returns the message of an error for a place that already names the table.
func TableError(table string, err error) string {
	return strings.Replace(strings.TrimPrefix(err.Error(), table+": "), "load table "+table+": ", "load table: ", 1)
}
