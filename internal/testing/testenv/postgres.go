package testenv

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// startTimeout bounds the wait for a server. It is generous because several packages may be tested
// in parallel on few cores.
const startTimeout = 60 * time.Second

// PostgresOptions configure a dedicated PostgreSQL server.
type PostgresOptions struct {
	// Major is the version: 15 (the default) or 18.
	Major int
	// Settings are added to postgresql.conf and override the defaults in serverSettings.
	Settings map[string]string
	// TLS gives the server a self-signed certificate for localhost and 127.0.0.1. Unencrypted
	// connections are still allowed, so the client's sslmode decides.
	TLS bool
}

// StopMode is a PostgreSQL shutdown mode.
type StopMode string

// The modes of pg_ctl stop.
const (
	StopSmart     StopMode = "smart"     // Wait for the sessions to end.
	StopFast      StopMode = "fast"      // Terminate sessions and write a checkpoint.
	StopImmediate StopMode = "immediate" // Abort; the next start runs crash recovery.
)

// PostgresServer is a PostgreSQL cluster on a loopback port. Its exported fields do not change
// across restarts.
type PostgresServer struct {
	Port    int
	DataDir string
	Major   int
	CACert  string // Path of the CA certificate; empty without TLS.

	*server // nil if another process owns the server

	password string
	bin      string
}

// NewPostgres starts a dedicated PostgreSQL server and destroys it when the test ends. By default,
// fsync is off and wal_level is logical. Authentication uses SCRAM with a random password.
func NewPostgres(tb testing.TB, o PostgresOptions) *PostgresServer {
	tb.Helper()
	SkipIfShort(tb)
	server, err := startPostgres(o)
	if err != nil {
		tb.Fatalf("start PostgreSQL: %v", err)
	}
	tb.Cleanup(server.destroy)
	return server
}

func startPostgres(o PostgresOptions) (*PostgresServer, error) {
	server, err := newPostgres(o.Major, "PostgreSQL")
	if err != nil {
		return nil, err
	}
	server.password = randomName(24)
	return server, server.startOrDestroy(server.initialize(o))
}

// newPostgres prepares a server without initializing its data directory. The server shuts down
// immediately if the test binary dies.
func newPostgres(major int, kind string) (*PostgresServer, error) {
	major = cmp.Or(major, 15)
	bin, err := postgresBin(major)
	if err != nil {
		return nil, err
	}
	account, err := unprivilegedUser()
	if err != nil {
		return nil, err
	}
	base, err := newServer(kind, account)
	if err != nil {
		return nil, err
	}

	s := &PostgresServer{Port: base.ports.port(0), DataDir: filepath.Join(base.dir, "data"), Major: major, server: base, bin: bin}
	base.spec.Path, base.spec.Args, base.spec.DeathSignal = filepath.Join(bin, "postgres"), []string{"-D", s.DataDir}, syscall.SIGQUIT
	base.ready = func() error { return ping(s.DSN("postgres")) }
	return s, nil
}

// postgresBin returns the bin directory of a major version.
func postgresBin(major int) (string, error) {
	switch major {
	case 15:
		return cachePath("postgresql-"+postgres15Version, "bin")
	case 18:
		return cachePath("postgresql-"+postgres18Version, "bin")
	default:
		return "", fmt.Errorf("find PostgreSQL %d: only 15 and 18 are installed", major)
	}
}

// DSN returns the superuser's connection string for a database of the server.
func (s *PostgresServer) DSN(db string) string { return s.dsn("postgres", s.password, db) }

// dsn builds a connection string. It uses sslmode=verify-full if the server has TLS.
func (s *PostgresServer) dsn(user, password, db string) string {
	query := url.Values{"sslmode": {"disable"}}
	if s.CACert != "" {
		query = url.Values{"sslmode": {"verify-full"}, "sslrootcert": {s.CACert}}
	}
	dsn := url.URL{
		Scheme: "postgres", User: url.UserPassword(user, password),
		Host: loopback(s.Port), Path: "/" + db, RawQuery: query.Encode(),
	}
	return dsn.String()
}

// Start restarts a stopped server with the same port and data, and waits until it is ready.
func (s *PostgresServer) Start(tb testing.TB) {
	tb.Helper()
	if err := s.start(); err != nil {
		tb.Fatalf("start PostgreSQL on port %d: %v", s.Port, err)
	}
}

// Stop shuts the server down and waits for it to exit. It kills the server after 30 seconds.
func (s *PostgresServer) Stop(tb testing.TB, mode StopMode) {
	tb.Helper()
	signals := map[StopMode]syscall.Signal{
		StopSmart: syscall.SIGTERM, StopFast: syscall.SIGINT, StopImmediate: syscall.SIGQUIT,
	}
	signal, known := signals[mode]
	if !known {
		tb.Fatalf("stop PostgreSQL: unknown mode %q", mode)
	}

	s.stopWith(func(p *process) { p.stop(signal, 30*time.Second) })
}

// Kill9 simulates a crash by killing the postmaster and all backends, and waits for them to exit.
func (s *PostgresServer) Kill9(tb testing.TB) {
	tb.Helper()
	s.stopWith((*process).kill)
	if err := s.killStrayBackends(); err != nil {
		tb.Fatalf("kill PostgreSQL on port %d: %v", s.Port, err)
	}
}

// killStrayBackends kills backends that were being forked when the postmaster was killed. The
// server cannot restart while they are running.
func (s *PostgresServer) killStrayBackends() error {
	return WaitUntil(startTimeout, "remaining backends to exit", func() error {
		pids := processesIn(s.DataDir)
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL) // It may have exited already.
		}
		if len(pids) > 0 {
			return fmt.Errorf("processes %v are alive", pids)
		}
		return nil
	})
}

// LogPath returns the path of the server's log.
func (s *PostgresServer) LogPath() string { return s.spec.Log }

// Psql returns the path of the server's own psql, so that tests need none on the system.
func (s *PostgresServer) Psql() string { return filepath.Join(s.bin, "psql") }

func ping(dsn string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}

	var result int
	err = conn.QueryRow(ctx, "SELECT 1").Scan(&result)
	if closeErr := conn.Close(ctx); err == nil {
		err = closeErr
	}
	return err
}

// serverSettings returns the settings in which test servers differ from PostgreSQL's defaults.
func serverSettings(port int) map[string]string {
	return map[string]string{
		// Many servers run concurrently, and their user may have no writable socket directory.
		"listen_addresses": "127.0.0.1", "port": strconv.Itoa(port), "unix_socket_directories": "",
		"cluster_name": "compactor-test", // Identifies the processes in ps output.
		// Committed data still survives a killed server. Only an operating system crash can lose it.
		"fsync": "off",
		// The bakery's per-node requirements, multiplied because several nodes of a mesh may be databases
		// on the same server.
		"wal_level": "logical", "max_wal_senders": "20", "max_replication_slots": "20",
		"max_logical_replication_workers": "12", "max_worker_processes": "24",
		"wal_receiver_status_interval": "1s", "wal_retrieve_retry_interval": "500ms",
		"max_connections": "200", // Tests of a package share a server.
	}
}

// hbaConf allows password authentication over TCP for all roles, including for replication.
const hbaConf = "host all all 127.0.0.1/32 scram-sha-256\nhost replication all 127.0.0.1/32 scram-sha-256\n"

func (s *PostgresServer) initialize(o PostgresOptions) error {
	passwordFile := filepath.Join(s.dir, "superuser.pw")
	if err := os.WriteFile(passwordFile, []byte(s.password+"\n"), 0o600); err != nil {
		return fmt.Errorf("write password of the superuser: %w", err)
	}
	if err := chown(s.spec.User, passwordFile); err != nil {
		return err
	}

	err := s.runTool("initdb", "-D", s.DataDir, "-U", "postgres", "-A", "scram-sha-256", "--pwfile", passwordFile,
		"-E", "UTF8", "--no-locale", "--no-sync")
	if err != nil {
		return err
	}

	settings := serverSettings(s.Port)
	if o.TLS {
		if err := s.addCertificate(settings); err != nil {
			return err
		}
	}
	maps.Copy(settings, o.Settings)
	if err := s.appendConf(settings); err != nil {
		return err
	}

	if err := os.WriteFile(filepath.Join(s.DataDir, "pg_hba.conf"), []byte(hbaConf), 0o600); err != nil {
		return fmt.Errorf("write access rules: %w", err)
	}
	return nil
}

// appendConf appends settings to postgresql.conf, overriding earlier values. The file's owner is
// preserved.
func (s *PostgresServer) appendConf(settings map[string]string) error {
	conf, err := os.OpenFile(filepath.Join(s.DataDir, "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("open configuration: %w", err)
	}

	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if _, err := fmt.Fprintf(conf, "%s = %s\n", name, quoteSetting(settings[name])); err != nil {
			return fmt.Errorf("write setting %s: %w", name, err)
		}
	}
	if err := conf.Close(); err != nil {
		return fmt.Errorf("close configuration: %w", err)
	}
	return nil
}

// quoteSetting quotes a value unless it is quoted already; PostgreSQL accepts quotes around numbers and words as well.
func quoteSetting(value string) string {
	if len(value) >= 2 && strings.HasPrefix(value, "'") && strings.HasSuffix(value, "'") {
		return value
	}
	return "'" + strings.ReplaceAll(value, "'", "''") + "'"
}

// runTool runs a PostgreSQL utility as the server's user.
func (s *PostgresServer) runTool(name string, args ...string) error {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir = s.dir
	cmd.Env = serverEnv()
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.spec.User}

	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("run %s: %w\n%s", name, err, output.String())
	}
	return nil
}

// Standby starts a streaming hot standby of s and waits until it is ready. The standby inherits the
// primary's password and settings, and is destroyed when the test ends.
func (s *PostgresServer) Standby(tb testing.TB) *PostgresServer {
	tb.Helper()
	standby, err := s.startStandby()
	if err != nil {
		tb.Fatalf("start standby of port %d: %v", s.Port, err)
	}
	tb.Cleanup(standby.destroy)
	return standby
}

func (s *PostgresServer) startStandby() (*PostgresServer, error) {
	standby, err := newPostgres(s.Major, "standby")
	if err != nil {
		return nil, err
	}
	standby.password, standby.CACert = s.password, s.CACert

	err = s.runTool("pg_basebackup", "-d", s.DSN("postgres"), "-D", standby.DataDir, "-R", "-X", "stream", "-c", "fast", "--no-sync")
	if err == nil {
		err = standby.appendConf(map[string]string{"port": strconv.Itoa(standby.Port), "cluster_name": "compactor-standby"})
	}
	return standby, standby.startOrDestroy(err)
}
