package claim

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// coldFrontLockKey is the key of ColdFront's node-local lock on a table, with or without a mesh.
	coldFrontLockKey = `hashtext('coldfront_iceberg:' || $1::text)::bigint`

	// coldFrontQueueSQL takes the node-local lock before ColdFront's claim function does, and then
	// disables the server's check for disconnected clients. On a mesh, the function commits a claim
	// row long before it arranges the release. A session that ended in between would leave a row
	// that blocks every writer on every node. Without the check, the wait outlives a dead client,
	// and the claim is released as soon as it is granted.
	coldFrontQueueSQL = `SELECT pg_advisory_xact_lock(` + coldFrontLockKey + `); SET LOCAL client_connection_check_interval = 0;`

	// coldFrontReapSQL removes stale claim rows of this node, such as those of canceled writers. This
	// is safe under the node-local lock: its holder is the node's only writer, and ColdFront removes
	// a live row before it releases that lock.
	coldFrontReapSQL = `SELECT coldfront._release_iceberg_lock(ticket) FROM coldfront.claims
 WHERE iceberg_table = $1::text AND snowflake.get_node(ticket) = current_setting('snowflake.node')::int;`

	coldFrontAcquireSQL = `SELECT coldfront._claim_iceberg_external($1::text)`

	// coldFrontCleanupSQL removes our row if ColdFront's release failed, which only logs a warning.
	coldFrontCleanupSQL = `SELECT coldfront._release_iceberg_lock(ticket) FROM coldfront.claims WHERE ticket = $1::bigint`

	// coldFrontGrantTimeSQL publishes the grant time to waiters.
	coldFrontGrantTimeSQL = `SELECT set_config('application_name', $1::text || ' +' || extract(epoch FROM clock_timestamp())::bigint, true)`

	// coldFrontTicketSQL returns this node's newest ticket for the table, which belongs to the holder
	// of the node-local lock.
	coldFrontTicketSQL = `SELECT coalesce(max(ticket), 0) FROM coldfront.claims
 WHERE iceberg_table = $1::text AND snowflake.get_node(ticket) = current_setting('snowflake.node')::int`

	// coldFrontHeldMeshSQL checks for the claim row by its exact ticket.
	coldFrontHeldMeshSQL = `SELECT pg_backend_pid()::bigint = $3::bigint
   AND EXISTS (SELECT FROM coldfront.claims WHERE ticket = $2::bigint AND iceberg_table = $1::text)`

	// coldFrontSameSessionSQL is the fallback for roles that cannot read the claims. It checks that
	// this is still the session that acquired the claim.
	coldFrontSameSessionSQL = `SELECT pg_backend_pid()::bigint = $1::bigint`

	coldFrontHeldSingleSQL = `SELECT pg_backend_pid()::bigint = $2::bigint AND EXISTS (
	SELECT FROM (SELECT ` + coldFrontLockKey + ` AS h) AS k JOIN pg_locks l
	    ON l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted AND l.pid = pg_backend_pid()
	   AND l.classid = ((k.h >> 32) & 4294967295)::oid AND l.objid = (k.h & 4294967295)::oid)`
)

// coldFrontClaimer implements ModeColdFront. A claim is tied to a transaction, and is released
// however that transaction ends.
type coldFrontClaimer struct {
	claimSet
	server *pgServer
}

// openColdFront checks the server, the grants and the mesh settings.
func openColdFront(ctx context.Context, cfg Config) (Claimer, error) {
	server, err := newServer(cfg)
	if err != nil {
		return nil, err
	}

	var info serverInfo
	var m coldFrontMesh
	err = server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		info, m, err = server.checkColdFront(ctx, conn)
		return err
	})
	if err != nil {
		return nil, err
	}

	if info.pooled {
		server.cfg.Logger.Warn().Str("postgres", server.address).Msg("connection pooler detected; claims require session or transaction pooling")
	}
	if reason := m.missingCancelPrivileges(); reason != "" {
		server.cfg.Logger.Warn().Str("reason", reason).Msg("waiting for a claim cannot be canceled")
	}
	return &coldFrontClaimer{server: server}, nil
}

// checkColdFront inspects a session and fails if its claims would not exclude all other writers.
func (s *pgServer) checkColdFront(ctx context.Context, conn *pgx.Conn) (serverInfo, coldFrontMesh, error) {
	info, err := s.inspect(ctx, conn)
	if err != nil {
		return info, coldFrontMesh{}, err
	}
	if err := errors.Join(s.checkSupported(info), s.checkColdFrontGrants(info)); err != nil {
		return info, coldFrontMesh{}, err
	}

	m, err := s.inspectMesh(ctx, conn)
	return info, m, err
}

// checkColdFrontGrants verifies that the claim function exists and that the role may call it.
func (s *pgServer) checkColdFrontGrants(info serverInfo) error {
	switch {
	case !info.hasColdFront:
		return &SetupError{What: "the ColdFront extension is not installed", Where: s.address, Hint: "connect to the database that has it, or choose another claim mode"}
	case !info.canUseColdFront:
		return &SetupError{What: "the role may not use schema coldfront", Where: s.address, Hint: "GRANT USAGE ON SCHEMA coldfront TO " + pgx.Identifier{s.connConfig.User}.Sanitize()}
	case !info.canCallColdFront:
		return &SetupError{What: "the role may not call coldfront._claim_iceberg_external", Where: s.address, Hint: "GRANT EXECUTE ON FUNCTION coldfront._claim_iceberg_external(text) TO " + pgx.Identifier{s.connConfig.User}.Sanitize()}
	}
	return nil
}

func (c *coldFrontClaimer) Mode() Mode { return ModeColdFront }

func (c *coldFrontClaimer) Acquire(ctx context.Context, key Key, opts AcquireOptions) (*Claim, error) {
	if len(key.Namespace) != 1 {
		return nil, &SetupError{What: fmt.Sprintf("table %s has a nested namespace", key), Hint: "ColdFront supports only single-level namespaces; use another claim mode for this table"}
	}

	started := c.server.cfg.Now()
	conn, err := c.server.connect(ctx)
	if err != nil {
		return nil, acquireError(ctx, key, err)
	}
	if err := c.server.awaitFormerHolders(ctx, conn, key, waitOptions{AcquireOptions: opts, started: started}); err != nil {
		c.server.close(ctx, conn)
		return nil, acquireError(ctx, key, err)
	}

	held, err := c.enter(ctx, conn, key, waitOptions{AcquireOptions: opts, started: started})
	if err != nil {
		// Rolling back releases a claim that was granted just as the wait was canceled.
		c.server.discard(ctx, conn, "ROLLBACK")
		return nil, acquireError(ctx, key, err)
	}

	return c.adopt(ctx, c.server.cfg, grant{
		key: key, mode: ModeColdFront, reference: held.ref, ticket: held.id(),
		started: started, lease: held.lease(c.server, conn), expires: true, term: c.server.cfg.Timing.Lease - c.server.cfg.Timing.Grace,
	})
}

// coldFrontClaim identifies a claim that was requested from ColdFront.
type coldFrontClaim struct {
	ref    string
	pid    int64
	onMesh bool
	// canReap is true on a mesh if the role may remove this node's claim rows.
	canReap bool
	ticket  int64
}

// id returns the ticket, or the backend PID if there is no ticket.
func (c coldFrontClaim) id() string {
	if c.ticket != 0 {
		return strconv.FormatInt(c.ticket, 10)
	}
	return strconv.FormatInt(c.pid, 10)
}

// acquireSQL returns the statements that wait for the claim. They are sent as one query, so that a
// cancel request cannot be lost between them.
func (c coldFrontClaim) acquireSQL() string {
	if c.canReap {
		return coldFrontQueueSQL + coldFrontReapSQL + coldFrontAcquireSQL
	}
	return coldFrontQueueSQL + coldFrontAcquireSQL
}

// lease returns the claim's lease. Its COMMIT writes nothing: it only ends the transaction, which
// makes ColdFront release the claim.
func (c coldFrontClaim) lease(server *pgServer, conn *pgx.Conn) *pgLease {
	l := &pgLease{server: server, conn: conn, inTransaction: true, releaseSQL: "COMMIT"}
	switch {
	case c.onMesh && c.ticket != 0:
		l.heldSQL, l.heldArgs = coldFrontHeldMeshSQL, []any{c.ref, c.ticket, c.pid}
		if c.canReap {
			l.releaseSQL, l.releaseArgs = "COMMIT;"+coldFrontCleanupSQL, []any{c.ticket}
		}
	case c.onMesh:
		l.heldSQL, l.heldArgs = coldFrontSameSessionSQL, []any{c.pid}
	default:
		l.heldSQL, l.heldArgs = coldFrontHeldSingleSQL, []any{c.ref, c.pid}
	}
	return l
}

// enter opens the transaction, waits for the claim in it, and reads the ticket.
func (c *coldFrontClaimer) enter(ctx context.Context, conn *pgx.Conn, key Key, opts waitOptions) (coldFrontClaim, error) {
	s := c.server
	held := coldFrontClaim{ref: key.ColdFront("")}
	if err := s.begin(ctx, conn); err != nil {
		return held, err
	}

	// Check again inside the transaction, because this session's settings determine whether the
	// claim covers the whole mesh.
	info, m, err := s.checkColdFront(ctx, conn)
	if err != nil {
		return held, err
	}
	held.pid, held.onMesh, held.canReap = info.pid, m.enabled, m.enabled && m.missingCancelPrivileges() == ""

	w := c.newWait(conn, key, opts, held)
	if m.enabled {
		w.cancelWait = (&meshCanceler{wait: w, mesh: m, held: held}).cancelWait
	}
	if err := w.run(ctx); err != nil {
		return held, s.classifyColdFront(err)
	}

	held, err = c.recordGrant(ctx, conn, m, held)
	if errors.Is(err, context.DeadlineExceeded) { // The claim was granted but may have expired.
		err = &LostError{Key: key, Reason: err.Error()}
	}
	return held, err
}

func (c *coldFrontClaimer) newWait(conn *pgx.Conn, key Key, opts waitOptions, held coldFrontClaim) *pgWait {
	w := &pgWait{server: c.server, key: key, conn: conn, opts: opts.AcquireOptions, started: opts.started}
	w.block = func(ctx context.Context) error {
		_, err := conn.Exec(ctx, held.acquireSQL(), held.ref)
		return err //nolint:wrapcheck // pgWait names the key.
	}
	w.observe = func(ctx context.Context, sideConn *pgx.Conn) (waitState, error) {
		return c.observeWait(ctx, sideConn, held)
	}
	w.cancelWait = w.cancelStatement
	return w
}

// recordGrant publishes the grant time and reads the ticket of a newly granted claim.
func (c *coldFrontClaimer) recordGrant(ctx context.Context, conn *pgx.Conn, m coldFrontMesh, held coldFrontClaim) (coldFrontClaim, error) {
	ctx, cancel := context.WithTimeout(ctx, c.server.cfg.Timing.Verify)
	defer cancel()
	if _, err := conn.Exec(ctx, coldFrontGrantTimeSQL, c.server.holder); err != nil {
		return held, fmt.Errorf("record grant time of claim %s: %w", held.ref, err)
	}

	if !m.enabled || !m.canReadClaims {
		return held, nil
	}
	if err := conn.QueryRow(ctx, coldFrontTicketSQL, held.ref).Scan(&held.ticket); err != nil {
		return held, fmt.Errorf("read ticket of claim %s: %w", held.ref, err)
	}
	if held.ticket == 0 {
		return held, fmt.Errorf("read ticket of claim %s: ColdFront granted it but lists no claim for this node", held.ref)
	}
	return held, nil
}

// begin opens the claim's transaction. All settings are transaction-local, so they work through a
// pooler and do not leak to the session's next user.
//
// Timeouts are disabled, because interrupting ColdFront's function would leave its row behind (see
// coldFrontQueueSQL). The idle timeout cannot fire during the call. READ COMMITTED is required: a
// stricter level would never see the peers' acks, and would pin a snapshot for the whole claim.
func (s *pgServer) begin(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Connect)
	defer cancel()
	sql := fmt.Sprintf(`BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;
SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = %d;
SET LOCAL client_connection_check_interval = %d;
%s
%s`,
		s.cfg.Timing.Lease.Milliseconds(), s.cfg.Timing.ConnectionCheck.Milliseconds(), keepaliveSQL("SET LOCAL"), disableTransactionTimeoutSQL(true))
	if _, err := conn.PgConn().Exec(ctx, sql).ReadAll(); err != nil {
		return fmt.Errorf("begin claim transaction at PostgreSQL %s: %w", s.address, err)
	}
	return nil
}

// classifyColdFront converts a permission error inside ColdFront's function into a *SetupError.
func (s *pgServer) classifyColdFront(err error) error {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "42501" {
		return &SetupError{What: "ColdFront's claim function lacks a required privilege", Where: s.address, Hint: "grant that privilege to the role", Err: err}
	}
	return err
}
