package store

import (
	"context"
	"errors"
	"time"
)

// cleanupTimeout limits cleanup that continues after cancellation.
const cleanupTimeout = 30 * time.Second

// CleanupContext returns a context that ignores the cancellation of ctx and ends after 30 seconds.
func CleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

// TryDelete is like DeleteFiles, but returns only the failures.
func (f *FS) TryDelete(ctx context.Context, paths []string) []DeleteFailure {
	_, err := f.DeleteFiles(ctx, paths)
	if deleteErr, ok := errors.AsType[*DeleteError](err); ok {
		return deleteErr.Failed
	}
	return nil
}
