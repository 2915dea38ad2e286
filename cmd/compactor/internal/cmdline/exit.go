package cmdline

import (
	"errors"
	"strconv"

	"compactor/internal/outcome"
	"compactor/internal/runner"
)

// ExitCode returns the process exit code for err.
func ExitCode(err error) int {
	if s, ok := errors.AsType[*ExitError](err); ok {
		return s.Code
	}
	return outcome.Of(runner.ClassifyClaimError(err)).ExitCode
}

// ReportedError was already shown to the user as part of the report.
type ReportedError struct{ Err error }

func (e *ReportedError) Error() string { return e.Err.Error() }
func (e *ReportedError) Unwrap() error { return e.Err }

// WasReported reports whether err wraps a ReportedError.
func WasReported(err error) bool {
	var r *ReportedError
	return errors.As(err, &r)
}

// ExitError is an error that carries the exit code of `claim exec`.
type ExitError struct {
	Code int
	Err  error // nil if Code is the command's own exit status
}

func (e *ExitError) Error() string {
	if e.Err == nil {
		return "command ended with status " + strconv.Itoa(e.Code)
	}
	return e.Err.Error()
}

func (e *ExitError) Unwrap() error { return e.Err }
