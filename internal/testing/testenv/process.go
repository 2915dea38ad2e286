package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// processSpec describes a child process. Env is appended to serverEnv.
type processSpec struct {
	Path string
	Args []string
	Env  []string
	Dir  string
	Log  string
	User *syscall.Credential
	// Files are inherited by the child as file descriptors 3 and up.
	Files []*os.File
	// DeathSignal is sent to the child by Linux when this process dies.
	DeathSignal syscall.Signal
}

// process is a started child process. A dedicated goroutine reaps it.
type process struct {
	pid  int
	log  string
	done chan struct{}
	err  error // Set before done is closed.
}

// startProcess starts a child and appends its output to the log file.
//
// The kernel sends the death signal when the forking thread exits, even if the process lives on.
// The goroutine therefore stays locked to its thread until the child has been reaped.
func startProcess(spec processSpec) (*process, error) {
	logFile, err := os.OpenFile(spec.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("open log of %s: %w", spec.Path, err)
	}

	cmd := exec.Command(spec.Path, spec.Args...)
	cmd.Env = append(serverEnv(), spec.Env...)
	cmd.Dir = spec.Dir
	cmd.Stdout, cmd.Stderr = logFile, logFile
	cmd.ExtraFiles = spec.Files
	cmd.SysProcAttr = spec.attributes()

	p := &process{log: spec.Log, done: make(chan struct{})}
	started := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- errors.Join(err, logFile.Close())
		if err != nil {
			return
		}
		p.err = cmd.Wait()
		close(p.done)
	}()

	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Path, err)
	}
	p.pid = cmd.Process.Pid
	return p, nil
}

// serverEnv returns the current environment without the developer's own server settings.
func serverEnv() []string {
	env := slices.DeleteFunc(os.Environ(), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return isUserSetting(name)
	})
	locale := "C.UTF-8"
	if runtime.GOOS == "darwin" {
		locale = "en_US.UTF-8" // Older versions of macOS lack C.UTF-8.
	}
	return append(env, "LC_ALL="+locale, "TZ=UTC")
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// stop signals the child and waits for it to exit. After the grace period, it kills the child and
// its descendants.
func (p *process) stop(signal syscall.Signal, grace time.Duration) {
	if p.exited() {
		return
	}

	_ = syscall.Kill(p.pid, signal) // The child may have exited already.
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-p.done:
	case <-timer.C:
		p.kill()
	}
}

// kill sends SIGKILL to the child and its descendants, and waits for them to exit. It lists the
// descendants first, because workers leave the process group and are reparented when the server
// dies.
func (p *process) kill() {
	pids := append([]int{p.pid}, Descendants(p.pid)...)
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL) // It may have exited already.
	}
	_ = syscall.Kill(-p.pid, syscall.SIGKILL)

	<-p.done
	_ = WaitUntil(10*time.Second, "killed processes to exit", func() error {
		for _, pid := range pids {
			if IsAlive(pid) {
				return fmt.Errorf("process %d is alive", pid)
			}
		}
		return nil
	})
}

func (p *process) logTail() string {
	data, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	const maxBytes = 3000
	if len(data) > maxBytes {
		data = data[len(data)-maxBytes:]
	}
	return string(data)
}

// waitReady polls ready until it returns nil. If the child exits or the timeout expires first, it
// returns the last error with the end of the log.
func (p *process) waitReady(name string, timeout time.Duration, ready func() error) error {
	err := WaitUntil(timeout, name, func() error {
		if p.exited() {
			return ErrExited
		}
		return ready()
	})
	if err != nil {
		return fmt.Errorf("%w\nlog:\n%s", err, p.logTail())
	}
	return nil
}

// ErrExited makes WaitUntil stop waiting for a process that has exited.
var ErrExited = errors.New("process exited")

// WaitUntil polls probe until it returns nil or ErrExited, or until the timeout expires.
func WaitUntil(timeout time.Duration, name string, probe func() error) error {
	deadline := time.NewTimer(timeout)
	defer deadline.Stop()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for {
		err := probe()
		if err == nil {
			return nil
		}
		if errors.Is(err, ErrExited) {
			return fmt.Errorf("wait for %s: %w", name, err)
		}
		select {
		case <-tick.C:
		case <-deadline.C:
			return fmt.Errorf("wait for %s: timed out after %s: %w", name, timeout, err)
		}
	}
}

// Descendants returns the PIDs of the children of a process, recursively.
func Descendants(pid int) []int {
	children := processTree()
	var found []int
	queue := []int{pid}
	for len(queue) > 0 {
		next := children[queue[0]]
		found = append(found, next...)
		queue = append(queue[1:], next...)
	}
	return found
}

// RequireLinux skips a test on other systems. The feature is what the test needs from Linux.
func RequireLinux(tb testing.TB, feature string) {
	tb.Helper()
	if runtime.GOOS != "linux" {
		tb.Skip("needs Linux for " + feature)
	}
}
