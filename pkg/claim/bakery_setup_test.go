package claim_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
	"compactor/pkg/claim/claimtest"
)

func TestBakery_SetupErrors(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	db := bakeryMesh(t, 1, 15)[0]
	cfg := func(dsn string) claim.Config { return claim.Config{Mode: claim.ModeBakery, DSN: dsn} }
	require.ErrorContains(t, requireSetupError(t, cfg(db.Role(t, "nobody"))), "GRANT bakery_writer TO")
	require.ErrorContains(t, requireSetupError(t, cfg(testenv.PgBouncer(t, db, "transaction"))), "pooler")
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeBakery, DSN: db.DSN, DeadPeer: "bogus"}), `"bogus"`)
	db.Exec(t, "REVOKE pg_read_all_stats FROM bakery_owner")
	require.ErrorContains(t, requireSetupError(t, cfg(db.DSN)), "GRANT pg_read_all_stats TO bakery_owner")
	db.Exec(t, "GRANT pg_read_all_stats TO bakery_owner", "UPDATE bakery.self SET state = 'leaving'")
	require.ErrorContains(t, requireSetupError(t, cfg(db.DSN)), "not an active node")
	db.Exec(t, "UPDATE bakery.self SET state = 'active'")
	require.Equal(t, claim.ModeBakery, open(t, claim.Config{Mode: claim.ModeAuto, DSN: db.DSN}).Mode(), "auto mode detects the bakery")
}

// The documented role is sufficient, regardless of the user's timeout and isolation settings.
func TestBakery_WriterRoleSuffices(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	db := bakeryMesh(t, 1, 15)[0]
	dsn := db.Role(t, "writer", "bakery_writer")
	db.Exec(t, `DO $$ DECLARE r text; BEGIN
		SELECT rolname INTO r FROM pg_roles WHERE rolname LIKE 'writer\_%' ORDER BY oid DESC LIMIT 1;
		EXECUTE format('ALTER ROLE %I SET statement_timeout = 200', r);
		EXECUTE format('ALTER ROLE %I SET lock_timeout = 200', r);
		EXECUTE format('ALTER ROLE %I SET idle_session_timeout = 300', r);
		EXECUTE format('ALTER ROLE %I SET default_transaction_isolation = serializable', r);
		EXECUTE format('ALTER ROLE %I SET default_transaction_read_only = on', r);
	END $$`)
	first := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dsn, Holder: "first"})
	second := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dsn, Holder: "second"})
	held, err := first.Acquire(t.Context(), keyOf("role"), claim.AcquireOptions{})
	require.NoError(t, err)
	_, err = second.Acquire(t.Context(), keyOf("role"), claim.AcquireOptions{Timeout: time.Second})
	require.ErrorIs(t, err, claim.ErrHeld)

	deadline, err := held.Verify(t.Context())
	require.NoError(t, err)
	require.WithinDuration(t, time.Now().Add(10*time.Second), deadline, 5*time.Second, "half of the default window")
	require.NoError(t, held.Release(t.Context()))
}

// Progress reports and the final error name the holder and its node.
func TestBakery_ReportsBlockingPeer(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	dbs := bakeryMesh(t, 3, 15)
	holder := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[0].DSN, Holder: "compactor@here 1 run-a"})
	waiter := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[1].DSN, Holder: "waiter"})
	held, err := holder.Acquire(t.Context(), keyOf("far"), claim.AcquireOptions{})
	require.NoError(t, err)
	var reports []claim.Waiting
	_, err = waiter.Acquire(t.Context(), keyOf("far"), claim.AcquireOptions{Timeout: 2500 * time.Millisecond,
		OnWait: func(w claim.Waiting) { reports = append(reports, w) }})
	var heldErr *claim.HeldError
	require.ErrorAs(t, err, &heldErr)
	require.Equal(t, "compactor@here 1 run-a", heldErr.Holder)
	require.Contains(t, heldErr.Detail, "waiting for n1: ticket "+held.Ticket()+", held by compactor@here 1 run-a for ")
	require.NotEmpty(t, reports)
	require.Contains(t, reports[len(reports)-1].Detail, "waiting for n1: ticket "+held.Ticket())
	require.Zero(t, queryInt(t, dbs[1], "SELECT count(*)::int FROM bakery.claims WHERE holder = 'waiter'"), "a timeout leaves no claim")
	require.NoError(t, held.Release(t.Context()))
}

func queryInt(t *testing.T, db *testenv.Database, sql string) (n int) {
	t.Helper()
	require.NoError(t, queryRow(t, db, sql).Scan(&n))
	return n
}

// Neither of two nodes is a majority, so only DeadPeerEscape continues without the other node.
func TestBakery_TwoNodeDeadPeerPolicies(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	server := testenv.NewPostgres(t, testenv.PostgresOptions{})
	deadServer := testenv.NewPostgres(t, testenv.PostgresOptions{})
	plan := bakery.Plan{Window: 2 * time.Second, Nodes: []bakery.Node{{Name: "n1", DSN: server.DSN("postgres")}, {Name: "n2", DSN: deadServer.DSN("postgres")}}}
	_, err := bakery.Install(t.Context(), plan)
	require.NoError(t, err)
	deadServer.Kill9(t)
	acquireWithPolicy := func(policy claim.DeadPeer, limit time.Duration) error {
		c := open(t, claim.Config{Mode: claim.ModeBakery, DSN: plan.Nodes[0].DSN, Window: 2 * time.Second, DeadPeer: policy})
		held, err := c.Acquire(t.Context(), keyOf("two"), claim.AcquireOptions{Timeout: limit})
		if err == nil {
			_, verified := held.Verify(t.Context())
			require.NoError(t, verified)
			require.NoError(t, held.Release(t.Context()))
		}
		return err
	}

	err = acquireWithPolicy(claim.DeadPeerQuorum, 8*time.Second)
	require.ErrorIs(t, err, claim.ErrHeld)
	require.ErrorContains(t, err, "waiting for n2: no heartbeat for")
	require.ErrorIs(t, acquireWithPolicy(claim.DeadPeerWait, 8*time.Second), claim.ErrHeld)
	require.NoError(t, acquireWithPolicy(claim.DeadPeerEscape, livenessTimeout), "the escape policy skips the dead peer")
}

// A process that has read the former window must not acquire a claim with it.
func TestBakery_RejectsChangedWindow(t *testing.T) {
	db := testenv.Postgres(t)
	claimtest.InstallBakery(t, db.DSN)
	cfg := claim.Config{Mode: claim.ModeBakery, DSN: db.DSN}
	earlier := open(t, cfg)
	setWindow(t, time.Minute, db)

	_, err := earlier.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{})
	require.ErrorContains(t, err, "the mesh's window changed from 20s to 1m0s")
	deadline, err := acquire(t, open(t, cfg), "orders").Verify(t.Context())
	require.NoError(t, err)
	require.WithinDuration(t, time.Now().Add(30*time.Second), deadline, 5*time.Second)
}

// Two of four nodes are not a majority.
func TestBakery_EvenSplitBlocksBothHalves(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := newCluster(t, 4, 15, 3*time.Second)
	for _, a := range []int{0, 1} {
		for _, b := range []int{2, 3} {
			c.partition(a, b)
		}
	}

	results := make(chan error, 2)
	for _, node := range []int{0, 2} {
		claimer := open(t, claim.Config{Mode: claim.ModeBakery, DSN: c.plan.Nodes[node].DSN})
		go func() {
			_, err := claimer.Acquire(context.WithoutCancel(t.Context()), keyOf("split"), claim.AcquireOptions{Timeout: 8 * time.Second})
			results <- err
		}()
	}
	require.ErrorIs(t, <-results, claim.ErrHeld)
	require.ErrorIs(t, <-results, claim.ErrHeld)

	c.heal()
	c.requireEmpty(t, keyOf("split"))
}

// The server ends the session of a paused holder, and another writer enters. The first holder
// must detect the loss before it can commit.
func TestBakery_PausedHolderLosesClaim(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	dbs := bakeryMesh(t, 3, 15)
	setWindow(t, participantWindow, dbs...)
	p := startParticipant(t, participantSpec{Mode: claim.ModeBakery, DSN: dbs[0].DSN, Table: "process"})
	p.expect(t, "held")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGSTOP))

	other := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[1].DSN, Window: 4 * time.Second})
	held, err := other.Acquire(t.Context(), keyOf("process"), claim.AcquireOptions{Timeout: livenessTimeout})
	require.NoError(t, err)
	require.Zero(t, queryInt(t, dbs[1], "SELECT count(*)::int FROM bakery.claims WHERE holder LIKE 'participant%'"))
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGCONT))

	p.send(t, "verify")
	require.Contains(t, p.next(t, "verified"), "verify: ")
	_, err = held.Verify(t.Context())
	require.NoError(t, err)
	require.NoError(t, held.Release(t.Context()))
}

// Responses to pokes renew the lease for as long as the claim is held.
func TestBakery_RenewsLease(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	dbs := bakeryMesh(t, 3, 18)
	const window = 6 * time.Second
	setWindow(t, window, dbs...)
	holder := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[0].DSN, Window: window})
	waiter := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[1].DSN, Window: window})
	held, err := holder.Acquire(t.Context(), keyOf("long"), claim.AcquireOptions{})
	require.NoError(t, err)
	_, err = waiter.Acquire(t.Context(), keyOf("long"), claim.AcquireOptions{Timeout: window + window/4})
	require.ErrorIs(t, err, claim.ErrHeld)
	_, err = held.Verify(t.Context())
	require.NoError(t, err)
	require.NoError(t, held.Release(t.Context()))
}
