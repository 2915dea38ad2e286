// Package parallel runs tasks concurrently, within limits on their number and their memory.
package parallel

import (
	"context"
	"fmt"
	"path"
	"runtime"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Requests is the number of concurrent small requests that hides the latency of an object store. It
// does not depend on the number of CPUs. Callers need not coordinate, because package store limits the
// requests of the whole process. Each caller must still bound the memory of its responses.
const Requests = 64

// ForEach calls do with every item and its index. It starts the calls in order, on at most limit goroutines.
// The first error cancels the context of the other calls and is returned. Once ctx has ended, no further
// call starts. A panic is returned as a PanicError.
func ForEach[T any](ctx context.Context, limit int, items []T, do func(ctx context.Context, i int, item T) error) error {
	var next atomic.Int64
	workers, ctx := errgroup.WithContext(ctx)
	for range min(max(1, limit), len(items)) {
		workers.Go(func() (err error) {
			defer Recover(&err)
			for {
				i := int(next.Add(1) - 1)
				if i >= len(items) {
					return nil
				}
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				if err := do(ctx, i, items[i]); err != nil {
					return err
				}
			}
		})
	}
	return workers.Wait() //nolint:wrapcheck // The callback adds the context.
}

// Range is the indexes [From, To).
type Range struct{ From, To int }

// Divide divides n indexes evenly into the given number of ranges, but at least one, and at most n.
func Divide(n, parts int) []Range {
	ranges := make([]Range, min(n, max(1, parts)))
	for i := range ranges {
		ranges[i] = Range{From: i * n / len(ranges), To: (i + 1) * n / len(ranges)}
	}
	return ranges
}

// PanicError is a recovered panic. Libraries panic on some corrupt input, which must not end the process.
type PanicError struct {
	Value any
	// Where names the function and the line that panicked.
	Where string
}

// Error implements error.
func (e *PanicError) Error() string {
	return fmt.Sprintf("internal error in %s: %v; this is a bug, which a corrupt file may have triggered", e.Where, e.Value)
}

// Recover replaces *err with a PanicError if the goroutine is panicking. It must be deferred directly.
func Recover(err *error) {
	value := recover()
	if value == nil {
		return
	}

	callers := make([]uintptr, 16)
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers)])
	frame, more := frames.Next()
	for more && strings.HasPrefix(frame.Function, "runtime.") {
		frame, more = frames.Next()
	}
	*err = &PanicError{Value: value, Where: fmt.Sprintf("%s (%s:%d)", frame.Function, path.Base(frame.File), frame.Line)}
}
