package outcome

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// classifiedError combines an error with its class and, if known, its root cause, such as a signal or a
// lost claim. errors.Is and errors.As match all three. The message is one line, for reports and logs.
type classifiedError struct{ class, cause, err error }

// WithClass adds a class and, if known, a root cause to err. Either cause or err may be nil.
func WithClass(class, cause, err error) error {
	return classifiedError{class: class, cause: cause, err: err}
}

func (e classifiedError) Error() string {
	msg := OneLine(e.class)
	if e.cause != nil {
		msg += ": " + OneLine(e.cause)
	}

	// An error that merely results from the cancellation adds nothing to the cause.
	redundant := e.cause != nil && (errors.Is(e.err, e.cause) || errors.Is(e.err, context.Canceled))
	if e.err != nil && !redundant {
		msg += ": " + OneLine(e.err)
	}
	return msg
}

func (e classifiedError) Unwrap() error { return errors.Join(e.class, e.cause, e.err) }

// Message returns err's message without the ErrSkipped suffix, which only repeats the status.
func Message(err error) string { return strings.TrimSuffix(err.Error(), ": "+ErrSkipped.Error()) }

// OneLine returns err's message with line breaks replaced by semicolons.
func OneLine(err error) string {
	return strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; ")
}

// Mark adds a class to err without changing its message.
func Mark(class, err error) error { return &markedError{class, err} }

type markedError struct{ class, err error }

func (e *markedError) Error() string   { return e.err.Error() }
func (e *markedError) Unwrap() []error { return []error{e.class, e.err} }

// Usagef formats an error of class ErrUsage.
func Usagef(format string, args ...any) error { return Mark(ErrUsage, fmt.Errorf(format, args...)) }

// WithCancelCause adds the cause of ctx's cancellation to an unclassified error, so that a failure
// caused by a signal exits with the signal's code.
func WithCancelCause(ctx context.Context, err error) error {
	if ctx.Err() == nil || !IsUnclassified(err) {
		return err
	}
	return fmt.Errorf("%w: %w", context.Cause(ctx), err)
}
