package claim

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/claimtest"
)

// A session that has no ColdFront claim must never pass for a holder, whichever evidence its role can see.
func TestColdFront_ConfirmsOnlyRealClaim(t *testing.T) {
	t.Parallel()
	db := testenv.Postgres(t)
	claimtest.InstallColdFrontMesh(t, db.DSN)
	conn := db.Conn(t)
	server := &pgServer{cfg: Config{}.withDefaults()}
	single := coldFrontClaim{refs: []string{"orders"}, pid: int64(conn.PgConn().PID())}
	withoutTickets := coldFrontClaim{refs: single.refs, pid: single.pid, onMesh: true}
	require.ErrorIs(t, withoutTickets.lease(server, conn).check(t.Context()), errNotHeld, "the transaction has ended")

	_, err := conn.Exec(t.Context(), "BEGIN")
	require.NoError(t, err)
	require.NoError(t, withoutTickets.lease(server, conn).check(t.Context()))
	require.ErrorIs(t, single.lease(server, conn).check(t.Context()), errNotHeld, "the transaction has no lock")

	c := &coldFrontClaimer{server: server}
	_, err = c.recordGrant(t.Context(), conn, coldFrontMesh{enabled: true, canReadClaims: true}, withoutTickets)
	require.ErrorContains(t, err, "lists no claim for this node")
}

// A ping that fails shows nothing about replication. The other nodes may have granted the table to another writer.
func TestAckClock_CountsOnlyGrantedPings(t *testing.T) {
	t.Parallel()
	for name, pingErr := range map[string]error{"granted": nil, "failed": errors.New("too many connections")} {
		runInBubble(t, name, func(t *testing.T) {
			acks := newAckClock(Config{}.withDefaults())
			acks.startPings(t.Context(), func(context.Context) error { return pingErr })
			defer acks.stop()
			<-time.After(2 * acks.maxAge)
			require.Equal(t, pingErr == nil, acks.remaining() >= 0)
		})
	}

	t.Run("a ping reports its failure", func(t *testing.T) {
		server, err := newServer(Config{DSN: "host=" + t.TempDir()}.withDefaults()) // Nothing listens there.
		require.NoError(t, err)
		require.Error(t, (&coldFrontClaimer{server: server}).ping(t.Context(), Key{}))
	})
}
