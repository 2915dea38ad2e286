package main

import (
	"errors"
	"fmt"

	"compactor/internal/outcome"
	"compactor/internal/runner"
)

// exitCode returns the process exit code for err.
func exitCode(err error) int {
	if s, ok := errors.AsType[*exitCodeError](err); ok {
		return s.code
	}
	return outcome.Of(runner.ClassifyClaimError(err)).ExitCode
}

// reportedError was already shown to the user as part of the report.
type reportedError struct{ err error }

func (e *reportedError) Error() string { return e.err.Error() }
func (e *reportedError) Unwrap() error { return e.err }

func wasReported(err error) bool {
	var r *reportedError
	return errors.As(err, &r)
}

// formatExitCodes formats the exit codes for the help, in ascending order.
func formatExitCodes() string {
	text := ""
	for _, c := range outcome.ExitCodes() {
		text += fmt.Sprintf("%4d  %s\n", c.ExitCode, c.Meaning)
	}
	return text
}
