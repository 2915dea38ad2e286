package claim_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

// ackAge is the Timing.AckAge of these tests. They move the clock by hand, so it only sets the pace of the pings.
const ackAge = 2 * time.Second

// ackFixture is a claimer whose clock stands still until the test advances it.
type ackFixture struct {
	claim.Claimer

	db      *testenv.Database
	fake    *claimtest.ColdFront
	elapsed atomic.Int64
}

func newAckFixture(t *testing.T, install func(testing.TB, string) *claimtest.ColdFront) *ackFixture {
	t.Helper()
	t.Parallel()
	f := &ackFixture{db: testenv.Postgres(t)}
	f.fake = install(t, f.db.DSN)

	started := time.Now()
	f.Claimer = open(t, claim.Config{
		Mode: claim.ModeColdFront, DSN: documentedRole(t, f.db, f.fake), Timing: claim.Timing{AckAge: ackAge},
		Now: func() time.Time { return started.Add(time.Duration(f.elapsed.Load())) },
	})
	return f
}

func (f *ackFixture) advance(d time.Duration) { f.elapsed.Add(int64(d)) }

// pingAcks returns how many pings node 2 has acked.
func (f *ackFixture) pingAcks(t *testing.T) (n int) {
	t.Helper()
	require.NoError(t, queryRow(t, f.db, "SELECT count(*)::int FROM coldfront.claim_acks WHERE iceberg_table LIKE '%ping%'").Scan(&n))
	return n
}

// advanceBetweenPings lets more than ackAge pass, in steps that are each followed by a complete ping.
func (f *ackFixture) advanceBetweenPings(t *testing.T) {
	t.Helper()
	for range 3 {
		f.advance(ackAge * 2 / 5)
		before := f.pingAcks(t)
		eventually(t, "a ping has returned", func() bool { return f.pingAcks(t) >= before+2 })
	}
}

// acquireInBackground returns once the request for the table orders waits.
func (f *ackFixture) acquireInBackground(t *testing.T, keepRecent bool) (granted func() *claim.Claim) {
	t.Helper()
	var isWaiting atomic.Bool
	out := make(chan acquireResult, 1)
	go func() {
		held, err := f.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{
			KeepRecent: keepRecent, OnWait: func(claim.Waiting) { isWaiting.Store(true) },
		})
		out <- acquireResult{held, err}
	}()
	eventually(t, "the request waits", isWaiting.Load)

	return func() *claim.Claim {
		got := waitForResult(t, out)
		require.NoError(t, got.err)
		return got.claim
	}
}

func TestIsRecent_EndsOnAMesh(t *testing.T) {
	f := newAckFixture(t, claimtest.InstallColdFrontMesh)
	held := acquire(t, f, "orders")
	f.advance(ackAge)
	require.True(t, held.IsRecent())

	f.advance(time.Millisecond)
	require.False(t, held.IsRecent())
	_, err := held.Verify(t.Context())
	require.NoError(t, err, "the claim is still held")
	require.Zero(t, f.pingAcks(t))
}

func TestIsRecent_NeverEndsOnASingleNode(t *testing.T) {
	f := newAckFixture(t, claimtest.InstallColdFront)
	held := acquire(t, f, "orders")
	f.advance(10 * ackAge)
	require.True(t, held.IsRecent())
}

// Node 2 acks at once, but the ack arrives only after a stall. Another writer may have skipped node 1 by then.
func TestIsRecent_FalseAfterALateAck(t *testing.T) {
	for name, keepRecent := range map[string]bool{"with pings": true, "without pings": false} {
		t.Run(name, func(t *testing.T) {
			f := newAckFixture(t, claimtest.InstallColdFrontMesh)
			resume := f.fake.Stall(t)
			granted := f.acquireInBackground(t, keepRecent)
			f.advance(2 * ackAge)
			resume()
			require.False(t, granted().IsRecent())
		})
	}
}

func TestKeepRecent_CoversTheWaitAndTheHold(t *testing.T) {
	testenv.Integration(t)
	f := newAckFixture(t, claimtest.InstallColdFrontMesh)
	release := f.fake.AcquireOnPeer(t, keyOf("orders").ColdFront(""))
	granted := f.acquireInBackground(t, true)
	f.advanceBetweenPings(t)
	release()

	held := granted()
	f.advanceBetweenPings(t)
	require.True(t, held.IsRecent())

	resume := f.fake.Stall(t)
	f.advance(2 * ackAge)
	resume()
	require.Never(t, held.IsRecent, ackAge, ackAge/20, "acks that arrive after a stall do not count")
}
