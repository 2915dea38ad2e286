package testenv

import (
	"bufio"
	"context"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// startServe runs Serve in the background and returns its state, a stop function and its result.
func startServe(t *testing.T, path string, owner int) (*State, context.CancelFunc, <-chan error) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, path, owner) }()
	var state *State
	require.NoError(t, WaitUntil(startTimeout, "state file", func() (err error) {
		state, err = ReadState(path)
		return err
	}))
	return state, stop, done
}

// hostPort returns the host:port of a URL or DSN.
func hostPort(t *testing.T, rawURL string) string {
	t.Helper()
	parsed, err := url.Parse(rawURL)
	require.NoError(t, err)
	return parsed.Host
}

func TestServe_SharesServers(t *testing.T) {
	Integration(t)
	path := filepath.Join(t.TempDir(), "servers.json")
	state, stop, done := startServe(t, path, 0)
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, fs.FileMode(0o600), info.Mode().Perm())

	t.Setenv(StateVariable, path)
	users := []*sharedServers{{}, {}}
	for _, user := range users {
		server, err := user.postgresServer()
		require.NoError(t, err)
		require.Equal(t, state.PostgresDSN, server.DSN("postgres"))
		t.Run("database on the shared server", func(t *testing.T) {
			db := server.Database(t)
			require.Equal(t, db.Name, queryString(t, db.DSN, "SELECT current_database()::text"))
		})
		lake, err := user.defaultLake()
		require.NoError(t, err)
		require.Equal(t, state.Lake.CatalogURI, lake.CatalogURI)
		lake = lake.forTest()
		createTable(t, openCatalog(t, lake, ""), lake)
		user.stop() // A no-op, because Serve owns the servers.
	}
	require.NoError(t, ping(state.PostgresDSN))

	stop()
	require.NoError(t, <-done)
	require.NoFileExists(t, path)
	pid := os.Getpid() // Serve ran in this process, so only the ports can be checked.
	require.Equal(t, pid, state.Pid)
	requireStopped(t, nil, []string{
		hostPort(t, state.PostgresDSN), hostPort(t, state.Lake.CatalogURI), hostPort(t, state.Lake.S3Endpoint),
	})

	_, err = (&sharedServers{}).postgresServer()
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.ErrorContains(t, err, "scripts/dev-up.sh")
}

// Concurrent test suites each run dev-up.sh, which builds devenv into a shared directory.
func TestDevUp_RunsConcurrently(t *testing.T) {
	Long(t)
	path := filepath.Join(t.TempDir(), "servers.json")
	state, stop, done := startServe(t, path, 0)

	var runs sync.WaitGroup
	for range 8 {
		runs.Go(func() {
			devUp := exec.Command("../../../scripts/dev-up.sh", path)
			devUp.Env = append(os.Environ(), "CGO_ENABLED=0") // Reuses the Makefile's build cache.
			output, err := devUp.CombinedOutput()
			assert.NoError(t, err, "%s", output)
			assert.Contains(t, string(output), state.Lake.CatalogURI)
		})
	}
	runs.Wait()

	stop()
	require.NoError(t, <-done)
}

func TestServe_StopsWhenOwnerExits(t *testing.T) {
	Integration(t)
	owner := exec.Command("cat")
	input, err := owner.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, owner.Start())
	state, _, done := startServe(t, filepath.Join(t.TempDir(), "servers.json"), owner.Process.Pid)

	require.NoError(t, input.Close())
	require.NoError(t, owner.Wait())
	require.NoError(t, <-done)
	requireStopped(t, nil, []string{hostPort(t, state.PostgresDSN), hostPort(t, state.Lake.CatalogURI)})
}

func TestServe_ReportsServerExit(t *testing.T) {
	Integration(t)
	state, _, done := startServe(t, filepath.Join(t.TempDir(), "servers.json"), 0)
	require.NoError(t, syscall.Kill(postmasterPID(t, state), syscall.SIGINT))
	require.ErrorContains(t, <-done, "PostgreSQL exited unexpectedly")
}

// postmasterPID returns the PID of the PostgreSQL postmaster.
func postmasterPID(t *testing.T, state *State) int {
	t.Helper()
	pid := queryString(t, state.PostgresDSN, "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)")
	n, err := strconv.Atoi(pid)
	require.NoError(t, err)
	return n
}

func TestReadState_Stale(t *testing.T) {
	SkipIfShort(t)
	path := filepath.Join(t.TempDir(), "servers.json")
	exited := exec.Command("true")
	require.NoError(t, exited.Run())
	require.NoError(t, writeState(path, State{Pid: exited.Process.Pid}))
	t.Setenv(StateVariable, path)

	_, err := (&sharedServers{}).defaultLake()
	require.ErrorIs(t, err, ErrStale)
}

func TestServers_ExitWithTestBinary(t *testing.T) {
	RequireLinux(t, "the parent death signal")
	Integration(t)
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), childVariable+"=1")
	_, err := child.StdinPipe() // Stays open, so that the child waits.
	require.NoError(t, err)
	output, err := child.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, child.Start())

	line, err := bufio.NewReader(output).ReadString('\n')
	require.NoError(t, err)
	var postgres, lake, port int
	var postgresDir, lakeDir string
	_, err = fmt.Sscan(line, &postgres, &lake, &port, &postgresDir, &lakeDir)
	require.NoError(t, err, line)
	pids := append([]int{postgres, lake}, Descendants(postgres)...)

	require.NoError(t, child.Process.Kill())
	require.Error(t, child.Wait())
	require.NoError(t, WaitUntil(20*time.Second, "servers to exit", func() error {
		for _, pid := range pids {
			if IsAlive(pid) {
				return fmt.Errorf("process %d is alive", pid)
			}
		}
		return nil
	}))
	requireStopped(t, pids, []string{loopback(port)})

	removeStaleDirs()
	require.NoDirExists(t, postgresDir)
	require.NoDirExists(t, lakeDir)
}
