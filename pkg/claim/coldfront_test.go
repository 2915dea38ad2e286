package claim_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

// writerGrants returns the privileges needed to acquire a claim.
func writerGrants() []string {
	return []string{"USAGE ON SCHEMA coldfront", "SELECT ON TABLE coldfront.tiered_views"}
}

// documentedRole returns the DSN of a new role that has exactly the grants in the ColdFront guide.
func documentedRole(tb testing.TB, db *testenv.Database, fake *claimtest.ColdFront) string {
	tb.Helper()
	return db.Role(tb, "maintenance", fake.Grants()...)
}

// ackReaderRole is like documentedRole, with the grants that the guide lists for reading the acks.
func ackReaderRole(tb testing.TB, db *testenv.Database, fake *claimtest.ColdFront) string {
	tb.Helper()
	return db.Role(tb, "reader", append(fake.Grants(), "USAGE ON SCHEMA spock", "SELECT ON coldfront.claim_acks, spock.node, spock.local_node")...)
}

func TestColdFront_SingleNodeLockKey(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFront(t, db.DSN)
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeColdFront, DSN: documentedRole(t, db, fake)}), "orders")
	const try = `SELECT pg_try_advisory_xact_lock(hashtext('coldfront_iceberg:"ice"."sales"."orders"'))`
	var got bool
	require.NoError(t, queryRow(t, db, try).Scan(&got))
	require.False(t, got)
	require.NoError(t, held.Release(context.Background()))
	require.NoError(t, queryRow(t, db, try).Scan(&got))
	require.True(t, got)
}

func TestColdFront_HoldsNoSnapshot(t *testing.T) {
	db := testenv.Postgres(t)
	dsn := documentedRole(t, db, claimtest.InstallColdFrontMesh(t, db.DSN))
	u, err := url.Parse(dsn)
	require.NoError(t, err)

	// With these defaults, the claim would never see an ack and would block vacuum.
	for _, setting := range []string{"default_transaction_isolation = 'serializable'", "default_transaction_read_only = on"} {
		db.Exec(t, fmt.Sprintf("ALTER ROLE %q SET %s", u.User.Username(), setting))
	}
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeColdFront, DSN: dsn}), "orders")
	var open, pinned int
	require.NoError(t, queryRow(t, db, `SELECT count(*)::int, count(backend_xmin)::int FROM pg_stat_activity
WHERE datname = current_database() AND state = 'idle in transaction'`).Scan(&open, &pinned))
	require.Equal(t, 1, open)
	require.Zero(t, pinned)
	require.NoError(t, held.Release(context.Background()))
}

func TestColdFront_ReportsMissingGrants(t *testing.T) {
	db := testenv.Postgres(t)
	claimtest.InstallColdFront(t, db.DSN)
	for _, mode := range []claim.Mode{claim.ModeColdFront, claim.ModeAuto} {
		err := requireSetupError(t, claim.Config{Mode: mode, DSN: db.Role(t, "nobody")})
		require.Contains(t, err.Advice, "GRANT USAGE ON SCHEMA coldfront")
	}

	noRegistry := claim.Config{Mode: claim.ModeColdFront, DSN: db.Role(t, "schema_user", "USAGE ON SCHEMA coldfront")}
	require.Contains(t, requireSetupError(t, noRegistry).Advice, `GRANT SELECT ON coldfront.tiered_views TO "schema_user`)

	dsn := db.Role(t, "writer", writerGrants()...)
	c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: dsn})
	require.NoError(t, acquire(t, c, "orders").Release(context.Background()), "no superuser needed")

	db.Exec(t, "REVOKE EXECUTE ON FUNCTION coldfront._bakery_armed() FROM PUBLIC")
	_, err := c.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: waitTimeout})
	var setup *claim.SetupError
	require.ErrorAs(t, err, &setup)
	require.ErrorContains(t, err, "GRANT EXECUTE ON FUNCTION coldfront._bakery_armed()")

	db.Exec(t, "REVOKE EXECUTE ON FUNCTION coldfront._claim_iceberg_external(text) FROM PUBLIC")
	require.Contains(t, requireSetupError(t, claim.Config{Mode: claim.ModeColdFront, DSN: dsn}).Advice, "GRANT EXECUTE ON FUNCTION coldfront._claim_iceberg_external")
}

func TestColdFront_RejectsBetaMesh(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	fake.Downgrade(t)
	cfg := claim.Config{Mode: claim.ModeAuto, DSN: db.DSN}
	require.Contains(t, requireSetupError(t, cfg).Advice, "upgrade ColdFront to 1.0")

	fake.Set(t, "snowflake.node", "")
	require.ErrorContains(t, requireSetupError(t, cfg), "Spock node")

	db.Exec(t, "DELETE FROM spock.node WHERE node_id = 2")
	c := open(t, cfg)
	db.Exec(t, "DROP SCHEMA spock CASCADE")
	require.NoError(t, acquire(t, c, "orders").Release(context.Background()), "a single node is supported")
}

func TestColdFront_RejectsLocalLockOnMesh(t *testing.T) {
	for _, name := range []string{"snowflake.node", "coldfront.loopback_dsn"} {
		t.Run(name, func(t *testing.T) {
			db := testenv.Postgres(t)
			fake := claimtest.InstallColdFrontMesh(t, db.DSN)
			c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN})
			fake.Set(t, name, "")
			require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN}), "coldfront.loopback_dsn")

			_, err := c.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: waitTimeout})
			var setup *claim.SetupError
			require.ErrorAs(t, err, &setup, "Acquire repeats the check in its own session")

			unprivileged := db.Role(t, "unprivileged", "USAGE ON SCHEMA coldfront")
			require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeColdFront, DSN: unprivileged}), "may not read spock.node")

			db.Exec(t, "DELETE FROM spock.node WHERE node_id = 2")
			require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN}), "Spock node")

			db.Exec(t, "DELETE FROM spock.node")
			_, err = c.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: waitTimeout})
			require.ErrorAs(t, err, &setup, "ColdFront's own rejection is a setup error too")
			require.Equal(t, "Set them.", setup.Advice)
		})
	}
}

// ColdFront checks its mesh in each claim, and the operator needs its hint.
func TestColdFront_ReportsRejectedClaim(t *testing.T) {
	key := keyOf("orders")
	for advice, breakMesh := range map[string]string{
		"Publish it.": "DELETE FROM coldfront.peer_slots",
		"Lower it.":   "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET wal_sender_timeout = 20000', current_database()); END $$",
		"Correct it.": "INSERT INTO coldfront.claims VALUES ('" + key.ColdFront("") + "', snowflake.mint(2) + (3600000::bigint << 22))",
	} {
		t.Run(advice, func(t *testing.T) {
			db := testenv.Postgres(t)
			claimtest.InstallColdFrontMesh(t, db.DSN).Exec(t, breakMesh)
			c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN})

			_, err := c.Acquire(t.Context(), key, claim.AcquireOptions{Timeout: waitTimeout})
			var setup *claim.SetupError
			require.ErrorAs(t, err, &setup)
			require.Equal(t, advice, setup.Advice)
		})
	}
}

func TestColdFront_CancelsPeerWait(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	key := keyOf("orders")
	ref := key.ColdFront("")
	peer := fake.ClaimOnPeer(t, ref)
	c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: ackReaderRole(t, db, fake), Timing: fastTiming()})

	t.Run("on timeout", func(t *testing.T) {
		_, err := c.Acquire(context.Background(), key, claim.AcquireOptions{Timeout: 500 * time.Millisecond})
		var held *claim.HeldError
		require.ErrorAs(t, err, &held)
		require.Contains(t, held.Holder, fmt.Sprintf("node 2 (ticket %d)", peer))
		require.Contains(t, held.Detail, "n2")
		require.Zero(t, countLockers(t, db, coldFrontKeySQL, ref))
	})

	t.Run("on SIGTERM", func(t *testing.T) {
		stop := errors.New("terminated")
		ctx, cancel := context.WithCancelCause(context.Background())
		_, err := c.Acquire(ctx, key, claim.AcquireOptions{OnWait: func(claim.Waiting) { cancel(stop) }})
		require.ErrorIs(t, err, stop)
		require.Zero(t, countLockers(t, db, coldFrontKeySQL, ref))
	})

	fake.ReleaseOnPeer(t, ref)
	status := statusOf(t, c, "orders")
	require.Nil(t, status.Holder)
	require.Contains(t, status.Notes[0], "ColdFront removes it")

	held := acquire(t, c, "orders")
	require.Equal(t, []int64{ticket(t, held)}, fake.Claims(t, ref))
	require.NoError(t, held.Release(context.Background()))
	eventually(t, "no claim is left", func() bool { return len(fake.Claims(t, ref)) == 0 })
}

func ticket(t *testing.T, c *claim.Claim) int64 {
	t.Helper()
	var n int64
	_, err := fmt.Sscan(c.Ticket(), &n)
	require.NoError(t, err)
	return n
}

func TestColdFront_CancelsNodeLockWait(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	ref := keyOf("orders").ColdFront("")
	c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: documentedRole(t, db, fake), Timing: fastTiming()})
	held := acquire(t, c, "orders")
	_, err := c.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: 300 * time.Millisecond})
	require.ErrorIs(t, err, claim.ErrHeld)
	require.Equal(t, []int64{ticket(t, held)}, fake.Claims(t, ref), "the holder's claim is not touched")
	_, err = held.Verify(context.Background())
	require.NoError(t, err)
	require.NoError(t, held.Release(context.Background()))
}

// Concurrent writers cancel after random delays, so that cancellation hits every stage of the
// claim function.
func TestColdFront_RandomCancelBlocksNoWriter(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	ref := keyOf("orders").ColdFront("")
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	var wg sync.WaitGroup
	for w := range 3 {
		c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: documentedRole(t, db, fake), Timing: fastTiming()})
		random := rand.New(rand.NewPCG(seed, uint64(w)))
		wg.Go(func() {
			for range 25 {
				ctx, cancel := context.WithTimeout(context.Background(), time.Duration(random.IntN(40_000))*time.Microsecond)
				held, err := c.Acquire(ctx, keyOf("orders"), claim.AcquireOptions{})
				if err == nil {
					err = held.Release(context.Background())
				} else if errors.Is(err, context.DeadlineExceeded) {
					err = nil
				}
				cancel()
				if err != nil {
					t.Error(err)
				}
			}
		})
	}

	wg.Wait()
	require.NoError(t, acquire(t, open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN}), "orders").Release(context.Background()))
	eventually(t, "no claim is left", func() bool { return len(fake.Claims(t, ref)) == 0 })
}

// A role that cannot read the claims can still cancel its wait, and does not block the peer.
func TestColdFront_CancelsWithMinimalGrants(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	ref := keyOf("orders").ColdFront("")
	var logged bytes.Buffer
	c := open(t, claim.Config{
		Mode: claim.ModeColdFront, DSN: db.Role(t, "writer", writerGrants()...), Timing: fastTiming(),
		Logger: zerolog.New(zerolog.SyncWriter(&logged)).Level(zerolog.WarnLevel),
	})

	fake.ClaimOnPeer(t, ref)
	_, err := c.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: 200 * time.Millisecond})
	require.ErrorIs(t, err, claim.ErrHeld)
	fake.ReleaseOnPeer(t, ref)

	next := fake.ClaimOnPeer(t, ref)
	require.Equal(t, []int64{next}, fake.Claims(t, ref))
	fake.ReleaseOnPeer(t, ref)

	held := acquire(t, c, "orders")
	_, err = held.Verify(context.Background())
	require.NoError(t, err)
	require.NoError(t, held.Release(context.Background()))
	require.Empty(t, logged.String())
}

func TestColdFront_VerifyChecksTicket(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeColdFront, DSN: documentedRole(t, db, fake)}), "orders")
	_, err := held.Verify(context.Background())
	require.NoError(t, err)
	db.Exec(t, "DELETE FROM coldfront.claims WHERE ticket = "+held.Ticket())
	_, err = held.Verify(context.Background())
	require.ErrorIs(t, err, claim.ErrLost, "the claim row was deleted manually")
	require.ErrorIs(t, waitForCause(t, held), claim.ErrLost)
}
