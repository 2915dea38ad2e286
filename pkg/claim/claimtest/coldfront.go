// Package claimtest sets up PostgreSQL databases for claim tests, with either a single-node bakery
// mesh or a fake ColdFront extension.
package claimtest

import (
	"context"
	_ "embed" // For the SQL scripts.
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

//go:embed coldfront.sql
var coldFrontSQL string

// meshSQL creates stubs of the spock and snowflake objects that ColdFront's functions need on node 1
// of a two-node mesh.
//
//go:embed mesh.sql
var meshSQL string

// closeTimeout limits how long closing a connection may take.
const closeTimeout = 30 * time.Second

// ColdFront is a database with a fake ColdFront 1.0 extension. It is either a single node, or node 1 of
// a mesh with a simulated node 2. Its methods fail the test on error.
type ColdFront struct {
	dsn string
	// ctx is canceled when the test ends.
	ctx context.Context
	wg  sync.WaitGroup
	// peer is nil on a single node.
	peer *peer
}

// InstallColdFront installs a single-node fake, in which claims are local advisory locks. The DSN
// must connect to an empty database as a superuser.
func InstallColdFront(tb testing.TB, dsn string) *ColdFront {
	tb.Helper()
	c := &ColdFront{dsn: dsn}
	ctx, cancel := context.WithCancel(context.Background())
	c.ctx = ctx
	tb.Cleanup(func() {
		cancel()
		c.wg.Wait()
	})

	c.Exec(tb, coldFrontSQL)
	return c
}

// InstallColdFrontMesh installs a two-node fake. Node 2 acknowledges each claim immediately, unless
// it has an earlier claim on the same table.
func InstallColdFrontMesh(tb testing.TB, dsn string) *ColdFront {
	tb.Helper()
	c := InstallColdFront(tb, dsn)
	c.Exec(tb, meshSQL)
	c.Set(tb, "snowflake.node", "1")
	c.Set(tb, "coldfront.loopback_dsn", dsn)
	c.Set(tb, "coldfront.peer_alive_window_ms", fmt.Sprint(SkipAfter.Milliseconds()))
	c.Set(tb, "wal_sender_timeout", "15s")

	c.peer = &peer{conn: c.connect(tb), claims: map[string][]*peerClaim{}}
	listener := c.connect(tb)
	if _, err := listener.Exec(c.ctx, "LISTEN double_claim; LISTEN double_release"); err != nil {
		tb.Fatalf("listen for claims and releases: %v", err)
	}

	c.wg.Go(func() { c.serve(listener) })
	return c
}

// Grants returns the privileges that a role needs to use this installation, as the ColdFront guide lists them. Each is
// the SQL between GRANT and TO, such as "USAGE ON SCHEMA coldfront".
func (c *ColdFront) Grants() []string {
	grants := []string{"USAGE ON SCHEMA coldfront", "SELECT ON coldfront.tiered_views, coldfront.storage_secret"}
	if c.peer != nil {
		grants = append(grants, "SELECT ON coldfront.claims", "USAGE ON SCHEMA snowflake")
	}
	return grants
}

// Set sets a configuration parameter for new sessions of the database.
func (c *ColdFront) Set(tb testing.TB, name, value string) {
	tb.Helper()
	conf, err := pgx.ParseConfig(c.dsn)
	if err != nil {
		tb.Fatalf("parse DSN: %v", err)
	}

	var literal string
	conn := c.connect(tb)
	defer closeConn(conn)
	if err := conn.QueryRow(c.ctx, "SELECT quote_literal($1::text)", value).Scan(&literal); err != nil {
		tb.Fatalf("quote %s: %v", value, err)
	}

	c.Exec(tb, fmt.Sprintf("ALTER DATABASE %s SET %s = %s", pgx.Identifier{conf.Database}.Sanitize(), name, literal))
}

// Exec runs statements as superuser.
func (c *ColdFront) Exec(tb testing.TB, sql string) {
	tb.Helper()
	conn := c.connect(tb)
	defer closeConn(conn)
	if _, err := conn.PgConn().Exec(c.ctx, sql).ReadAll(); err != nil {
		tb.Fatalf("run %.60q: %v", sql, err)
	}
}

// Downgrade makes the fake identify itself as a beta of ColdFront.
func (c *ColdFront) Downgrade(tb testing.TB) {
	tb.Helper()
	c.Exec(tb, `CREATE FUNCTION coldfront._release_iceberg_lock(bigint) RETURNS void LANGUAGE sql AS '';
ALTER TABLE coldfront.tiered_views DROP COLUMN is_writable`)
}

// Register records that the view schema.name reads and writes the Iceberg table ref.
func (c *ColdFront) Register(tb testing.TB, schema, name, ref string) {
	tb.Helper()
	conn := c.connect(tb)
	defer closeConn(conn)
	if _, err := conn.Exec(c.ctx, "INSERT INTO coldfront.tiered_views VALUES ($1, $2, $3)", schema, name, ref); err != nil {
		tb.Fatalf("register %s: %v", ref, err)
	}
}

// Configure stores which catalog and object store the fake ColdFront uses, as claim.ReadColdFrontSettings reads them.
func (c *ColdFront) Configure(tb testing.TB, catalogURI, warehouse string, s3 S3) {
	tb.Helper()
	c.Set(tb, "coldfront.lakekeeper_endpoint", catalogURI)
	c.Set(tb, "coldfront.warehouse", warehouse)

	conn := c.connect(tb)
	defer closeConn(conn)
	_, err := conn.Exec(c.ctx, "INSERT INTO coldfront.storage_secret (endpoint, region, key_id, secret) VALUES ($1, $2, $3, $4)",
		s3.Endpoint, s3.Region, s3.KeyID, s3.Secret)
	if err != nil {
		tb.Fatalf("store the storage secret: %v", err)
	}
}

// S3 is an object store with static credentials. Endpoint is a host and port.
type S3 struct{ Endpoint, Region, KeyID, Secret string }

// Claims returns the tickets in node 1's copy of coldfront.claims for the table ref, in ascending order. They include
// the claims of node 2 that have replicated.
func (c *ColdFront) Claims(tb testing.TB, ref string) []int64 {
	tb.Helper()
	conn := c.connect(tb)
	defer closeConn(conn)

	rows, _ := conn.Query(c.ctx, "SELECT ticket FROM coldfront.claims WHERE iceberg_table = $1 ORDER BY ticket", ref) // CollectRows returns the error.
	tickets, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil {
		tb.Fatalf("read claims: %v", err)
	}
	return tickets
}

// connect opens a superuser session that the caller closes.
func (c *ColdFront) connect(tb testing.TB) *pgx.Conn {
	tb.Helper()
	conn, err := pgx.Connect(c.ctx, c.dsn)
	if err != nil {
		tb.Fatalf("connect: %v", err)
	}
	return conn
}

// serve reacts to node 1's notifications until the test ends. For a new claim, it lets the simulated node 2 send its
// acknowledgment. For a granted claim, it arranges the release at the end of the transaction, as the real extension's
// callback does.
func (c *ColdFront) serve(listener *pgx.Conn) {
	defer closeConn(listener)
	defer c.peer.close()

	for {
		n, err := listener.WaitForNotification(c.ctx)
		if err != nil {
			return
		}
		if n.Channel == "double_release" {
			c.wg.Go(func() { c.releaseAtTransactionEnd(n.Payload) })
			continue
		}
		if err := c.peer.do(func() error { return c.peer.ack(c.ctx, n.Payload) }); err != nil {
			return
		}
	}
}

// releaseAtTransactionEnd waits until the transaction that was granted the ticket has ended, and then deletes the
// claim. That transaction holds an advisory lock on the negated ticket, so waiting for the lock detects its end.
func (c *ColdFront) releaseAtTransactionEnd(ticket string) {
	conn, err := pgx.Connect(c.ctx, c.dsn)
	if err != nil {
		return
	}
	defer closeConn(conn)

	if _, err := conn.Exec(c.ctx, "SELECT pg_advisory_lock(-$1::bigint)", ticket); err != nil {
		return
	}
	// This fails only when the test has ended, and the database is then dropped anyway.
	_, _ = conn.Exec(c.ctx, "DELETE FROM coldfront.claims WHERE ticket = $1", ticket)
}

func closeConn(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = conn.Close(ctx)
}
