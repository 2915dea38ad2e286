package bakery_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/bakery"
)

// windows returns the window of each node, or "none" while it is being changed.
func (m *mesh) windows(t *testing.T) (found []string) {
	t.Helper()
	for i := range m.plan.Nodes {
		found = append(found, queryValue[string](t, m.session(t, i), "SELECT coalesce(claim_window::text, 'none') FROM bakery.node()"))
	}
	return found
}

func (m *mesh) installWindow(t *testing.T, window time.Duration) error {
	t.Helper()
	plan := m.plan
	plan.Window = window
	_, err := bakery.Install(t.Context(), plan)
	return err
}

func TestInstall_ChangesWindowSafely(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	m := newMesh(t, 2, 18)
	require.Equal(t, []string{"00:00:20", "00:00:20"}, m.windows(t))
	writer := m.session(t, 1)

	ticket := acquire(t, writer, keyOf("t"), "holder")
	require.ErrorContains(t, m.installWindow(t, time.Minute), "cannot be changed while the node has claims")
	require.Equal(t, []string{"00:00:20", "00:00:20"}, m.windows(t))
	mustExec(t, writer, "SELECT bakery.release($1, $2)", keyOf("t"), ticket)

	// The claim is invisible to the first check, and commits while the installer waits for its lock.
	mustExec(t, writer, "BEGIN")
	ticket = insertClaim(t, writer, keyOf("t"), "late")
	result := make(chan error, 1)
	go func() { result <- m.installWindow(t, time.Minute) }()
	first := m.session(t, 0)
	eventually(t, "the installer waits for the claim", func() bool {
		return queryValue[bool](t, first, "SELECT EXISTS (SELECT FROM pg_locks WHERE mode = 'ShareLock' AND locktype = 'relation' AND NOT granted)")
	})
	require.Equal(t, []string{"none", "00:00:20"}, m.windows(t))
	mustExec(t, writer, "COMMIT")
	require.ErrorContains(t, <-result, "cannot be changed while the node has claims")
	require.Equal(t, []string{"00:00:20", "00:00:20"}, m.windows(t))
	mustExec(t, writer, "SELECT bakery.release($1, $2)", keyOf("t"), ticket)

	// An interrupted change leaves the second node without a window.
	mustExec(t, writer, "ALTER TABLE bakery.self ADD CONSTRAINT interrupt CHECK (claim_window < '1 min')")
	require.ErrorContains(t, m.installWindow(t, time.Minute), "set the window on node n2")
	require.Equal(t, []string{"00:01:00", "none"}, m.windows(t))
	_, err := m.session(t, 1).Exec(t.Context(), "CALL bakery.acquire($1, 'writer')", keyOf("other"))
	require.ErrorContains(t, err, "a change of the window is unfinished")
	findings, err := examine(t, m.plan.Nodes[1])
	require.NoError(t, err)
	require.Equal(t, "window", findings[0].Code)

	mustExec(t, writer, "ALTER TABLE bakery.self DROP CONSTRAINT interrupt")
	m.addNode(t, "n3")
	require.NoError(t, m.installWindow(t, 0))
	require.Equal(t, []string{"00:01:00", "00:01:00", "00:01:00"}, m.windows(t))

	// A restored node may have an earlier window.
	mustExec(t, writer, "UPDATE bakery.self SET claim_window = DEFAULT")
	require.ErrorContains(t, m.installWindow(t, 0), "the nodes do not agree on a window")
	require.NoError(t, m.installWindow(t, time.Minute))

	mustExec(t, writer, "SET idle_session_timeout = '20s'")
	mustExec(t, writer, "CALL bakery.acquire($1, 'writer')", keyOf("t"))
	require.Equal(t, "30s", queryValue[string](t, writer, "SHOW idle_session_timeout"), "the session must outlast a commit")
}

func TestFunctions_RejectMalformedKeys(t *testing.T) {
	t.Parallel()
	conn := newMesh(t, 1, 15).session(t, 0)
	calls := []string{
		"CALL bakery.acquire($1, 'writer')", "SELECT bakery.lock($1)", "SELECT bakery.hello($1)", "SELECT bakery.status($1)",
		"SELECT bakery.local_owner($1)", "SELECT bakery.release($1, 0)", "SELECT bakery.claim($1)",
	}

	for _, key := range []string{
		"", "sales.orders", `lake"orders"`, `lake"sales".orders`, `lake.sales."orders"`, `lake."sales"."orders"`, `"sales"."orders"`,
		`"lake"."sales"."orders"`, `lake"sales"."orders" `, "lake\"sales\".\"orders\"\n", `lake""."orders"`, `lake"sales"."or"ders"`, `lake"sales.orders"`,
		` lake"sales"."orders"`, `lake "sales"."orders"`, `iceberg:lake"sales"."orders"`,
	} {
		for _, call := range calls {
			_, err := conn.Exec(t.Context(), call, key)
			var pgErr *pgconn.PgError
			require.ErrorAs(t, err, &pgErr, "%s with %q", call, key)
			require.Contains(t, pgErr.Hint, `lake"sales"."orders"`)
		}
	}
	require.Zero(t, queryValue[int](t, conn, "SELECT count(*)::int FROM pg_locks WHERE locktype = 'advisory'"))

	for _, names := range []pgx.Identifier{{"sales", "orders"}, {"a", "b.c", `or"ders`}, {`"`, "käse\n 🧀"}} {
		mustExec(t, conn, calls[0], "s3://lake.example/x"+names.Sanitize())
	}
}
