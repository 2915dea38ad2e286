package session

import (
	"context"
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
