// Package outcome classifies how work ends. One table relates each class of error to its status in
// reports, its exit code and its severity. Code that reacts to an error asks this package for the
// class, and never compares messages or exit codes.
package outcome

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"syscall"
)

// Classes of errors. An error joins a class by wrapping one of them.
var (
	// ErrIntegrity means that an integrity check failed. The round committed nothing.
	ErrIntegrity = errors.New("integrity check failed")
	// ErrAmbiguous means that the commit may or may not have been applied. Its files are kept.
	ErrAmbiguous = errors.New("outcome of the commit is unknown")
	// ErrConflict means that the commit conflicted although the claim was held, so some writer does not
	// use the claim.
	ErrConflict = errors.New("conflict under a held claim")
	// ErrClaimLost means that the claim was lost before the commit was sent.
	ErrClaimLost = errors.New("claim lost")
	// ErrStopped means that the step's context ended, for example because of a [Signal].
	ErrStopped = errors.New(string(Stopped))
	// ErrBroken means that a table has missing or corrupt files, or wrong metadata.
	ErrBroken = errors.New("the table is broken")
	// ErrClaimHeld means that acquiring the claim timed out.
	ErrClaimHeld = errors.New("claim held by another writer")
	// ErrUsage means that the command line, the configuration or the setup of a server is invalid.
	ErrUsage = errors.New("invalid usage or configuration")
	// ErrSkipped means that the table, or every group in it, was left unchanged for the reason given.
	ErrSkipped = errors.New(string(Skipped))
	// ErrPartial means that some work was skipped or failed, and the rest was done.
	ErrPartial = errors.New("partly done")
	// ErrOverdue means that an intact table has rows that its retention policy should have removed.
	ErrOverdue = errors.New("a retention policy is not met")
)

// Signal is the cancellation cause of a context that a signal canceled.
type Signal syscall.Signal

// Error names the signal.
func (s Signal) Error() string { return fmt.Sprintf("received %s", syscall.Signal(s)) }

// Status is the outcome of a step or a table, as reports and metrics spell it.
type Status string

// Status values.
const (
	Halt        Status = "halt"      // an integrity check failed
	Ambiguous   Status = "ambiguous" // the commit outcome is unknown
	Conflict    Status = "conflict"
	Lost        Status = "lost" // the claim was lost
	Stopped     Status = "stopped"
	Held        Status = "held" // timed out waiting for the claim
	Failed      Status = "failed"
	Skipped     Status = "skipped" // unsupported or unsafe on this table
	Partial     Status = "partial"
	Deferred    Status = "deferred" // left for the next run; not a failure
	Planned     Status = "planned"  // dry run
	Done        Status = "done"
	NothingToDo Status = "nothing-to-do"
)

// Class is one way in which work ends.
type Class struct {
	Status   Status
	ExitCode int
	Meaning  string // of the exit code, for the help; set in one class per code

	err error // nil for success and for errors of no other class
}

// classes returns all classes from most to least severe. An error belongs to the first that it wraps.
func classes() []Class {
	return []Class{
		{Halt, 12, "halt: an integrity check failed and nothing was committed; investigate before retrying", ErrIntegrity},
		{Ambiguous, 5, "ambiguous: the outcome of a commit is unknown; its files are kept", ErrAmbiguous},
		{Conflict, 4, "conflict: a writer without the claim committed first, and retries ran out or are disabled", ErrConflict},
		{Lost, 11, "lost: the claim was lost; the current round was not committed", ErrClaimLost},
		{Stopped, 143, "SIGTERM: stopped cleanly", Signal(syscall.SIGTERM)},
		{Stopped, 129, "SIGHUP: stopped cleanly", Signal(syscall.SIGHUP)},
		{Stopped, 130, "SIGINT: stopped cleanly", Signal(syscall.SIGINT)},
		{Stopped, 1, "", ErrStopped},
		{Held, 10, "held: timed out waiting for the claim; the error names the holder", ErrClaimHeld},
		{Failed, 6, "broken: a table has missing or corrupt files or wrong metadata", ErrBroken},
		{Failed, 2, "invalid usage or configuration, including PostgreSQL setup (standby, TLS, pooler, grants)", ErrUsage},
		{Failed, 1, "failed, for example because a server is unreachable; earlier commits remain", nil},
		{Skipped, 3, "", ErrSkipped},
		{Partial, 3, "partial: some tables, steps or file groups were skipped or failed; the rest succeeded", ErrPartial},
		{Partial, 7, "overdue: check has found rows that a retention policy should have removed; the table is intact", ErrOverdue},
		{Deferred, 0, "", nil},
		{Planned, 0, "", nil},
		{Done, 0, "success, or nothing to do", nil},
		{NothingToDo, 0, "", nil},
	}
}

// Of returns the class of err, which has status Done if err is nil.
func Of(err error) Class { return classes()[rank(err)] }

// rank returns the index of err's class.
func rank(err error) int {
	all := classes()
	if i := slices.IndexFunc(all, func(c Class) bool { return c.err != nil && errors.Is(err, c.err) }); i >= 0 {
		return i
	}

	fallback := Failed
	if err == nil {
		fallback = Done
	}
	return slices.IndexFunc(all, func(c Class) bool { return c.err == nil && c.Status == fallback })
}

// IsUnclassified reports whether err is an error that wraps no class.
func IsUnclassified(err error) bool { return err != nil && Of(err).err == nil }

// MostSevere returns the error that determines the exit code of a run, or nil if all are nil.
func MostSevere(errs ...error) error {
	if len(errs) == 0 {
		return nil
	}
	return slices.MinFunc(errs, func(a, b error) int { return cmp.Compare(rank(a), rank(b)) }) //nolint:wrapcheck // It is one of errs.
}

// ExitCodes returns one class for each exit code, in ascending order.
func ExitCodes() []Class {
	described := slices.DeleteFunc(classes(), func(c Class) bool { return c.Meaning == "" })
	slices.SortFunc(described, func(a, b Class) int { return cmp.Compare(a.ExitCode, b.ExitCode) })
	return described
}

// Statuses returns all statuses from most to least severe.
func Statuses() (statuses []Status) {
	for _, c := range classes() {
		statuses = append(statuses, c.Status)
	}
	return slices.Compact(statuses)
}

// Compare orders statuses from most to least severe.
func Compare(a, b Status) int {
	all := Statuses()
	return cmp.Compare(slices.Index(all, a), slices.Index(all, b))
}

// IsTerminal reports whether err describes the state of the table or its claim. Such an error keeps
// its class even if the run is also being stopped.
func IsTerminal(err error) bool { return Compare(Of(err).Status, Stopped) < 0 }

// EndsTable reports whether err rules out further steps on the table.
func EndsTable(err error) bool { return Compare(Of(err).Status, Held) <= 0 }
