package testenv

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"
)

// Serve runs PostgreSQL and a lake until ctx is done or the process with PID
// owner exits. An owner of 0 means none. Serve returns an error if a server exits unexpectedly. It
// writes the state file atomically once all servers are ready, and removes it on return.
// scripts/dev-up.sh runs Serve in the background so that test binaries and developers can share
// servers.
func Serve(ctx context.Context, statePath string, owner int) (err error) {
	postgres, err := startPostgres(PostgresOptions{}) //nolint:contextcheck // Startup has its own timeout and cannot be safely interrupted.
	if err != nil {
		return fmt.Errorf("start PostgreSQL: %w", err)
	}
	defer postgres.destroy()

	lake, err := startLake()
	if err != nil {
		return fmt.Errorf("start lake: %w", err)
	}
	defer lake.destroy()

	state := State{Pid: os.Getpid(), PostgresDSN: postgres.DSN("postgres"), Lake: *lake}
	if err := writeState(statePath, state); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(statePath)) }()

	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for owner == 0 || IsAlive(owner) {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		for _, s := range []*server{postgres.server, lake.server, lake.store} {
			if s.Pid() == 0 {
				return fmt.Errorf("%s exited unexpectedly\nlog:\n%s", s.name, s.proc.logTail())
			}
		}
	}
	return nil
}

// ReadState reads a state file. The error wraps fs.ErrNotExist if the file is missing, and ErrStale
// if its servers are no longer running.
func ReadState(path string) (*State, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read state file: %w", err)
	}

	var state State
	if err := json.Unmarshal(data, &state); err != nil {
		return nil, fmt.Errorf("read state file %s: %w", path, err)
	}
	if !IsAlive(state.Pid) {
		return nil, fmt.Errorf("read state file %s: %w: no process %d", path, ErrStale, state.Pid)
	}
	return &state, nil
}

// ErrStale indicates that the servers in a state file are no longer running.
var ErrStale = errors.New("servers are no longer running")

// writeState writes the state file atomically. Only the owner may read it, since it has passwords.
func writeState(path string, state State) error {
	data, err := json.MarshalIndent(state, "", "  ")
	if err != nil {
		return fmt.Errorf("encode state: %w", err)
	}
	if err := errors.Join(os.WriteFile(path+".new", append(data, '\n'), 0o600), os.Rename(path+".new", path)); err != nil {
		return fmt.Errorf("write state file: %w", err)
	}
	return nil
}
