package bakery_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"compactor/pkg/claim/bakery"
)

func TestProtocol(t *testing.T) {
	forEachVersion(t, func(t *testing.T, m *mesh) {
		for name, test := range map[string]func(*testing.T, *mesh){
			"a writer enters when every peer has acked":        testAcks,
			"status names holder, waiter and missing acks":     testStatus,
			"a second node reads the first one's registration": testRegistry,
			"a writer in plain SQL":                            testPlainSQL,
			"an expired SQL lease cannot be renewed":           testPlainSQLLease,
			"tables do not wait for each other":                testIndependentTables,
			"a forced release unblocks the next writer":        testForceRelease,
			"a session claims a table once":                    testDuplicateClaim,
			"a dead writer had the same process id":            testReusedPid,
			"isolation other than READ COMMITTED is rejected":  testIsolationLevel,
			"the apply worker does not wait for a stuck gate":  testGateLockTimeout,
			"grants":  testGrants,
			"tracing": testTrace,
		} {
			t.Run(name, func(t *testing.T) { test(t, m) })
		}
		m.requireEmpty(t)
	})
}

func testAcks(t *testing.T, m *mesh) {
	a, b := m.session(t, 0), m.session(t, 1)
	first := acquire(t, a, keyOf("t"), "first")
	require.True(t, queryValue[bool](t, a, "SELECT bakery.holding($1)", first))
	require.False(t, queryValue[bool](t, b, "SELECT bakery.holding($1)", first), "another session does not hold it")
	second := queryValue[int64](t, b, `SELECT bakery.claim('lake"s"."t"', 'second')`)
	require.Greater(t, second, first)
	require.False(t, tryEnter(t, b, second))
	require.True(t, queryValue[bool](t, a, `SELECT bakery.release('lake"s"."t"', $1)`, first))
	require.False(t, queryValue[bool](t, a, `SELECT bakery.release('lake"s"."t"', $1)`, first), "the claim was already released")
	eventually(t, "the second writer acquires the claim", func() bool { return tryEnter(t, b, second) })
	require.True(t, queryValue[bool](t, b, `SELECT bakery.release('lake"s"."t"', $1)`, second))
}

func testStatus(t *testing.T, m *mesh) {
	a, b := m.session(t, 0), m.session(t, 1)
	held := acquire(t, a, keyOf("status"), "compactor@a")
	waiting := queryValue[int64](t, b, `SELECT bakery.claim('lake"s"."status"', 'writer@b')`)
	c := m.session(t, 2)
	var seen []bakery.Claim
	eventually(t, "node 3 has received both claims and their acks", func() bool {
		var err error
		seen, err = bakery.Status(t.Context(), c, keyOf("status"))
		require.NoError(t, err)
		return len(seen) == 2 && seen[0].Entered && len(seen[0].Missing) == 0 && len(seen[1].Missing) == 1
	})

	for i := range seen {
		require.Less(t, seen[i].Age, time.Minute)
		seen[i].Age, seen[i].HeldFor = 0, 0
	}
	require.Equal(t, []bakery.Claim{
		{Table: keyOf("status"), Ticket: held, Node: "n1", Entered: true, Holder: "compactor@a", Pid: int(a.PgConn().PID())},
		{Table: keyOf("status"), Ticket: waiting, Node: "n2", Holder: "writer@b", Pid: int(b.PgConn().PID()),
			Missing: []bakery.MissingAck{{Node: "n1", BlockingTicket: held, Holder: "compactor@a"}}},
	}, seen)
	releaseAndClose(t, keyOf("status"), a, b)
}

func testRegistry(t *testing.T, m *mesh) {
	a, b := m.session(t, 0), m.session(t, 1)
	first := acquire(t, a, keyOf("registered"), "a")
	second := queryValue[int64](t, b, `SELECT bakery.claim('lake"s"."registered"', 'b')`)
	created, err := bakery.Register(t.Context(), m.session(t, 0), first, "public.t")
	require.NoError(t, err)
	require.True(t, created)

	_, err = bakery.Register(t.Context(), b, second, "public.other")
	require.ErrorContains(t, err, "does not hold a claim", "a waiter cannot register a table")
	mustExec(t, a, `SELECT bakery.release('lake"s"."registered"', $1)`, first)
	eventually(t, "writer b acquires the claim", func() bool { return tryEnter(t, b, second) })

	_, err = bakery.Register(t.Context(), b, second, "public.other")
	require.ErrorContains(t, err, "already registered as public.t")
	created, err = bakery.Register(t.Context(), b, second, "public.t")
	require.NoError(t, err)
	require.False(t, created)

	mustExec(t, b, `SELECT bakery.release('lake"s"."registered"', $1)`, second)
	found, err := bakery.Registry(t.Context(), b)
	require.NoError(t, err)
	require.Len(t, found, 1)
	require.Equal(t, bakery.Registration{Table: keyOf("registered"), Relation: "public.t", Node: 1, NodeName: "n1", RegisteredAt: found[0].RegisteredAt}, found[0])
}

func testPlainSQL(t *testing.T, m *mesh) {
	a, b := m.session(t, 0), m.session(t, 1)
	const call = `CALL bakery.acquire('lake"s"."sql"', 'writer', NULL, interval '5 s')`
	ticket := queryValue[int64](t, a, call)
	require.True(t, queryValue[bool](t, a, "SELECT bakery.holding($1) AND bakery.keep($1)", ticket))

	var pgErr *pgconn.PgError
	_, err := b.Exec(t.Context(), `CALL bakery.acquire('lake"s"."sql"', 'writer', NULL, interval '1 s')`)
	require.ErrorAs(t, err, &pgErr)
	require.Equal(t, "BK009", pgErr.Code)
	require.Zero(t, queryValue[int](t, b, `SELECT count(*)::int FROM bakery.claims WHERE table_name = 'lake"s"."sql"' AND node = 2`), "a timeout leaves no claim")

	_, err = m.session(t, 0).Exec(t.Context(), `CALL bakery.acquire('lake"s"."sql"', 'writer', NULL, interval '0.1 s')`)
	require.ErrorAs(t, err, &pgErr, "a writer on the same node still holds the claim")
	require.Equal(t, "BK009", pgErr.Code)
	require.True(t, queryValue[bool](t, a, `SELECT bakery.release('lake"s"."sql"', $1)`, ticket))

	ticket = queryValue[int64](t, a, `CALL bakery.acquire('lake"s"."sql"', 'writer', NULL, interval '0')`)
	require.True(t, queryValue[bool](t, a, `SELECT bakery.release('lake"s"."sql"', $1)`, ticket), "an uncontended claim is granted regardless of the timeout")
	ticket = queryValue[int64](t, b, call)
	require.True(t, queryValue[bool](t, b, `SELECT bakery.release('lake"s"."sql"', $1)`, ticket))
}

func testPlainSQLLease(t *testing.T, m *mesh) {
	a := m.session(t, 0)
	mustExec(t, a, "UPDATE bakery.self SET claim_window = '1 s'")
	defer mustExec(t, a, "UPDATE bakery.self SET claim_window = DEFAULT")
	ticket := queryValue[int64](t, a, `CALL bakery.acquire('lake"s"."lease"', 'writer', NULL, interval '5 s')`)
	eventually(t, "the lease expires without renewal", func() bool {
		return queryValue[bool](t, a, "SELECT clock_timestamp() - claimed_at > interval '0.7 s' FROM bakery.claims WHERE ticket = $1", ticket)
	})
	require.False(t, queryValue[bool](t, a, "SELECT bakery.keep($1)", ticket))
	require.False(t, queryValue[bool](t, a, "SELECT bakery.holding($1)", ticket), "an expired lease stays expired")
	require.False(t, queryValue[bool](t, a, "SELECT bakery.keep($1)", ticket))
	mustExec(t, a, `SELECT bakery.release('lake"s"."lease"', $1)`, ticket)
}

func testIndependentTables(t *testing.T, m *mesh) {
	a := m.session(t, 0)
	acquire(t, a, keyOf("one"), "a")
	acquire(t, a, keyOf("two"), "a")
	releaseAndClose(t, keyOf("one"), m.session(t, 1))
	mustExec(t, a, "SELECT bakery.release(table_name, ticket) FROM bakery.claims WHERE pid = pg_backend_pid()")
}

func testForceRelease(t *testing.T, m *mesh) {
	a, b := m.session(t, 0), m.session(t, 1)
	held := acquire(t, a, keyOf("force"), "stuck")
	waiting := queryValue[int64](t, b, `SELECT bakery.claim('lake"s"."force"', 'next')`)
	found, err := bakery.ForceRelease(t.Context(), m.session(t, 1), held)
	require.NoError(t, err)
	require.False(t, found, "only the claim's own node can force its release")
	found, err = bakery.ForceRelease(t.Context(), m.session(t, 0), held)
	require.NoError(t, err)
	require.True(t, found)
	require.False(t, queryValue[bool](t, a, "SELECT bakery.holding($1)", held))
	eventually(t, "the next writer acquires the claim", func() bool { return tryEnter(t, b, waiting) })
	releaseAndClose(t, keyOf("force"), a, b)
}

func testDuplicateClaim(t *testing.T, m *mesh) {
	a := m.session(t, 0)
	acquire(t, a, keyOf("twice"), "a")
	_, err := a.Exec(t.Context(), `SELECT bakery.claim('lake"s"."twice"', 'a')`)
	require.ErrorContains(t, err, "already")
	releaseAndClose(t, keyOf("twice"), a)
}

// Process IDs can be reused after a server restart.
func testReusedPid(t *testing.T, m *mesh) {
	conn := m.session(t, 0)
	mustExec(t, conn, `SELECT bakery.lock('lake"s"."reused"')`)
	mustExec(t, conn, `INSERT INTO bakery.claims (node, ticket, table_name, claimed_at, pid, holder)
 VALUES (1, 1, 'lake"s"."reused"', clock_timestamp() - interval '1 hour', pg_backend_pid(), 'dead writer')`)
	acquire(t, conn, keyOf("reused"), "next writer")
	releaseAndClose(t, keyOf("reused"), conn)
}

func testIsolationLevel(t *testing.T, m *mesh) {
	a := m.session(t, 0)
	mustExec(t, a, "SET default_transaction_isolation = 'repeatable read'")
	for _, sql := range []string{`SELECT bakery.claim('lake"s"."i"', '')`, "SELECT bakery.enter(1)", `SELECT bakery.release('lake"s"."i"', 1)`, `SELECT bakery.lock('lake"s"."i"')`} {
		_, err := a.Exec(t.Context(), sql)
		require.ErrorContains(t, err, "READ COMMITTED", sql)
	}
}

// testGateLockTimeout holds a gate lock for longer than the apply worker waits for it. Replication must
// continue, and the next poke must trigger the ack.
func testGateLockTimeout(t *testing.T, m *mesh) {
	a, b, c := m.session(t, 0), m.session(t, 0), m.session(t, 1)
	mustExec(t, a, "BEGIN")
	mustExec(t, a, `SELECT pg_advisory_xact_lock(bakery._gate_key('lake"s"."stuck"'))`)
	stuck := queryValue[int64](t, c, `SELECT bakery.claim('lake"s"."stuck"', 'c')`)
	other := acquire(t, m.session(t, 1), keyOf("unblocked"), "c")
	require.Positive(t, other, "replication from node 2 to node 1 continues")
	require.False(t, tryEnter(t, c, stuck))

	mustExec(t, a, "ROLLBACK")
	eventually(t, "a poke triggers the missing ack", func() bool {
		mustExec(t, c, "SELECT bakery.poke($1)", stuck)
		return tryEnter(t, c, stuck)
	})

	releaseAndClose(t, keyOf("stuck"), c, a)
	require.NoError(t, b.Close(context.Background()))
	admin := m.session(t, 1)
	eventually(t, "the other claim can be released", func() bool {
		return queryValue[int](t, admin, `SELECT count(*)::int FROM bakery.claims WHERE table_name = 'lake"s"."unblocked"'`) == 1
	})
	mustExec(t, admin, "SELECT bakery.release_force($1)", other)
}

// testGrants checks that the bakery_writer role is both necessary and sufficient.
func testGrants(t *testing.T, m *mesh) {
	writer := open(t, m.dbs[0].Role(t, "writer", "bakery_writer"))
	ticket := acquire(t, writer, keyOf("grants"), "writer")
	require.True(t, queryValue[bool](t, writer, `SELECT bakery.release('lake"s"."grants"', $1)`, ticket))
	for _, sql := range []string{"SELECT bakery.release_force(1)", "SELECT * FROM bakery.claims", "INSERT INTO bakery.acks VALUES (2, 1, 1)", "SELECT bakery._reap('t', 1)"} {
		_, err := writer.Exec(t.Context(), sql)
		require.ErrorContains(t, err, "permission denied", sql)
	}
	unprivileged := open(t, m.dbs[0].Role(t, "nobody"))
	_, err := unprivileged.Exec(t.Context(), `SELECT bakery.claim('lake"s"."grants"', 'nobody')`)
	require.ErrorContains(t, err, "permission denied for schema bakery")
	require.NoError(t, unprivileged.Close(context.Background()))
	require.NoError(t, writer.Close(context.Background()))
}

// testTrace checks that each node records its events in order when tracing is on.
func testTrace(t *testing.T, m *mesh) {
	var conns []*pgx.Conn
	for i := range m.plan.Nodes {
		conn := m.session(t, i)
		mustExec(t, conn, "UPDATE bakery.self SET tracing = true")
		conns = append(conns, conn)
	}

	ticket := acquire(t, conns[0], keyOf("traced"), "a")
	mustExec(t, conns[0], `SELECT bakery.release('lake"s"."traced"', $1)`, ticket)
	require.Equal(t, []string{"claim", "enter", "release"}, queryStrings(t, conns[0], "SELECT event FROM bakery.trace WHERE ticket = $1 ORDER BY step", ticket))
	require.Equal(t, []string{"ack 1"}, queryStrings(t, conns[1], "SELECT event || ' ' || peer FROM bakery.trace WHERE ticket = $1 ORDER BY step", ticket))

	for _, conn := range conns {
		mustExec(t, conn, "UPDATE bakery.self SET tracing = false")
		mustExec(t, conn, "TRUNCATE bakery.trace")
	}
}
