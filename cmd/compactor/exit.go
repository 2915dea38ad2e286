package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"compactor/internal/engine"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
	"compactor/pkg/maintenance"
)

// exitRule maps a class of errors to an exit code. The first matching rule wins.
type exitRule struct {
	code    int
	meaning string
	matches func(error) bool
}

func matchesAny(targets ...error) func(error) bool {
	return func(err error) bool {
		return slices.ContainsFunc(targets, func(t error) bool { return errors.Is(err, t) })
	}
}

// exitRules defines the exit codes. The help and the command reference are generated from it.
func exitRules() []exitRule {
	return []exitRule{
		{12, "halt: an integrity check failed and nothing was committed; investigate before retrying", matchesAny(maintenance.ErrIntegrity, engine.ErrIntegrity)},
		{5, "ambiguous: the outcome of a commit is unknown; no files were deleted", matchesAny(maintenance.ErrAmbiguous)},
		{4, "conflict: a writer without the claim committed first, and retries ran out or are disabled", matchesAny(maintenance.ErrConflict)},
		{11, "lost: the claim was lost; the current round was not committed", matchesAny(maintenance.ErrClaimLost, claim.ErrLost)},
		{130, "SIGINT: stopped cleanly", stoppedBy(syscall.SIGINT)},
		{143, "SIGTERM: stopped cleanly", stoppedBy(syscall.SIGTERM)},
		{129, "SIGHUP: stopped cleanly", stoppedBy(syscall.SIGHUP)},
		{6, "broken: check found, or repair left, missing or corrupt files or wrong metadata", matchesAny(maintenance.ErrBroken)},
		{10, "held: timed out waiting for the claim; the error names the holder", matchesAny(maintenance.ErrClaimHeld, claim.ErrHeld)},
		{2, "invalid usage or configuration, including PostgreSQL setup (standby, TLS, pooler, grants)", isUsageError},
		{3, "partial: some tables, steps or file groups were skipped or failed; the rest succeeded", isPartialFailure},
		{1, "failed, for example because a server is unreachable; earlier commits remain", func(err error) bool { return err != nil }},
		{0, "success, or nothing to do", func(err error) bool { return err == nil }},
	}
}

// exitFailed is the code of errors that no other rule matches.
const exitFailed = 1

// exitCode returns the process exit code for err.
func exitCode(err error) int {
	if s, ok := errors.AsType[*exitCodeError](err); ok {
		return s.code
	}
	for _, r := range exitRules() {
		if r.matches(err) {
			return r.code
		}
	}
	return exitFailed
}

// withCancelCause adds the cause of ctx's cancellation to an unclassified error, so that a failure
// caused by a signal exits with the signal's code.
func withCancelCause(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil || exitCode(err) != exitFailed {
		return err
	}
	return fmt.Errorf("%w: %w", context.Cause(ctx), err)
}

// exitCodesBySeverity lists the exit codes from most to least severe.
var exitCodesBySeverity = [...]int{12, 5, 4, 11, 143, 129, 130, 6, 10, 2, 1, 3, 0}

// mostSevere returns the error that determines the exit code of a run.
func mostSevere(errs []error) error {
	for _, code := range exitCodesBySeverity {
		for _, err := range errs {
			if err != nil && exitCode(err) == code {
				return err
			}
		}
	}
	return nil
}

func stoppedBy(signal syscall.Signal) func(error) bool {
	return func(err error) bool {
		var s *signalError
		return errors.As(err, &s) && s.signal == signal
	}
}

// usageError indicates an invalid command line or configuration.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error {
	return &usageError{fmt.Errorf(format, args...)}
}

func isUsageError(err error) bool {
	var u *usageError
	var s *claim.SetupError
	var check *bakery.CheckError
	var found *findingsError
	return errors.As(err, &u) || errors.As(err, &s) || errors.As(err, &check) || errors.As(err, &found) && found.errors > 0 ||
		matchesAny(bakery.ErrInvalidPlan, bakery.ErrStillMember, bakery.ErrNewerSchema)(err)
}

func isPartialFailure(err error) bool {
	var found *findingsError // Findings with errors match isUsageError first, so these are warnings.
	return matchesAny(maintenance.ErrPartial, maintenance.ErrSkipped)(err) || errors.As(err, &found)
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
	for _, r := range slices.SortedFunc(slices.Values(exitRules()), func(a, b exitRule) int { return a.code - b.code }) {
		text += fmt.Sprintf("%4d  %s\n", r.code, r.meaning)
	}
	return text
}
