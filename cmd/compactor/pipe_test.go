package main

import (
	"bytes"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// brokenPipe returns the write end of a pipe whose read end is closed.
func brokenPipe(t *testing.T) *os.File {
	t.Helper()
	r, w, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, r.Close())
	t.Cleanup(func() { require.NoError(t, w.Close()) })
	return w
}

// The run completes even if the reader of stdout or stderr exits.
func TestBrokenPipe_DoesNotAbortRun(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
	before := tabletest.Rows(t, tbl)
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(os.Args[0], args...)
		cmd.Env = append(os.Environ(), runMainEnv+"=1")
		for k, v := range f.env {
			cmd.Env = append(cmd.Env, k+"="+v)
		}
		return cmd
	}

	var stdout, stderr bytes.Buffer
	cmd := command(f.compactArgs("--log-level", "debug")...)
	cmd.Stdout, cmd.Stderr = &stdout, brokenPipe(t)
	require.NoError(t, cmd.Run(), "with stderr closed: %s", stdout.String())
	require.Equal(t, before, tabletest.Rows(t, f.load()))

	cmd = command(f.compactArgs("--rewrite-all")...)
	cmd.Stdout, cmd.Stderr = brokenPipe(t), &stderr
	require.Error(t, cmd.Run())
	require.Equal(t, 1, cmd.ProcessState.ExitCode(), "compactor must exit normally, not from SIGPIPE: %s", stderr.String())
	require.Contains(t, stderr.String(), "broken pipe")
	require.Equal(t, before, tabletest.Rows(t, f.load()))

	// A child of claim exec keeps the default SIGPIPE behavior.
	require.Equal(t, 128+13, f.compactor(f.execArgs(nil, "sh", "-c", "kill -PIPE $$")...).code)
}
