package bakery_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// negativeControl is a negative control for one protection of the protocol. Its scenario must pass on the
// real schema and fail once the protection is removed, which shows that it can detect the fault.
type negativeControl struct {
	name string
	// function is weakened by replacing original with weakened in its source.
	function, original, weakened string
	// propertyHolds runs the scenario on an unused table and reports whether the protected property held.
	propertyHolds func(t *testing.T, m *mesh, table string) bool
}

func TestProtocol_NegativeControls(t *testing.T) {
	testenv.Integration(t)
	controls := []negativeControl{
		{name: "node-local lock", function: "claim(text,text)", original: "PERFORM pg_advisory_lock(bakery._owner_key(p_table));", weakened: "NULL;", propertyHolds: oneWriterPerNode},
		// Raising the floor blocks on the row that a concurrent ticket draw has locked. That is a
		// second guard, so it must be removed too.
		{name: "gate lock around the ack decision", function: "_decide(bakery.claims,integer)", original: "PERFORM pg_advisory_xact_lock(bakery._gate_key(p_claim.table_name));\n" +
			"  PERFORM bakery._raise_floor(p_claim.table_name, p_claim.ticket);", weakened: "NULL;", propertyHolds: decisionSeesUncommittedTicket},
		{name: "reaper on insert", function: "claim(text,text)", original: "PERFORM bakery._reap(p_table, v_me);", weakened: "NULL;", propertyHolds: nodeRecoversFromDeadWriter},
		{name: "reaper on apply", function: "_decide(bakery.claims,integer)", original: "PERFORM bakery._reap(p_claim.table_name, p_me);", weakened: "NULL;", propertyHolds: peerRecoversFromDeadWriter},
		{name: "poke", function: "poke(bigint)", original: "poke = poke + 1", weakened: "poke = poke", propertyHolds: peerRecoversFromDeadWriter},
		{name: "floor", function: "_draw(text,integer)", original: "(v_seen >> 22) + 1", weakened: "0", propertyHolds: ticketExceedsAckedTickets},
		{name: "persistent floor", function: "_draw(text,integer)", original: "(SELECT f.ticket FROM bakery.floors f WHERE f.table_name = p_table)", weakened: "0", propertyHolds: ticketExceedsReleasedTickets},
		{name: "floors in answers", function: "_apply_answer()", original: "PERFORM bakery._raise_floor(NEW.table_name, NEW.floor);", weakened: "NULL;", propertyHolds: helloRaisesFloor},
		{name: "holder defers acks", function: "_ack_all(text,integer)", original: "o.entered_at IS NOT NULL OR", weakened: "", propertyHolds: holderDefersSmallerTicket},
		{name: "heartbeat recheck on enter", function: "enter(bigint,integer[],text[])", original: "AND s.heartbeat = h.heartbeat", weakened: "", propertyHolds: skippedPeerReappears},
		{name: "release sends deferred acks", function: "release(text,bigint)", original: "PERFORM bakery._ack_all(p_table, v_me);", weakened: "NULL;", propertyHolds: releaseSendsAcks},
	}

	forEachVersion(t, func(t *testing.T, m *mesh) {
		for _, c := range controls {
			t.Run(c.name, func(t *testing.T) {
				require.True(t, c.propertyHolds(t, m, keyOf(c.name+", intact")), "the scenario must pass with the protection")
				restore := m.weaken(t, c)
				defer restore()
				require.False(t, c.propertyHolds(t, m, keyOf(c.name+", weakened")), "the scenario must fail without the protection")
			})
		}
	})
}

// weaken removes the protection c on every node.
func (m *mesh) weaken(t *testing.T, c negativeControl) (restore func()) {
	t.Helper()
	var undo []func()
	for i := range m.plan.Nodes {
		conn := m.session(t, i)
		source := queryValue[string](t, conn, "SELECT pg_get_functiondef(('bakery.' || $1)::regprocedure)", c.function)
		require.Contains(t, source, c.original)

		mustExec(t, conn, strings.ReplaceAll(source, c.original, c.weakened))
		undo = append(undo, func() { mustExec(t, conn, source) })
	}
	return func() {
		for _, u := range undo {
			u()
		}
	}
}

// happensSoon reports whether done returns true within three seconds. It is meant for events that
// take milliseconds on a healthy mesh.
func happensSoon(t *testing.T, done func() bool) bool {
	t.Helper()
	deadline := time.NewTimer(3 * time.Second)
	defer deadline.Stop()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for {
		if done() {
			return true
		}
		select {
		case <-tick.C:
		case <-deadline.C:
			return false
		}
	}
}

// insertClaim inserts a claim and returns its ticket.
func insertClaim(t *testing.T, conn *pgx.Conn, table, holder string) int64 {
	t.Helper()
	return queryValue[int64](t, conn, "SELECT bakery.claim($1, $2)", table, holder)
}

func entersSoon(t *testing.T, conn *pgx.Conn, ticket int64) bool {
	t.Helper()
	return happensSoon(t, func() bool { return tryEnter(t, conn, ticket) })
}

// countAcks returns the number of acks that have arrived for ticket.
func countAcks(t *testing.T, conn *pgx.Conn, ticket int64) int {
	t.Helper()
	return queryValue[int](t, conn, "SELECT count(*)::int FROM bakery.acks WHERE ticket = $1", ticket)
}

// waitForClaim waits until node has applied a claim. The node decides whether to ack it in the same
// transaction.
func (m *mesh) waitForClaim(t *testing.T, node int, ticket int64) {
	t.Helper()
	conn := m.session(t, node)
	require.True(t, happensSoon(t, func() bool {
		return queryValue[bool](t, conn, "SELECT EXISTS (SELECT FROM bakery.claims WHERE ticket = $1)", ticket)
	}))
}

// releaseAndClose releases the sessions' claims on table and closes the sessions.
func releaseAndClose(t *testing.T, table string, conns ...*pgx.Conn) {
	t.Helper()
	for _, conn := range conns {
		_, _ = conn.Exec(context.Background(), "ROLLBACK")
		_, _ = conn.Exec(context.Background(), "SELECT bakery.release($1, ticket) FROM bakery.claims WHERE table_name = $1 AND pid = pg_backend_pid()", table)
		_ = conn.Close(context.Background())
	}
}

// skewClock shifts the clock from which node draws tickets by ms milliseconds.
func (m *mesh) skewClock(t *testing.T, node int, ms int64) (restore func()) {
	t.Helper()
	return m.patchFunction(t, node, "_clock_ms()", "- 1577836800000", "- 1577836800000 + ("+itoa(ms)+")")
}

// patchFunction replaces old with weak in the source of a function on a single node.
func (m *mesh) patchFunction(t *testing.T, node int, function, old, weak string) (restore func()) {
	t.Helper()
	single := &mesh{server: m.server}
	single.plan.Nodes = m.plan.Nodes[node : node+1]
	return single.weaken(t, negativeControl{function: function, original: old, weakened: weak})
}

// disableLink stops node from receiving the rows of node from until resume is called.
func (m *mesh) disableLink(t *testing.T, node, from int) (resume func()) {
	t.Helper()
	conn := m.session(t, node)
	name := "bakery_main_" + itoa(int64(node+1)) + "_from_" + itoa(int64(from+1))
	mustExec(t, conn, "ALTER SUBSCRIPTION "+name+" DISABLE")
	require.True(t, happensSoon(t, func() bool {
		return queryValue[bool](t, conn, "SELECT NOT EXISTS (SELECT FROM pg_stat_subscription WHERE subname = $1 AND pid IS NOT NULL)", name)
	}))
	return func() { mustExec(t, conn, "ALTER SUBSCRIPTION "+name+" ENABLE") }
}
