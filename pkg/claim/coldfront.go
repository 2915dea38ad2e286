package claim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// coldFrontAcquireSQL waits for ColdFront's claim on the table name $1, which lasts until the transaction ends. It
	// is safe to interrupt: on a mesh the claim row may remain, but ColdFront removes it as soon as another writer
	// needs the table.
	coldFrontAcquireSQL = `SELECT coldfront._claim_iceberg_external($1::text)`

	// coldFrontGrantTimeSQL sets application_name to the holder's name $1 and the current time, so that waiters can
	// report how long the claim has been held.
	coldFrontGrantTimeSQL = `SELECT set_config('application_name', $1::text || ' +' || extract(epoch FROM clock_timestamp())::bigint, true)`

	// coldFrontTicketSQL returns this node's newest ticket for the table $1, or 0 if there is none. That ticket belongs
	// to the session that holds ColdFront's lock on this node, because writers take the lock before they draw a ticket.
	coldFrontTicketSQL = `SELECT coalesce(max(ticket), 0) FROM coldfront.claims
 WHERE iceberg_table = $1::text AND snowflake.get_node(ticket) = current_setting('snowflake.node')::int`

	// coldFrontHeldMeshSQL reports whether a claim on a mesh is still held: the session is still backend $2, and each
	// of the tickets $1 still has its row in coldfront.claims.
	coldFrontHeldMeshSQL = `SELECT pg_backend_pid()::bigint = $2::bigint
   AND (SELECT count(*) FROM coldfront.claims WHERE ticket = ANY ($1::bigint[])) = cardinality($1::bigint[])`

	// coldFrontOtherTicketSQL reports whether another writer has asked for the table: whether any of the table's names
	// $1 has a claim besides the holder's tickets $2.
	coldFrontOtherTicketSQL = `SELECT EXISTS (SELECT FROM coldfront.claims WHERE iceberg_table = ANY ($1::text[]) AND ticket <> ALL ($2::bigint[]))`

	// coldFrontSameSessionSQL checks a claim on a mesh for roles that cannot read coldfront.claims. It reports only
	// whether the session is still backend $1, which acquired the claim.
	coldFrontSameSessionSQL = `SELECT pg_backend_pid()::bigint = $1::bigint`
)

// PostgreSQL error codes.
const (
	insufficientPrivilege = "42501"
	raiseException        = "P0001"
)

// coldFrontClaimer implements ModeColdFront. A claim is tied to a transaction, and is released
// however that transaction ends.
type coldFrontClaimer struct {
	claimSet
	server *pgServer
	onMesh bool // whether the server was a node of a mesh at the time of Open
}

// openColdFront returns the Claimer for ModeColdFront. It first checks the server, the role's privileges and the mesh
// settings, and returns a *SetupError if an operator must correct them.
func openColdFront(ctx context.Context, cfg Config) (Claimer, error) {
	server, err := newServer(cfg)
	if err != nil {
		return nil, err
	}

	var info serverInfo
	var mesh coldFrontMesh
	err = server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if info, mesh, err = server.checkColdFront(ctx, conn); err != nil {
			return err
		}
		_, err = server.registeredReferences(ctx, conn)
		return err
	})
	if err != nil {
		return nil, err
	}

	if info.pooled {
		server.cfg.Logger.Warn().Str("postgres", server.address).Msg("connection pooler detected; claims require session or transaction pooling")
	}
	return &coldFrontClaimer{server: server, onMesh: mesh.enabled}, nil
}

// checkColdFront returns what a session can see of the server and of ColdFront's mesh settings. It returns a
// *SetupError if the session cannot acquire ColdFront claims, or if its claims would not exclude all other writers.
func (s *pgServer) checkColdFront(ctx context.Context, conn *pgx.Conn) (serverInfo, coldFrontMesh, error) {
	info, err := s.inspect(ctx, conn)
	if err != nil {
		return info, coldFrontMesh{}, err
	}
	if err := errors.Join(s.checkSupported(info), s.checkColdFrontPrivileges(info)); err != nil {
		return info, coldFrontMesh{}, err
	}

	m, err := s.inspectMesh(ctx, conn)
	if err == nil && m.enabled && m.beta {
		err = &SetupError{
			What: "the mesh runs a ColdFront beta, in which an interrupted wait for a claim blocks every writer", Where: s.address,
			Advice: "upgrade ColdFront to 1.0 or newer",
		}
	}
	return info, m, err
}

// checkColdFrontPrivileges returns a *SetupError unless ColdFront's claim function exists and the role may call it.
func (s *pgServer) checkColdFrontPrivileges(info serverInfo) error {
	switch {
	case !info.hasColdFront:
		return &SetupError{What: "the ColdFront extension is not installed", Where: s.address, Advice: "connect to the database that has it, or choose another claim mode"}
	case !info.canUseColdFront:
		return &SetupError{What: "the role may not use schema coldfront", Where: s.address, Advice: s.grantSQL(coldFrontUsage)}
	case !info.canCallColdFront:
		return &SetupError{What: "the role may not call coldfront._claim_iceberg_external", Where: s.address, Advice: s.grantSQL("EXECUTE ON FUNCTION coldfront._claim_iceberg_external(text)")}
	}
	return nil
}

// coldFrontUsage is the privilege that every use of ColdFront's tables and functions requires.
const coldFrontUsage = "USAGE ON SCHEMA coldfront"

// grantSQL returns the GRANT statements that would give the privileges to the connection's role, as advice for an
// error.
func (s *pgServer) grantSQL(privileges ...string) string {
	var statements []string
	for _, privilege := range privileges {
		statements = append(statements, "GRANT "+privilege+" TO "+pgx.Identifier{s.connConfig.User}.Sanitize())
	}
	return strings.Join(statements, "; ")
}

func isPermissionDenied(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Code == insufficientPrivilege
}

// queryError wraps the error of a query with the server's address and with action, such as "read coldfront.claims". If
// permission was denied, it returns a *SetupError whose advice is to grant the given privileges.
func (s *pgServer) queryError(err error, action string, privileges ...string) error {
	if isPermissionDenied(err) {
		return &SetupError{What: "the role may not " + action, Where: s.address, Advice: s.grantSQL(privileges...), Err: err}
	}
	return fmt.Errorf("%s at PostgreSQL %s: %w", action, s.address, err)
}

func (c *coldFrontClaimer) Mode() Mode { return ModeColdFront }

func (c *coldFrontClaimer) Close() error {
	defer c.server.observers.close()
	return c.claimSet.Close()
}

// Acquire implements [Claimer.Acquire]. It opens a connection, and waits for ColdFront's claim in a transaction that
// stays open until the claim is released.
func (c *coldFrontClaimer) Acquire(ctx context.Context, key Key, opts AcquireOptions) (_ *Claim, err error) {
	// Start measuring recency, and start the pings, before the wait. A peer can acknowledge the request and then skip
	// this node before the claim is granted.
	acks := newAckClock(c.server.cfg)
	if opts.KeepRecent && c.onMesh {
		acks.startPings(ctx, func(ctx context.Context) error { return c.ping(ctx, key) })
	}
	defer func() {
		if err != nil {
			acks.stop()
		}
	}()

	// Connect. After a failover, let the claims that the former primary granted expire first.
	started := c.server.cfg.Now()
	conn, err := c.server.connect(ctx)
	if err != nil {
		return nil, acquireError(ctx, key, err)
	}
	if err := c.server.awaitFormerHolders(ctx, conn, key, waitOptions{AcquireOptions: opts, started: started}); err != nil {
		c.server.close(ctx, conn)
		return nil, acquireError(ctx, key, err)
	}

	// Wait for the claim on each of ColdFront's names for the table.
	held, err := c.enter(ctx, conn, key, waitOptions{AcquireOptions: opts, started: started})
	if len(held.refs) > 0 && errors.Is(err, context.DeadlineExceeded) { // The claim was granted but may have expired.
		err = &LostError{Key: key, Reason: err.Error()}
	}
	if err != nil {
		// Rolling back releases a claim that was granted just as the wait was canceled.
		c.server.discard(ctx, conn, "ROLLBACK")
		return nil, acquireError(ctx, key, err)
	}

	// Hand the open transaction to the keeper. The term leaves room for Timing.Grace within the server's idle timeout.
	// Recency matters only on a mesh, where other nodes can skip this node.
	g := grant{
		key: key, mode: ModeColdFront, reference: held.refs[0], ticket: held.id(),
		started: started, lease: held.lease(c.server, conn), expires: true, term: c.server.cfg.Timing.Lease - c.server.cfg.Timing.Grace,
		contended: []contentionCheck{held.contentionCheck(c.server)},
	}
	if held.onMesh {
		acks.recordGrant()
		g.acks = acks
	} else {
		acks.stop()
	}
	return c.adopt(ctx, c.server.cfg, g)
}

// coldFrontClaim records what ColdFront has granted to one session, so that the claim can be checked later.
type coldFrontClaim struct {
	// refs lists ColdFront's names for the table on which the claim has been granted. A table usually has one.
	refs   []string
	pid    int64 // of the backend that holds the claim
	onMesh bool
	// tickets holds the ticket for each name in refs, if this is a mesh and the role may read them.
	tickets []int64
}

// id returns the value of Claim.Ticket: the first ticket, or the backend PID if there is no ticket.
func (c coldFrontClaim) id() string {
	if len(c.tickets) > 0 {
		return strconv.FormatInt(c.tickets[0], 10)
	}
	return strconv.FormatInt(c.pid, 10)
}

// lease returns the pgLease that checks and releases the claim that conn holds. On a single node, the check looks for
// ColdFront's advisory lock. On a mesh it looks for the claim's tickets or, if the role may not read them, only
// confirms that the session is the same. The release is a COMMIT that writes nothing: it only ends the transaction,
// which makes ColdFront release the claim.
func (c coldFrontClaim) lease(server *pgServer, conn *pgx.Conn) *pgLease {
	l := &pgLease{server: server, conn: conn, inTransaction: true, releaseSQL: "COMMIT"}
	switch {
	case len(c.tickets) > 0:
		l.heldSQL = coldFrontHeldMeshSQL
		l.heldArgs = []any{c.tickets, c.pid}
	case c.onMesh:
		l.heldSQL = coldFrontSameSessionSQL
		l.heldArgs = []any{c.pid}
	default: // All locks of the transaction are released together, so one is enough to check.
		l.heldSQL = coldFrontLockKey.heldSQL()
		l.heldArgs = []any{c.refs[0], c.pid}
	}
	return l
}

// contentionCheck returns the function with which Claim.Contended looks for writers that wait for this claim. The
// function reads this node's lock queue and, on a mesh, the claims of the other nodes. It always reports true if the
// role may not read those claims.
func (c coldFrontClaim) contentionCheck(server *pgServer) contentionCheck {
	if c.onMesh && len(c.tickets) == 0 { // The role cannot see the waiters on other nodes.
		return func(context.Context) (bool, error) { return true, nil }
	}

	return server.checkOnObserver(func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		for _, ref := range c.refs {
			if contended, err := server.isLockContended(ctx, conn, coldFrontLockKey, ref, c.pid); contended || err != nil {
				return true, err
			}
		}
		if !c.onMesh {
			return false, nil
		}
		return server.hasOtherTicket(ctx, conn, coldFrontOtherTicketSQL, c.refs, c.tickets)
	})
}

// enter opens a transaction on conn and waits in it until ColdFront has granted the claim on the table. ColdFront may
// know the table under several spellings of its name, and enter claims each. After an error, the result lists the names
// that were granted so far, and the caller must roll back to release them.
func (c *coldFrontClaimer) enter(ctx context.Context, conn *pgx.Conn, key Key, opts waitOptions) (coldFrontClaim, error) {
	s := c.server
	var held coldFrontClaim

	// The role's timeouts are disabled, because the caller limits the wait. The idle timeout cannot fire during the
	// call.
	setupSQL := fmt.Sprintf(`SET TRANSACTION READ WRITE; SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = %d; SET LOCAL client_connection_check_interval = %d; %s %s`,
		s.cfg.Timing.Lease.Milliseconds(), s.cfg.Timing.ConnectionCheck.Milliseconds(), keepaliveSQL("SET LOCAL"), disableTransactionTimeoutSQL(true))
	if err := s.begin(ctx, conn, setupSQL); err != nil {
		return held, err
	}

	// Check again inside the transaction, because this session's settings determine whether the
	// claim covers the whole mesh.
	info, m, err := s.checkColdFront(ctx, conn)
	if err != nil {
		return held, err
	}
	held.pid = info.pid
	held.onMesh = m.enabled

	// Claim one name at a time. Read coldfront.tiered_views again after each wait, because the previous holder may have
	// registered the table.
	for {
		refs, err := s.coldFrontReferences(ctx, conn, key)
		if err != nil {
			return held, err
		}
		refs = slices.DeleteFunc(refs, func(ref string) bool { return slices.Contains(held.refs, ref) })
		if len(refs) == 0 {
			break
		}

		w := &pgWait{server: s, key: key, conn: conn, opts: opts}
		if err := c.wait(ctx, w, held, refs[0]); err != nil {
			return held, s.classifyColdFront(err)
		}
		held.refs = append(held.refs, refs[0])
	}
	return c.recordGrant(ctx, conn, m, held)
}

// wait blocks until ColdFront grants the claim on ref, one of its names for the table. w supplies the connection and
// the timeout, and held identifies the waiting session in progress reports. wait returns a *HeldError if the timeout
// expires.
func (c *coldFrontClaimer) wait(ctx context.Context, w *pgWait, held coldFrontClaim, ref string) error {
	w.block = func(ctx context.Context) error {
		_, err := w.conn.Exec(ctx, coldFrontAcquireSQL, ref)
		return err //nolint:wrapcheck // pgWait names the key.
	}
	w.observe = func(ctx context.Context, sideConn *pgx.Conn) (waitState, error) {
		return c.observeWait(ctx, sideConn, held, ref)
	}

	err := w.run(ctx)
	if timeout, ok := errors.AsType[*HeldError](err); ok {
		timeout.Reference = ref
	}
	return err
}

// recordGrant completes a newly granted claim. It writes the grant time to application_name, where waiters can read it.
// It returns held with the tickets added, if this is a mesh and the role may read them.
func (c *coldFrontClaimer) recordGrant(ctx context.Context, conn *pgx.Conn, m coldFrontMesh, held coldFrontClaim) (coldFrontClaim, error) {
	ctx, cancel := context.WithTimeout(ctx, c.server.cfg.Timing.Verify)
	defer cancel()
	if _, err := conn.Exec(ctx, coldFrontGrantTimeSQL, c.server.holder); err != nil {
		return held, fmt.Errorf("record grant time of claim %s: %w", held.refs[0], err)
	}

	if !m.enabled || !m.canReadClaims {
		return held, nil
	}
	held.tickets = make([]int64, len(held.refs))
	for i, ref := range held.refs {
		if err := conn.QueryRow(ctx, coldFrontTicketSQL, ref).Scan(&held.tickets[i]); err != nil {
			return held, fmt.Errorf("read ticket of claim %s: %w", ref, err)
		}
		if held.tickets[i] == 0 {
			return held, fmt.Errorf("read ticket of claim %s: ColdFront granted it but lists no claim for this node", ref)
		}
	}
	return held, nil
}

// classifyColdFront converts an error of ColdFront's claim function into a *SetupError if the function lacks a
// permission or rejects the server's settings. It returns other errors unchanged.
func (s *pgServer) classifyColdFront(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case isPermissionDenied(err):
		return &SetupError{What: "ColdFront's claim function lacks a required privilege", Where: s.address, Advice: "grant that privilege to the role", Err: err}
	case ok && pgErr.Code == raiseException:
		return &SetupError{What: "ColdFront rejected the claim", Where: s.address, Advice: cmp.Or(pgErr.Hint, "correct ColdFront's mesh setup; its own writes fail in the same way"), Err: err}
	}
	return err
}
