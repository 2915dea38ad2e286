package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// server is a restartable process with its own directory and ports.
type server struct {
	name  string
	dir   string
	ports *portBlock
	spec  processSpec
	ready func() error

	startTimeout time.Duration

	mu   sync.Mutex
	proc *process
}

// newServer prepares a server that runs as account, or as the current user if account is nil. The
// caller must set the executable path, the arguments and the readiness probe.
func newServer(name string, account *syscall.Credential) (*server, error) {
	dir, err := newDir(name)
	if err != nil {
		return nil, err
	}
	if err := chown(account, dir); err != nil {
		return nil, err
	}
	ports, err := reservePorts()
	if err != nil {
		return nil, err
	}

	return &server{name: name, dir: dir, ports: ports, startTimeout: startTimeout, spec: processSpec{
		Dir: dir, Log: filepath.Join(dir, name+".log"), User: account, DeathSignal: syscall.SIGKILL,
	}}, nil
}

// start starts the process if it is not running, and waits until it is ready.
func (s *server) start() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc != nil && !s.proc.exited() {
		return nil
	}

	proc, err := startProcess(s.spec)
	if err != nil {
		return err
	}
	s.proc = proc
	return proc.waitReady(fmt.Sprintf("%s on port %d", s.name, s.ports.port(0)), s.startTimeout, s.ready)
}

// startOrDestroy starts the server unless err, the result of its setup, is non-nil. It destroys the
// server if either setup or startup failed.
func (s *server) startOrDestroy(err error) error {
	if err == nil {
		err = s.start()
	}
	if err != nil {
		s.destroy()
	}
	return err
}

// Pid returns the process id, or 0 when the server is stopped or belongs to another process.
func (s *server) Pid() int {
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc == nil || s.proc.exited() {
		return 0
	}
	return s.proc.pid
}

// stopWith calls stop if the process is running.
func (s *server) stopWith(stop func(*process)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc != nil && !s.proc.exited() {
		stop(s.proc)
	}
}

// destroy stops the server at once, releases its ports and removes its data.
func (s *server) destroy() {
	// A killed PostgreSQL server leaks its shared memory, until the machine cannot start another.
	if signal := s.spec.DeathSignal; signal != syscall.SIGKILL {
		s.stopWith(func(p *process) { p.stop(signal, 2*time.Second) })
	}
	s.stopWith((*process).kill)
	s.ports.release()
	_ = os.RemoveAll(s.dir) // removeStaleDirs removes any leftovers later.
}
