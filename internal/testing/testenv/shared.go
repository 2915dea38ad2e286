package testenv

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"
)

// StateVariable is the environment variable that holds the path of the state file.
const StateVariable = "COMPACTOR_TESTENV"

// State is the content of the state file. It describes servers that outlive a test binary.
type State struct {
	Pid         int    `json:"pid"` // The process that owns the servers. SIGTERM stops them all.
	PostgresDSN string `json:"postgres_dsn"`
	Lake        Lake   `json:"lake"`
}

// shared holds the servers that all tests in this process use. It is global because starting a
// server takes seconds. Main stops the servers.
var shared sharedServers

type sharedServers struct {
	mu       sync.Mutex
	postgres *PostgresServer
	lake     *Lake
	cleanups []func() // Stop the servers that this process started.

	hiveOnce sync.Once
	hive     *HiveMetastore
	hiveErr  error
}

// getOrStart returns the shared server in *running. On first use, it takes the server from the
// state file, or starts it if there is no state file. Failures are not cached.
func getOrStart[T any](s *sharedServers, running **T, fromState func(*State) (*T, error), start func() (*T, func(), error)) (*T, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if *running != nil {
		return *running, nil
	}

	state, err := readState()
	if err != nil {
		return nil, err
	}
	if state != nil {
		*running, err = fromState(state)
		return *running, err
	}

	started, destroy, err := start()
	if err != nil {
		return nil, err
	}
	*running, s.cleanups = started, append(s.cleanups, destroy)
	return started, nil
}

func (s *sharedServers) postgresServer() (*PostgresServer, error) {
	return getOrStart(s, &s.postgres, func(state *State) (*PostgresServer, error) { return serverFromDSN(state.PostgresDSN) },
		func() (*PostgresServer, func(), error) {
			p, err := startPostgres(PostgresOptions{})
			if err != nil {
				return nil, nil, err
			}
			return p, p.destroy, nil
		})
}

func (s *sharedServers) defaultLake() (*Lake, error) {
	return getOrStart(s, &s.lake, func(state *State) (*Lake, error) { return &state.Lake, nil },
		func() (*Lake, func(), error) {
			lake, err := startLake()
			if err != nil {
				return nil, nil, err
			}
			return lake, lake.destroy, nil
		})
}

// stop stops the servers that this process started. Servers from the state file keep running.
func (s *sharedServers) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, cleanup := range s.cleanups {
		cleanup()
	}
	s.postgres, s.lake, s.cleanups = nil, nil, nil
}

// readState reads the file named by StateVariable. It returns nil if the variable is unset.
func readState() (*State, error) {
	path := os.Getenv(StateVariable)
	if path == "" {
		return nil, nil
	}
	state, err := ReadState(path)
	if err != nil {
		return nil, fmt.Errorf("%w; run scripts/dev-up.sh or unset %s", err, StateVariable)
	}
	return state, nil
}

// serverFromDSN returns a connection-only handle for a server that another process owns.
func serverFromDSN(dsn string) (*PostgresServer, error) {
	parsed, err := url.Parse(dsn)
	if err != nil {
		return nil, fmt.Errorf("read DSN of the state file: %w", err)
	}
	port, err := strconv.Atoi(parsed.Port())
	if err != nil {
		return nil, fmt.Errorf("read port of the state file: %w", err)
	}
	password, _ := parsed.User.Password()
	return &PostgresServer{Port: port, Major: 15, password: password}, nil
}

// Main runs a package's tests, stops the servers that they started, checks for leaked goroutines
// and exits. It first removes the developer's PostgreSQL, AWS and compactor settings from the
// environment, so that they cannot affect the tests.
//
// The leak check ignores library goroutines that cannot be stopped.
func Main(m *testing.M, ignored ...goleak.Option) {
	goleak.VerifyTestMain(testRunner{m}, append(ignored,
		// iceberg-go's Google clients import OpenCensus, which starts this worker during init.
		goleak.IgnoreTopFunction("go.opencensus.io/stats/view.(*worker).start"),
		// iceberg-go's REST catalog has a private transport whose idle connections cannot be closed.
		goleak.IgnoreAnyFunction("net/http.(*persistConn).readLoop"),
		goleak.IgnoreAnyFunction("net/http.(*persistConn).writeLoop"),
	)...)
}

// testRunner runs the tests and stops the shared servers before the leak check.
type testRunner struct{ tests *testing.M }

func (r testRunner) Run() int {
	prepare()
	code := r.tests.Run()
	shared.stop()
	if transport, ok := http.DefaultTransport.(*http.Transport); ok {
		transport.CloseIdleConnections()
	}
	return code
}

// prepare isolates the process from the developer's settings.
func prepare() {
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		if isUserSetting(name) {
			_ = os.Unsetenv(name) // Fails only for invalid names.
		}
	}

	// An empty configuration file keeps child processes from discovering the developer's own.
	_ = os.Setenv("COMPACTOR_CONFIG", os.DevNull)

	// Tests allocate much on a small heap. Child processes, whose memory some tests measure, keep the default.
	debug.SetGCPercent(300)
	_ = os.Unsetenv("GOGC")
}

// isUserSetting reports whether an environment variable configures the servers, their clients or
// compactor.
func isUserSetting(name string) bool {
	if name == StateVariable || name == cacheVariable {
		return false
	}
	return slices.ContainsFunc([]string{"PG", "AWS_", "S3_", "MINIO_", "PYICEBERG_", "COMPACTOR_"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}
