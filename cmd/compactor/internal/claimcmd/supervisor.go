package claimcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"compactor/cmd/compactor/internal/cmdline"
)

// supervisor runs a command and stops it if the claim is lost.
type supervisor struct {
	cmd   *exec.Cmd
	grace time.Duration
	// ownGroup starts the command in its own process group, so that signals also reach its
	// children. It is false on a terminal, where job control manages process groups.
	ownGroup bool
	log      zerolog.Logger
}

// inForeground reports whether this process is in its terminal's foreground process group, even if
// standard input is redirected. A command in a separate group that read from the terminal, for
// example to prompt for a password, would be suspended while holding the claim.
func inForeground() bool {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	defer func() { _ = tty.Close() }() // Nothing was written.

	group, err := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp()
}

// waitResult holds the result of exec.Cmd.Wait.
type waitResult struct{ err error }

// forwardedSignals returns the signals to forward, excluding any that this process ignores.
func forwardedSignals() []os.Signal {
	return slices.DeleteFunc([]os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2}, signal.Ignored)
}

// run starts the command, forwards signals to it and returns its exit status. If claimCtx is
// canceled first, run terminates the command and returns the cause. If the command cannot be
// started, the error is a *ExitError.
func (s *supervisor) run(claimCtx context.Context, signals <-chan os.Signal) (status int, err error) {
	exited, err := s.start()
	if err != nil {
		return 0, &cmdline.ExitError{Code: exitCannotStart, Err: fmt.Errorf("start command: %w", err)}
	}

	for {
		select {
		case e := <-exited:
			return s.status(e.err)
		case received := <-signals:
			s.forward(received)
		case <-claimCtx.Done():
			s.terminate(exited, signals)
			return 0, fmt.Errorf("command was terminated: %w", context.Cause(claimCtx))
		}
	}
}

// start starts the command from an OS thread that lives until the command exits, because Linux sends
// the parent-death signal when the creating thread exits.
func (s *supervisor) start() (exited <-chan waitResult, err error) {
	s.cmd.SysProcAttr = childProcAttr(s.ownGroup)
	started := make(chan error)
	done := make(chan waitResult, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := s.cmd.Start()
		started <- err
		if err == nil {
			done <- waitResult{s.cmd.Wait()}
		}
	}()
	return done, <-started
}

// forward sends a signal to the command. On a terminal it skips SIGINT and SIGQUIT, which the
// terminal has already delivered to the whole process group.
func (s *supervisor) forward(received os.Signal) {
	sig, ok := received.(syscall.Signal)
	sentByTerminal := !s.ownGroup && (sig == syscall.SIGINT || sig == syscall.SIGQUIT)
	if !ok || sentByTerminal {
		return
	}

	s.log.Debug().Str("signal", sig.String()).Msg("forwarding signal to the command")
	s.kill(sig)
}

// kill signals the command, or its whole process group if it has its own. It does nothing if the
// command has already exited.
func (s *supervisor) kill(sig syscall.Signal) {
	pid := s.cmd.Process.Pid
	if s.ownGroup {
		pid = -pid
	}
	if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		s.log.Warn().Err(err).Str("signal", sig.String()).Msg("failed to signal the command")
	}
}

// terminate sends SIGTERM and, after the grace period, SIGKILL. It also kills any processes left in
// the command's group. Incoming signals are discarded while it waits.
func (s *supervisor) terminate(exited <-chan waitResult, signals <-chan os.Signal) {
	s.log.Error().Stringer("grace", s.grace).Msg("claim lost; sending SIGTERM to the command")
	s.kill(syscall.SIGTERM)
	s.kill(syscall.SIGCONT)

	graceTimer := time.NewTimer(s.grace)
	defer graceTimer.Stop()
	for {
		select {
		case <-exited:
			// A process group's ID is not reused while the group has members.
			if s.ownGroup {
				s.kill(syscall.SIGKILL)
			}
			return
		case <-signals:
		case <-graceTimer.C:
			s.log.Error().Msg("grace period expired; sending SIGKILL to the command")
			s.kill(syscall.SIGKILL)
			<-exited
			return
		}
	}
}

// status converts the result of Wait to the exit status that a shell would report.
func (s *supervisor) status(err error) (int, error) {
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return 0, fmt.Errorf("wait for command: %w", err)
	}

	if w, ok := s.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && w.Signaled() {
		const signalExitBase = 128
		return signalExitBase + int(w.Signal()), nil
	}
	return s.cmd.ProcessState.ExitCode(), nil
}
