package main

import (
	"context"
	"io"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
)

func TestShutdown_LogsSignalAndBoundsCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		ctx, cancel := context.WithCancelCause(t.Context())
		lifetime, stop := watchShutdown(ctx, zerolog.New(&log))
		defer stop()
		<-time.After(time.Hour) // The time is virtual.

		signaled := time.Now()
		cancel(outcome.Signal(syscall.SIGTERM))
		<-lifetime.Done()
		require.Equal(t, shutdownTimeout, time.Since(signaled))
		require.Contains(t, log.String(), `"signal":"terminated"`)
	})
}

func TestShutdown_InterruptsStandardInput(t *testing.T) {
	for _, command := range []string{"compactor work", "compactor publish db.events"} {
		ctx, cancel := context.WithCancelCause(t.Context())
		stdin, producer := io.Pipe()
		go func() {
			_, _ = io.WriteString(producer, "{") // It returns once the command is reading.
			cancel(outcome.Signal(syscall.SIGTERM))
		}()

		err := run(ctx, environment{
			args: strings.Fields(command), getenv: func(string) (string, bool) { return "", false },
			stdin: stdin, stdout: io.Discard, stderr: io.Discard,
		})
		require.Equal(t, 143, exitCode(err), "%s: %v", command, err)
		require.NoError(t, producer.Close())
	}
}
