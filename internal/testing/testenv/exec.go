package testenv

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// Exec starts a lake and the given number of PostgreSQL servers, and runs a command with this
// process's output. The variable DEVENV_SERVERS describes the servers in JSON. When the command exits
// or ctx is done, Exec kills the command's process group, stops the servers and deletes their data.
func Exec(ctx context.Context, nodes int, command []string) error {
	lake, err := startLake()
	if err != nil {
		return fmt.Errorf("start lake: %w", err)
	}
	defer lake.destroy()

	var dsns []string
	for len(dsns) < nodes && ctx.Err() == nil {
		postgres, err := startPostgres(PostgresOptions{Major: 18}) //nolint:contextcheck // As in Serve.
		if err != nil {
			return fmt.Errorf("start PostgreSQL: %w", err)
		}
		defer postgres.destroy()
		dsns = append(dsns, postgres.DSN("postgres"))
	}
	servers, err := json.Marshal(map[string]any{"lake": lake, "postgres_dsns": dsns})
	if err != nil {
		return fmt.Errorf("encode servers: %w", err)
	}

	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = append(serverEnv(), "DEVENV_SERVERS="+string(servers))
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", command[0], err)
	}
	defer cmd.Cancel() //nolint:errcheck // The group is empty unless the command has left children behind.

	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("%s: %w", command[0], err)
	}
	return nil
}
