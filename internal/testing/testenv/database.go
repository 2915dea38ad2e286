package testenv

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// queryTimeout bounds the statements that this package runs.
// queryTimeout allows for DROP DATABASE, which waits for a checkpoint, on a busy machine.
const queryTimeout = 2 * time.Minute

// Database is a database dedicated to one test. DSN connects as the superuser.
type Database struct {
	Server *PostgresServer
	Name   string
	DSN    string
}

// Postgres creates an empty database on the shared PostgreSQL 15 server. When the test ends, open
// sessions are terminated and the database is dropped. Tests must not stop or reconfigure the
// server.
func Postgres(tb testing.TB) *Database {
	tb.Helper()
	SkipIfShort(tb)
	server, err := shared.postgresServer()
	if err != nil {
		tb.Fatalf("start shared PostgreSQL: %v", err)
	}
	return server.Database(tb)
}

// Database creates an empty database and drops it when the test ends.
func (s *PostgresServer) Database(tb testing.TB) *Database {
	tb.Helper()
	name := "test_" + randomName(12)
	if err := s.exec("postgres", "CREATE DATABASE "+name); err != nil {
		tb.Fatalf("create database %s: %v", name, err)
	}

	tb.Cleanup(func() {
		if s.server != nil && s.Pid() == 0 {
			return // The test stopped its dedicated server.
		}
		if err := s.exec("postgres", "DROP DATABASE "+name+" WITH (FORCE)"); err != nil {
			tb.Errorf("drop database %s: %v", name, err)
		}
	})
	return &Database{Server: s, Name: name, DSN: s.DSN(name)}
}

// Role creates a login role and returns its DSN for this database. Roles are cluster-wide, so name
// gets a random suffix. Each grant is the SQL between GRANT and TO, such as "pg_monitor" or "SELECT
// ON TABLE t". The role is dropped when the test ends.
func (d *Database) Role(tb testing.TB, name string, grants ...string) string {
	tb.Helper()
	role := name + "_" + randomName(8)
	quoted := pgx.Identifier{role}.Sanitize()
	password := randomName(24)

	statements := []string{fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%s'", quoted, password)}
	for _, grant := range grants {
		statements = append(statements, fmt.Sprintf("GRANT %s TO %s", grant, quoted))
	}
	if err := d.Server.exec(d.Name, statements...); err != nil {
		tb.Fatalf("create role %s: %v", role, err)
	}

	tb.Cleanup(func() {
		if d.Server.server != nil && d.Server.Pid() == 0 {
			return // The test stopped its dedicated server.
		}
		err := d.Server.exec(d.Name,
			"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '"+role+"'",
			"DROP OWNED BY "+quoted+" CASCADE", "DROP ROLE "+quoted)
		if err != nil {
			tb.Errorf("drop role %s: %v", role, err)
		}
	})
	return d.Server.dsn(role, password, d.Name)
}

// Conn opens a superuser session in the database. It is closed when the test ends.
func (d *Database) Conn(tb testing.TB) *pgx.Conn {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, d.DSN)
	if err != nil {
		tb.Fatalf("connect to database %s: %v", d.Name, err)
	}
	tb.Cleanup(func() { _ = conn.Close(context.Background()) }) // The server may have stopped.
	return conn
}

// Exec runs statements in order in a new superuser session.
func (d *Database) Exec(tb testing.TB, statements ...string) {
	tb.Helper()
	if err := d.Server.exec(d.Name, statements...); err != nil {
		tb.Fatalf("run statement in database %s: %v", d.Name, err)
	}
}

// exec runs statements as superuser in a new session.
func (s *PostgresServer) exec(db string, statements ...string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, s.DSN(db))
	if err != nil {
		return fmt.Errorf("connect to %s: %w", db, err)
	}
	defer func() {
		if closeErr := conn.Close(ctx); err == nil {
			err = closeErr
		}
	}()

	for _, statement := range statements {
		if _, err := conn.Exec(ctx, statement); err != nil {
			return fmt.Errorf("run %q: %w", statement, err)
		}
	}
	return nil
}
