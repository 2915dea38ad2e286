package main

import (
	"context"
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/outcome"
)

func TestShutdown_InterruptsStandardInput(t *testing.T) {
	for _, command := range []string{"compactor work", "compactor publish db.events"} {
		ctx, cancel := context.WithCancelCause(t.Context())
		stdin, producer := io.Pipe()
		go func() {
			_, _ = io.WriteString(producer, "{") // It returns once the command is reading.
			cancel(outcome.Signal(syscall.SIGTERM))
		}()

		err := run(ctx, cmdline.Env{
			Args: strings.Fields(command), Getenv: func(string) (string, bool) { return "", false },
			Stdin: stdin, Stdout: io.Discard, Stderr: io.Discard,
		})
		require.Equal(t, 143, cmdline.ExitCode(err), "%s: %v", command, err)
		require.NoError(t, producer.Close())
	}
}
