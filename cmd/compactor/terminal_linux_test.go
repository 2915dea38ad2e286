package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"compactor/internal/testing/tabletest"
	"compactor/pkg/claim"
)

// openTerminal opens a pseudo-terminal. The test uses ptmx, and the command under test uses tty.
func openTerminal(t *testing.T) (ptmx, tty *os.File) {
	t.Helper()
	ptmx, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = ptmx.Close() })

	require.NoError(t, unix.IoctlSetPointerInt(int(ptmx.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(ptmx.Fd()), unix.TIOCGPTN)
	require.NoError(t, err)
	tty, err = os.OpenFile(filepath.Join("/dev/pts", fmt.Sprint(n)), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = tty.Close() })
	return ptmx, tty
}

// terminal is a pseudoterminal that records its output.
type terminal struct {
	tty    *os.File
	input  *os.File // Writes simulate keyboard input.
	output *lockedBuffer
}

func newTerminal(t *testing.T, columns uint16) *terminal {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	require.NoError(t, err)
	master := os.NewFile(uintptr(fd), "/dev/ptmx")
	require.NoError(t, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	require.NoError(t, err)
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	require.NoError(t, unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}))

	term := &terminal{tty: tty, input: master, output: &lockedBuffer{}}
	readDone := make(chan struct{})
	go func() {
		defer close(readDone)
		buf := make([]byte, 4096)
		for {
			n, err := master.Read(buf)
			_, _ = term.output.Write(buf[:n]) // Buffer writes never fail.
			if err != nil {
				return // The other side is closed.
			}
		}
	}()

	t.Cleanup(func() {
		_ = tty.Close() // It may already be closed.
		<-readDone
		_ = master.Close() // There is nothing to flush.
	})
	return term
}

// startOnTerminal starts compactor with term as its controlling terminal and stderr.
func (f *fixture) startOnTerminal(term *terminal, env []string, args ...string) *process {
	f.t.Helper()
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(append(os.Environ(), runMainEnv+"=1", "TERM=xterm"), env...)
	for k, v := range f.env {
		cmd.Env = append(cmd.Env, k+"="+v)
	}

	p := &process{t: f.t, cmd: cmd, stdout: &lockedBuffer{}, stderr: term.output, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = p.stdout, term.tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: 2}
	p.start()
	return p
}

// Progress lines fit the terminal and are redrawn in place. TERM=dumb and --quiet disable them.
func TestTerminal_ShowsProgress(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	held, err := f.openClaimer().Acquire(t.Context(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	const columns = 60
	interactive, dumb, quiet := newTerminal(t, columns), newTerminal(t, columns), newTerminal(t, columns)
	args := []string{"compact", "--config", f.config, "--log-level", "warn", f.name()}
	a := f.startOnTerminal(interactive, []string{"NO_COLOR=1"}, args...)
	b := f.startOnTerminal(dumb, []string{"TERM=dumb"}, args...)
	c := f.startOnTerminal(quiet, nil, append(args, "--quiet")...)
	wantName := visiblePrefix(f.name(), columns)
	require.Eventually(t, func() bool {
		return strings.Contains(interactive.output.String(), "waiting for the claim, held by writer@test")
	}, time.Minute, 10*time.Millisecond, "drawn: %q", interactive.output)
	require.NoError(t, held.Release(t.Context()))
	for _, p := range []*process{a, b, c} {
		require.Equal(t, 0, p.wait(time.Minute), p.stderr.String())
	}

	// The terminal's output is read concurrently, and may lag behind the exit.
	require.Eventually(t, func() bool {
		return strings.HasSuffix(interactive.output.String(), "\x1b[J")
	}, time.Minute, 10*time.Millisecond, "the progress lines are erased: %q", interactive.output)

	output := interactive.output.String()
	require.Contains(t, output, wantName)
	require.Regexp(t, `\d KiB downloaded, \d.* uploaded`, output)
	require.Contains(t, output, "\x1b[2A\x1b[J", "progress must be redrawn in place")
	require.NotContains(t, output, "\x1b[3", "the output must have no colors")
	for line := range strings.SplitSeq(strings.ReplaceAll(output, "\x1b[J", "\r"), "\n") {
		line = strings.TrimRight(line, "\r")
		line = line[strings.LastIndexByte(line, '\r')+1:]
		require.Less(t, len([]rune(line)), columns, "%q", line)
	}

	for _, silent := range []*terminal{dumb, quiet} {
		require.NotContains(t, silent.output.String(), "\x1b[1A")
		require.NotContains(t, silent.output.String(), "waiting for the claim")
	}
}

// Like ssh, a command may prompt on the terminal even if its stdin is redirected.
func TestClaimExec_CommandReadsTerminal(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	term := newTerminal(t, 80)

	p := f.startOnTerminal(term, nil, f.execArgs(nil, "sh", "-c", "echo ready; read answer </dev/tty; echo $answer")...)
	p.awaitOutput("ready")
	_, err := term.input.WriteString("yes\n")
	require.NoError(t, err)

	require.Equal(t, 0, p.wait(30*time.Second))
	require.Equal(t, "ready\nyes\n", p.stdout.String())
}

// visiblePrefix returns a prefix of name that survives truncation on a narrow terminal.
func visiblePrefix(name string, columns int) string { return name[:min(len(name), columns/8)] }

func TestTerminal_CountsTables(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.create()
	f.ident = []string{f.lake.Namespace, "busy"}
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	held, err := f.openClaimer().Acquire(t.Context(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	screen := newTerminal(t, 200)
	p := f.startOnTerminal(screen, nil, "compact", "--config", f.config, f.lake.Namespace+".*")
	require.Eventually(t, func() bool {
		_, waiting, _ := strings.Cut(screen.output.String(), "waiting for the claim")
		return strings.Contains(waiting, "table 2 of 2, ")
	}, time.Minute, 10*time.Millisecond, "drawn: %q", screen.output)
	require.NoError(t, held.Release(t.Context()))
	require.Equal(t, 0, p.wait(time.Minute), p.stderr.String())
}
