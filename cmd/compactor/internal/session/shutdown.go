package session

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/outcome"
)

// shutdownTimeout bounds all object store requests after a signal, because the timeouts of individual
// cleanups add up. It leaves a commit in flight 30 s to finish and 20 s to be resolved.
const shutdownTimeout = 50 * time.Second

// watchShutdown logs the signal that cancels ctx, and returns a context that ends shutdownTimeout
// later. Calling stop ends that context and waits for the log.
func watchShutdown(ctx context.Context, log zerolog.Logger) (lifetime context.Context, stop func()) {
	lifetime, end := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})

	go func() {
		defer close(done)
		select {
		case <-ctx.Done():
		case <-lifetime.Done():
		}
		received, ok := errors.AsType[outcome.Signal](context.Cause(ctx))
		if !ok {
			return
		}

		log.Warn().Stringer("signal", syscall.Signal(received)).Msg("stopping; a second signal skips the cleanup")
		select {
		case <-time.After(shutdownTimeout):
			log.Warn().Msg("cleanup timed out; a later orphans run deletes the remaining files")
			end()
		case <-lifetime.Done():
		}
	}()

	return lifetime, func() {
		end()
		<-done
	}
}
