package claim_test

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

func statusOf(t *testing.T, c claim.Claimer, table string) claim.Status {
	t.Helper()
	s, err := c.Status(context.Background(), keyOf(table))
	require.NoError(t, err)
	return s
}

func TestStatus_PlainSQLHolder(t *testing.T) {
	db := testenv.Postgres(t)
	c := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN})
	session := db.Conn(t)
	_, err := session.Exec(context.Background(), "SET application_name = 'psql'")
	require.NoError(t, err)
	_, err = session.Exec(context.Background(), "SELECT pg_advisory_lock(hashtextextended('iceberg:' || $1, 0))", keyOf("orders").String())
	require.NoError(t, err)
	eventually(t, "the session has a nonzero age", func() bool { return statusOf(t, c, "orders").Holder.Duration > 0 })

	holder := statusOf(t, c, "orders").Holder
	require.Equal(t, "psql", holder.Name)
	require.EqualValues(t, session.PgConn().PID(), holder.PID)
	require.True(t, holder.IsLowerBound, "without a reported start time, the duration is a lower bound")
	require.Less(t, holder.Duration, time.Minute)
	require.Nil(t, statusOf(t, c, "others").Holder)

	// A role that cannot read other sessions' activity still sees the holder's name.
	plain := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.Role(t, "plain")})
	holder = statusOf(t, plain, "orders").Holder
	require.Equal(t, "psql", holder.Name)
	require.Zero(t, holder.Duration)
}

func TestStatus_ColdFrontMesh(t *testing.T) {
	t.Run("documented grants", func(t *testing.T) { testMeshStatus(t, documentedRole, "") })
	t.Run("readable acks", func(t *testing.T) { testMeshStatus(t, ackReaderRole, "no ack yet from n2") })
}

func testMeshStatus(t *testing.T, role func(testing.TB, *testenv.Database, *claimtest.ColdFront) string, wantDetail string) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: role(t, db, fake), Holder: "reader"})
	ref := keyOf("orders").ColdFront("")

	held := acquire(t, open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN, Holder: "local writer"}), "orders")
	s := statusOf(t, c, "orders")
	require.Equal(t, ref, s.Reference)
	require.Equal(t, "local writer", s.Holder.Name)
	require.Equal(t, held.Ticket(), s.Holder.Ticket)
	require.Equal(t, "1", s.Holder.Node)

	later := fake.ClaimOnPeer(t, ref)
	s = statusOf(t, c, "orders")
	require.Equal(t, "local writer", s.Holder.Name)
	require.Equal(t, []claim.Contender{{Node: "2", Ticket: strconv.FormatInt(later, 10)}}, s.Waiters)
	fake.ReleaseOnPeer(t, ref)
	require.NoError(t, held.Release(context.Background()))
	eventually(t, "the claim is deleted", func() bool { return len(fake.Claims(t, ref)) == 0 })

	peer := fake.ClaimOnPeer(t, ref)
	s = statusOf(t, c, "orders")
	require.Equal(t, "2", s.Holder.Node)
	require.Equal(t, strconv.FormatInt(peer, 10), s.Holder.Ticket)
	require.Empty(t, s.Waiters)

	got := make(chan error, 1)
	queued := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN, Holder: "queued"})
	go func() {
		claimed, err := queued.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: time.Minute})
		if err == nil {
			err = claimed.Release(context.Background())
		}
		got <- err
	}()
	eventually(t, "the local writer waits for node 2", func() bool {
		s = statusOf(t, c, "orders")
		return len(s.Waiters) == 1 && s.Waiters[0].Ticket != ""
	})
	require.Equal(t, "2", s.Holder.Node)
	require.Equal(t, "queued", s.Waiters[0].Name)
	require.Equal(t, wantDetail, s.Waiters[0].Detail)

	fake.ReleaseOnPeer(t, ref)
	require.NoError(t, <-got)

	// Missing privileges are reported in a note.
	unprivileged := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.Role(t, "unprivileged", writerGrants()...)})
	require.Contains(t, statusOf(t, unprivileged, "orders").Notes[0], "may not read coldfront.claims")
}

func TestStatus_IgnoresStaleLockFile(t *testing.T) {
	dir := t.TempDir()
	c := openFile(t, dir, "reader")
	require.Nil(t, statusOf(t, c, "orders").Holder)
	staleRecord := `{"holder":"compactor@gone 1","since":"2026-01-01T00:00:00Z"}`
	require.NoError(t, os.WriteFile(lockPath(dir, keyOf("orders")), []byte(staleRecord), 0o660)) //nolint:gosec // The mode of lock files.
	require.Nil(t, statusOf(t, c, "orders").Holder, "the file names a holder but is not locked")

	held := acquire(t, openFile(t, dir, "compactor@here 2"), "orders")
	require.Equal(t, "compactor@here 2", statusOf(t, c, "orders").Holder.Name)
	_, err := held.Verify(context.Background())
	require.NoError(t, err, "Status does not affect the holder")
	require.NoError(t, held.Release(context.Background()))
}

func TestStatus_ModeNone(t *testing.T) {
	s := statusOf(t, open(t, claim.Config{Mode: claim.ModeNone}), "orders")
	require.Nil(t, s.Holder)
	require.Contains(t, s.Notes[0], "locking is disabled")
}
