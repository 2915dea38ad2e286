package main

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

func TestRun_TerminalOutput(t *testing.T) {
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), []string{"db", "events"}, tabletest.Schema())

	// screen runs a command on a terminal. stdout, if not nil, redirects the report.
	screen := func(stdout io.Writer, args ...string) string {
		term := newTerminal(t, 80)
		if stdout == nil {
			stdout = term.tty
		}
		_ = run(t.Context(), cmdline.Env{ // The report contains any error.
			Args:   append([]string{"compactor", "compact", "-c", config, "db.events"}, args...),
			Getenv: func(string) (string, bool) { return "", false }, Stdout: stdout, Stderr: term.tty,
		})

		_, err := term.tty.WriteString("END\n")
		require.NoError(t, err)
		require.Eventually(t, func() bool { return strings.Contains(term.output.String(), "END") }, time.Minute, time.Millisecond)
		return term.output.String()
	}

	concise := screen(nil)
	require.Contains(t, concise, "Total: ")
	require.NotContains(t, concise, "run_id")
	require.NotContains(t, concise, "step finished")
	require.Contains(t, screen(nil, "--log-level", "debug"), "step finished")

	require.Equal(t, 1, strings.Count(screen(nil, "--where", "nope = 1"), "--where"), "an error is shown once")
	require.Contains(t, screen(&bytes.Buffer{}, "--where", "nope = 1"), "--where", "an error is logged if the report is redirected")
}
