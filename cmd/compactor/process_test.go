package main

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// process is compactor running as a child process.
type process struct {
	t              *testing.T
	cmd            *exec.Cmd
	stdout, stderr *lockedBuffer
	done           chan struct{}
	code           int
}

func (f *fixture) start(args ...string) *process {
	f.t.Helper()
	return f.startBinary(os.Args[0], args...)
}

// startBinary starts the given compactor binary.
func (f *fixture) startBinary(file string, args ...string) *process {
	f.t.Helper()
	return f.startWithAttr(nil, file, args...)
}

// startWithAttr is like startBinary but sets process attributes, such as a chroot. If attr is not nil,
// the working directory is the root directory.
func (f *fixture) startWithAttr(attr *syscall.SysProcAttr, file string, args ...string) *process {
	f.t.Helper()
	f.awaitStoreClock(args)

	cmd := exec.Command(file, args...)
	if attr != nil {
		cmd.SysProcAttr, cmd.Dir = attr, "/"
	}
	cmd.Env = append(os.Environ(), runMainEnv+"=1")
	for k, v := range f.env {
		cmd.Env = append(cmd.Env, k+"="+v)
	}

	p := &process{t: f.t, cmd: cmd, stdout: &lockedBuffer{}, stderr: &lockedBuffer{}, done: make(chan struct{})}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(f.stdin), p.stdout, p.stderr
	p.start()
	return p
}

// start starts the process and kills it when the test ends.
func (p *process) start() {
	p.t.Helper()
	p.cmd.WaitDelay = 10 * time.Second // Leftover child processes must not block the test.
	require.NoError(p.t, p.cmd.Start())

	go func() {
		_ = p.cmd.Wait() // Only the exit code matters.
		p.code = p.cmd.ProcessState.ExitCode()
		close(p.done)
	}()
	p.t.Cleanup(func() {
		_ = p.cmd.Process.Kill() // The process has already exited unless the test failed.
		<-p.done
	})
}

// wait waits for the process to exit and returns its exit code.
func (p *process) wait(timeout time.Duration) int {
	p.t.Helper()
	select {
	case <-p.done:
		return p.code
	case <-time.After(timeout):
		p.t.Fatalf("compactor is still running after %s; stderr: %s", timeout, p.stderr)
		return 0
	}
}

func (p *process) result(timeout time.Duration) execution {
	code := p.wait(timeout)
	return execution{code: code, stdout: p.stdout.String(), stderr: p.stderr.String()}
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
