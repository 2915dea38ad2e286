package testenv

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// PgBouncer starts a connection pooler for db and returns a superuser DSN that connects through it.
// mode is "session", "transaction" or "statement". The pooler stops when the test ends.
func PgBouncer(tb testing.TB, db *Database, mode string) string {
	tb.Helper()
	Integration(tb)
	server, err := startPgBouncer(db, mode)
	if err != nil {
		tb.Fatalf("start PgBouncer: %v", err)
	}
	tb.Cleanup(server.destroy)
	return pooledDSN(db, server)
}

// pooledDSN returns a DSN that connects to db through pooler.
func pooledDSN(db *Database, pooler *server) string {
	return strings.Replace(db.DSN, loopback(db.Server.Port), loopback(pooler.ports.port(0)), 1)
}

func startPgBouncer(db *Database, mode string) (*server, error) {
	bin, err := findPgBouncer()
	if err != nil {
		return nil, err
	}
	account, err := unprivilegedUser()
	if err != nil {
		return nil, err
	}
	s, err := newServer("pgbouncer", account)
	if err != nil {
		return nil, err
	}

	s.spec.Path, s.spec.Args = bin, []string{filepath.Join(s.dir, "pgbouncer.ini")}
	s.ready = func() error { return ping(pooledDSN(db, s)) }
	return s, s.startOrDestroy(s.writePgBouncerConf(db, mode))
}

func findPgBouncer() (string, error) {
	if path, err := exec.LookPath("pgbouncer"); err == nil {
		return path, nil
	}
	const debian = "/usr/sbin/pgbouncer"
	if _, err := os.Stat(debian); err != nil {
		return "", fmt.Errorf("find pgbouncer, run scripts/setup.sh: %w", err)
	}
	return debian, nil
}

// writePgBouncerConf writes the configuration and an auth file with the superuser's password.
func (s *server) writePgBouncerConf(db *Database, mode string) error {
	parsed, err := url.Parse(db.DSN)
	if err != nil {
		return fmt.Errorf("read DSN of the database: %w", err)
	}
	password, _ := parsed.User.Password()

	users := filepath.Join(s.dir, "users.txt")
	conf := fmt.Sprintf(`[databases]
%[1]s = host=127.0.0.1 port=%[2]d dbname=%[1]s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %[3]d
unix_socket_dir =
auth_type = plain
auth_file = %[4]s
pool_mode = %[5]s
max_client_conn = 200
ignore_startup_parameters = extra_float_digits,options
`, db.Name, db.Server.Port, s.ports.port(0), users, mode)

	err = errors.Join(
		os.WriteFile(users, fmt.Appendf(nil, "%q %q\n", parsed.User.Username(), password), 0o600),
		os.WriteFile(s.spec.Args[0], []byte(conf), 0o644))
	if err != nil {
		return fmt.Errorf("configure PgBouncer: %w", err)
	}
	return chown(s.spec.User, users, s.spec.Args[0])
}
