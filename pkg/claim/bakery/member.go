package bakery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// member holds the session on one node of a plan, and the state that reload last read from it. The node need not belong
// to a mesh yet; see the fields installed and joined.
type member struct {
	Node
	conn *pgx.Conn

	database   string // The server's start time and the database's name, which tell a database from its copies.
	version    int    // server_version_num.
	superuser  bool   // The installing role is a superuser; set by checkPrivileges.
	installed  bool   // The bakery schema exists.
	joined     bool   // The node has a row in bakery.self, although it may not be active yet.
	mesh       string
	id         int            // The node's number in its mesh.
	state      string         // "joining", stateActive or stateLeaving.
	memberName string         // The name stored in bakery.self, which may differ from the plan's Node.Name.
	membership int64          // The version of the member list. Each addition or removal of a node increments it.
	peers      map[int]string // The names of the other nodes, by number.
	// window is the mesh's window as this node stores it. It is zero while the window is being changed.
	window time.Duration

	schemaVersion int // Zero if the schema is not installed.
}

// Node states, as stored in bakery.self. A new node starts as "joining".
const (
	stateActive  = "active"
	stateLeaving = "leaving"
)

// SearchPath is the PostgreSQL search_path that a session should set before it runs any statement about claims. With
// any other schema in the path, a role that can create a function, operator or type there could run code as the
// connecting role.
const SearchPath = "pg_catalog, pg_temp"

// disableTimeoutsSQL turns off the session's statement, lock, transaction and idle timeouts, which the role or the
// database may set. They could end a session that sits idle while other nodes are being changed.
const disableTimeoutsSQL = `SELECT set_config(name, '0', false) FROM pg_settings
 WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout', 'idle_session_timeout', 'idle_in_transaction_session_timeout')`

// disableDDLReplicationSQL keeps the session's DDL on its node. Spock's automatic DDL replication would run it
// on the other nodes too, and would then replicate the rows of the new tables, including the node's identity.
// Without Spock, the setting has no effect.
const disableDDLReplicationSQL = "SET spock.enable_ddl_replication = off"

// connect opens a session on the node and reads the node's state. The caller must close the member. connect returns a
// *CheckError if the role lacks access to the bakery's schema, or if the connection goes through a pooler and
// n.SessionPooling is not set.
func connect(ctx context.Context, n Node) (*member, error) {
	conf, err := ParseDSN(n.DSN)
	if err != nil {
		return nil, fmt.Errorf("connect to node %s: %w", n.Name, err)
	}
	conn, err := pgx.ConnectConfig(ctx, conf)
	if err != nil {
		return nil, fmt.Errorf("connect to node %s: %w", n.Name, err)
	}

	m := &member{Node: n, conn: conn}
	err = m.prepare(ctx)
	if err == nil {
		err = m.reload(ctx)
	}
	if err != nil {
		m.close(ctx)
		return nil, m.classifyDenied(err)
	}
	return m, nil
}

// prepare sets the session's search path, and turns off its timeouts and Spock's DDL replication.
//
// It changes nothing and returns a *CheckError if the connection goes through a pooler that is not declared to run in
// session mode. A transaction pooler would pass the settings on to other clients, and run later statements without
// them.
func (m *member) prepare(ctx context.Context) error {
	var pid uint32
	if err := m.queryRow(ctx, "look for a pooler", []any{&pid}, "SELECT pg_catalog.pg_backend_pid()", pgx.QueryExecModeExec); err != nil {
		return err
	}
	// A pooler announces a process ID of its own when the connection starts, instead of the server's.
	if pid != m.conn.PgConn().PID() && !m.SessionPooling {
		return &CheckError{Findings: []Finding{{Severity: Error, Code: "pooler", Node: m.Name,
			Text:   "connection pooler detected; claims need a dedicated session",
			Remedy: "connect directly, or set claim.pooler to session if the pooler runs in session mode."}}}
	}
	return m.exec(ctx, "prepare session", "SET search_path = "+SearchPath+"; "+disableDDLReplicationSQL+"; "+disableTimeoutsSQL)
}

// close closes the session and ignores errors.
func (m *member) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	_ = m.conn.Close(ctx)
}

// reload reads the node's current state into m: its server and schema versions, its identity in the mesh, its window
// and its peers. A database without the schema, or without a node number, is not an error; m.installed or m.joined is
// then false.
func (m *member) reload(ctx context.Context) error {
	const serverSQL = `SELECT extract(epoch FROM pg_postmaster_start_time()) || ' ' || current_database(),
       current_setting('server_version_num')::int, to_regclass('bakery.self') IS NOT NULL`
	err := m.conn.QueryRow(ctx, serverSQL).Scan(&m.database, &m.version, &m.installed)
	if err != nil {
		return fmt.Errorf("read version of node %s: %w", m.Name, err)
	}
	m.schemaVersion = 0
	m.joined = false
	m.peers = map[int]string{}
	if !m.installed {
		return nil
	}

	if err := m.queryRow(ctx, "read schema version", []any{&m.schemaVersion}, "SELECT coalesce(max(version), 0) FROM bakery.migrations"); err != nil {
		return err
	}
	if err := checkNotObsolete(m.schemaVersion); err != nil {
		return fmt.Errorf("node %s: %w", m.Name, err)
	}

	err = m.conn.QueryRow(ctx, "SELECT mesh, node, name, state, membership, coalesce(claim_window, '0') FROM bakery.self").
		Scan(&m.mesh, &m.id, &m.memberName, &m.state, &m.membership, &m.window)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read state of node %s: %w", m.Name, err)
	}
	m.joined = true

	rows, _ := m.conn.Query(ctx, "SELECT node, name FROM bakery.peers") // ForEachRow returns the error.
	var id int
	var name string
	_, err = pgx.ForEachRow(rows, []any{&id, &name}, func() error {
		m.peers[id] = name
		return nil
	})
	if err != nil {
		return fmt.Errorf("read peers of node %s: %w", m.Name, err)
	}
	return nil
}

// exec runs a statement on the node. action says what the statement does, such as "set the window", and appears in the
// error along with the node's name.
func (m *member) exec(ctx context.Context, action, sql string, args ...any) error {
	if _, err := m.conn.Exec(ctx, sql, args...); err != nil {
		return fmt.Errorf("%s on node %s: %w", action, m.Name, err)
	}
	return nil
}

// execUnlogged is like exec, for a statement that contains a connection string. To keep the password out of the
// server's log, it disables logging for the statement if the role is allowed to.
func (m *member) execUnlogged(ctx context.Context, action, sql string) error {
	const disableLoggingSQL = `SELECT set_config(name, value, true) FROM (VALUES ('log_statement', 'none'), ('log_min_error_statement', 'panic'),
  ('log_min_duration_statement', '-1'), ('log_min_duration_sample', '-1')) s (name, value) WHERE has_parameter_privilege(name, 'SET')`
	err := pgx.BeginFunc(ctx, m.conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, disableLoggingSQL); err != nil {
			return fmt.Errorf("disable statement logging: %w", err)
		}
		_, err := tx.Exec(ctx, sql)
		return err //nolint:wrapcheck // Wrapped below.
	})
	if err != nil {
		return fmt.Errorf("%s on node %s: %w", action, m.Name, err)
	}
	return nil
}

// queryRow runs a query on the node and scans its first row into dest. action says what the query does, and appears in
// the error along with the node's name. Without a row, the error wraps pgx.ErrNoRows.
func (m *member) queryRow(ctx context.Context, action string, dest []any, sql string, args ...any) error {
	if err := m.conn.QueryRow(ctx, sql, args...).Scan(dest...); err != nil {
		return fmt.Errorf("%s on node %s: %w", action, m.Name, err)
	}
	return nil
}

// poll calls done every 50ms until it returns true. It returns an error if done fails, limit elapses or ctx ends.
// action completes the phrase "wait until" in that error. The limit does not interrupt a running call of done, because
// canceling a query would close the session.
func poll(ctx context.Context, limit time.Duration, action string, done func(context.Context) (bool, error)) error {
	deadline := time.After(limit)
	tick := time.Tick(50 * time.Millisecond)

	for {
		ok, err := done(ctx)
		if err != nil {
			return fmt.Errorf("wait until %s: %w", action, err)
		}
		if ok {
			return nil
		}
		select {
		case <-tick:
		case <-deadline:
			return fmt.Errorf("wait until %s: timed out after %s", action, limit)
		case <-ctx.Done():
			return fmt.Errorf("wait until %s: %w", action, context.Cause(ctx))
		}
	}
}
