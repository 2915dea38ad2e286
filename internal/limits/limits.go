// Package limits bounds input that compactor does not control: table contents, its own records, replies of
// servers and local files. The limits are far above real use. Those that large tables and
// users' own input can reach are in docs/reference/limits.md.
//
// Input past a limit is not corrupt, because an engine with more memory may read it. It must therefore never be
// repaired, or treated as if it referenced no files.
package limits

import (
	"errors"
	"fmt"
)

// ErrExceeded is wrapped by every error for input that is past a limit.
var ErrExceeded = errors.New("exceeds the limit")

// Limit is an upper bound on one kind of input.
type Limit struct {
	Name   string // as errors show it, for example "local file size"
	Max    int64
	Unit   string // in the plural, for example "bytes"
	Advice string // what the operator can do, if anything
}

// Check returns an [*Error] if n is above the limit.
func (l Limit) Check(n int64) error {
	if n > l.Max {
		return &Error{Limit: l}
	}
	return nil
}

// Error reports input that is past a limit. It wraps [ErrExceeded].
type Error struct {
	Limit Limit
}

// Error names the limit.
func (e *Error) Error() string {
	message := fmt.Sprintf("%v %q of %d %s", ErrExceeded, e.Limit.Name, e.Limit.Max, e.Limit.Unit)
	if e.Limit.Advice != "" {
		message += "; " + e.Limit.Advice
	}
	return message
}

// Unwrap returns [ErrExceeded].
func (*Error) Unwrap() error { return ErrExceeded }
