package claim

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
)

// coldFrontMesh describes a session's ColdFront mesh settings and privileges.
type coldFrontMesh struct {
	// enabled is true if claims cover the whole mesh. ColdFront requires the settings snowflake.node and
	// coldfront.loopback_dsn for that.
	enabled bool
	// hasSpock is true if spock.node exists, and canListNodes if the role may read it.
	hasSpock, canListNodes bool
	// canReadClaims is true if the role may read the claims and map tickets to nodes.
	canReadClaims bool
	// beta is true for versions before 1.0.
	beta bool
}

// coldFrontBetaSQL is a SQL expression that is true if the installed ColdFront is a beta. It looks for the function
// with which the writers of a beta removed abandoned claims.
const coldFrontBetaSQL = `EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
                WHERE n.nspname = 'coldfront' AND p.proname = '_release_iceberg_lock')`

// meshSQL returns the fields of coldFrontMesh, in the order of their declaration.
const meshSQL = `
SELECT coldfront._bakery_armed() IS TRUE,
       EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname = 'spock' AND c.relname = 'node'),
       EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname = 'spock' AND c.relname = 'node'
                  AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')),
       EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname = 'coldfront' AND c.relname = 'claims'
                  AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT'))
       AND EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
                WHERE n.nspname = 'snowflake' AND p.proname = 'get_node'
                  AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE')),
       ` + coldFrontBetaSQL

// inspectMesh reads whether the session's ColdFront claims cover a mesh, and what the role may see of that mesh. It
// returns a *SetupError if the server is a node of Spock, the replication extension, but lacks ColdFront's mesh
// settings. ColdFront would then reject every claim. A beta would instead silently lock only this node, which is
// accepted if Spock has no other node.
func (s *pgServer) inspectMesh(ctx context.Context, conn *pgx.Conn) (coldFrontMesh, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Connect)
	defer cancel()

	var m coldFrontMesh
	if err := conn.QueryRow(ctx, meshSQL).Scan(&m.enabled, &m.hasSpock, &m.canListNodes, &m.canReadClaims, &m.beta); err != nil {
		return m, s.queryError(err, "call coldfront._bakery_armed", "EXECUTE ON FUNCTION coldfront._bakery_armed()")
	}
	if m.enabled || !m.hasSpock {
		return m, nil
	}

	const fix = "set snowflake.node and coldfront.loopback_dsn in postgresql.conf, which requires ColdFront 1.0 or newer"
	if !m.canListNodes {
		return m, &SetupError{What: "spock is installed, ColdFront's mesh settings are empty, and the role may not read spock.node", Where: s.address, Advice: fix + ", or grant USAGE on schema spock and SELECT on spock.node"}
	}
	var nodes int
	if err := conn.QueryRow(ctx, "SELECT count(*) FROM spock.node").Scan(&nodes); err != nil {
		return m, fmt.Errorf("count nodes of the mesh at PostgreSQL %s: %w", s.address, err)
	}
	if nodes > 1 || (nodes == 1 && !m.beta) {
		return m, &SetupError{What: "the server is a Spock node, but ColdFront's mesh settings are empty", Where: s.address, Advice: fix}
	}
	return m, nil
}

// observeWait finds out whom the session held.pid is waiting for in its request for the table ref, for progress reports
// and timeout errors. It queries over sideConn, because the waiting connection is blocked. It reads this node's lock
// queue and, once the session is past that queue, the claims of the other nodes if the role may read them.
func (c *coldFrontClaimer) observeWait(ctx context.Context, sideConn *pgx.Conn, held coldFrontClaim, ref string) (waitState, error) {
	state, holder, err := c.server.observeLock(ctx, sideConn, coldFrontLockKey, ref, held.pid)
	if err != nil || holder != held.pid {
		return state, err
	}
	if !held.onMesh {
		return waitState{}, nil
	}

	// This session holds the node-local lock, so it is waiting for other nodes.
	state = waitState{queued: true}
	var ticket int64
	if err := sideConn.QueryRow(ctx, coldFrontTicketSQL, ref).Scan(&ticket); err != nil {
		state.Detail = "waiting for other nodes; the role may not read coldfront.claims"
		return state, nil //nolint:nilerr // Detail reports the failure.
	}

	// The wait goes on if either query fails; its description is only less complete.
	var node, other int64
	if err := sideConn.QueryRow(ctx, meshHolderSQL, ref, ticket).Scan(&node, &other); err == nil {
		state.Holder = "node " + strconv.FormatInt(node, 10) + " (ticket " + strconv.FormatInt(other, 10) + ")"
	}
	state.Detail, _, _ = describeAcks(ctx, sideConn, ticket)
	return state, nil
}

const (
	// meshHolderSQL returns the node and the ticket of the oldest claim that another node has on the table $1. $2 is
	// the caller's own ticket.
	meshHolderSQL = `SELECT snowflake.get_node(ticket), ticket FROM coldfront.claims
 WHERE iceberg_table = $1::text AND ticket <> $2::bigint
   AND snowflake.get_node(ticket) <> current_setting('snowflake.node')::int
 ORDER BY ticket LIMIT 1`

	// meshMissingAcksSQL lists the nodes that have not acknowledged a ticket.
	meshMissingAcksSQL = `SELECT coalesce(string_agg(n.node_name::text, ', ' ORDER BY n.node_name), '') FROM spock.node n
 WHERE n.node_id NOT IN (SELECT node_id FROM spock.local_node)
   AND NOT EXISTS (SELECT FROM coldfront.claim_acks a WHERE a.ticket = $1::bigint AND a.ack_from_name = n.node_name)`
)

// describeAcks reports whether every other node of a ColdFront mesh has acknowledged a ticket. If not, detail names the
// missing nodes for display, as in "no ack yet from n2". If the role may not read the acks, detail is empty and
// isComplete is false.
func describeAcks(ctx context.Context, conn *pgx.Conn, ticket int64) (detail string, isComplete bool, _ error) {
	var missing string
	err := conn.QueryRow(ctx, meshMissingAcksSQL, ticket).Scan(&missing)
	switch {
	case isPermissionDenied(err):
		return "", false, nil
	case err != nil:
		return "", false, fmt.Errorf("read the acks of ticket %d: %w", ticket, err)
	case missing != "":
		return "no ack yet from " + missing, false, nil
	}
	return "", true, nil
}
