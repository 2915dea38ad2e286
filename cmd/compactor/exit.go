package main

import (
	"errors"
	"fmt"

	"compactor/internal/outcome"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
)

// exitCode returns the process exit code for err.
func exitCode(err error) int {
	if s, ok := errors.AsType[*exitCodeError](err); ok {
		return s.code
	}
	return outcome.Of(classifyClaimError(err)).ExitCode
}

// classifyClaimError adds a class to an error of package claim, which is independent of package outcome.
func classifyClaimError(err error) error {
	_, isSetup := errors.AsType[*claim.SetupError](err)
	_, isCheck := errors.AsType[*bakery.CheckError](err)
	isInvalidChange := errors.Is(err, bakery.ErrInvalidPlan) || errors.Is(err, bakery.ErrStillMember) || errors.Is(err, bakery.ErrNewerSchema)

	switch {
	case errors.Is(err, claim.ErrLost):
		return outcome.Mark(outcome.ErrClaimLost, err)
	case errors.Is(err, claim.ErrHeld):
		return outcome.Mark(outcome.ErrClaimHeld, err)
	case isSetup || isCheck || isInvalidChange:
		return outcome.Mark(outcome.ErrUsage, err)
	}
	return err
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
