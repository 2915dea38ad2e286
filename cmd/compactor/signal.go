package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"compactor/internal/outcome"
)

// signalContext returns a context that the first SIGINT, SIGTERM or SIGHUP cancels with an
// outcome.Signal. A second signal terminates the process immediately.
//
// SIGHUP stays ignored under nohup. SIGQUIT keeps its default behavior: the process dumps its
// goroutines and exits, which closes its connections and releases any claim.
func signalContext(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}

	// Catch SIGPIPE so that a closed stdout or stderr causes a write error instead of killing the
	// process. Unlike signal.Ignore, this is not inherited by child processes.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	go func() {
		select {
		case s := <-signals:
			signal.Stop(signals)
			if sig, ok := s.(syscall.Signal); ok {
				cancel(outcome.Signal(sig))
			}
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		cancel(context.Canceled)
	}
}
