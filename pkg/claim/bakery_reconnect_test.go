package claim_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// A node loses contact with its peers and regains it while the claim is held.
func TestBakery_ReconnectDuringClaim(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := newCluster(t, 3, 15, controlWindow)
	t.Run("release before the commit deadline", func(t *testing.T) { c.testEarlyRelease(t, "early_release") })
	t.Run("isolated waiter reconnects", func(t *testing.T) { c.testWaiterReconnects(t, "reconnect") })
}

// loseContact isolates a holder's node until verification fails, then reconnects it. It returns the
// lost claim, the last commit deadline, and a channel for the claim of a waiter on another node.
func (c *cluster) loseContact(t *testing.T, table, disabled string) (first *claim.Claim, deadline time.Time, next <-chan *claim.Claim) {
	a, b := c.claimerOn(t, 0, disabled), c.claimerOn(t, 1, disabled)
	first = tryAcquire(t, a, table, livenessTimeout)
	require.NotNil(t, first)
	next = acquireAsync(t, b, table)
	c.partition(0, 1)
	c.partition(0, 2)
	deadline = verifyUntilLost(t, first)
	c.heal()
	return first, deadline, next
}

// commitInFlight has a node briefly lose its majority right after its writer verified the claim and
// sent a commit. The claim is lost, but it must block other writers until the commit's deadline.
// A writer that entered earlier would read a version that the commit is about to replace.
func commitInFlight(t *testing.T, c *cluster, table, disabled string) bool {
	first, deadline, next := c.loseContact(t, table, disabled)
	second := <-next
	require.NotNil(t, second)
	c.healAndRelease(t, first, second)
	return !second.AcquiredAt().Before(deadline)
}

// testEarlyRelease is like commitInFlight, but the commit returns and the writer releases the claim
// before the deadline.
func (c *cluster) testEarlyRelease(t *testing.T, table string) {
	first, _, next := c.loseContact(t, table, "")
	_, err := first.Verify(t.Context())
	require.ErrorIs(t, err, claim.ErrLost, "a loss is permanent")
	released := time.Now()
	require.NoError(t, first.Release(t.Context()))
	second := <-next
	require.NotNil(t, second)
	require.False(t, second.AcquiredAt().Before(released))
	c.healAndRelease(t, second)
}

// testWaiterReconnects isolates the first of two waiters. The second enters without it, and the
// first reconnects while the second holds the claim.
func (c *cluster) testWaiterReconnects(t *testing.T, table string) {
	key := faultKey(table).String()
	first := tryAcquire(t, c.claimerOn(t, 2, ""), table, livenessTimeout)
	require.NotNil(t, first)

	seen := func(node, owner int, exceptTicket string) []string {
		return c.queryStrings(node, fmt.Sprintf("SELECT ticket::text FROM bakery.claims WHERE table_name = '%s' AND node = %d AND ticket <> %s", key, owner+1, exceptTicket))
	}
	isolated := acquireAsync(t, c.claimerOn(t, 0, ""), table)
	waitUntil(t, livenessTimeout, "the claim of node 1 has replicated", func() bool { return len(seen(1, 0, "0")) == 1 && len(seen(2, 0, "0")) == 1 }, func() string { return "" })

	early := seen(1, 0, "0")[0]
	connected := acquireAsync(t, c.claimerOn(t, 1, ""), table)
	waitUntil(t, livenessTimeout, "the claim of node 2 has replicated", func() bool { return len(seen(0, 1, "0")) == 1 && len(seen(2, 1, "0")) == 1 }, func() string { return "" })

	c.partition(0, 1)
	c.partition(0, 2)
	require.NoError(t, first.Release(t.Context()))

	second := <-connected
	require.NotNil(t, second)
	c.heal()
	waitUntil(t, livenessTimeout, "node 1 requests the claim again", func() bool { return len(seen(1, 0, early)) == 1 }, func() string { return fmt.Sprint(seen(1, 0, "0")) })

	sleepContext(t.Context(), controlWindow/4)
	require.True(t, isHeld(t, second), "the holder keeps its claim")
	require.Empty(t, isolated, "the reconnected node waits")

	released := time.Now()
	require.NoError(t, second.Release(t.Context()))
	third := <-isolated
	require.NotNil(t, third)
	require.False(t, third.AcquiredAt().Before(released))
	require.Greater(t, ticketOf(t, third), ticketOf(t, second))
	c.healAndRelease(t, third)
}

// acquireAsync acquires a claim in the background. The channel receives nil on failure.
func acquireAsync(t *testing.T, c claim.Claimer, table string) <-chan *claim.Claim {
	granted := make(chan *claim.Claim, 1)
	go func() {
		held, err := c.Acquire(context.WithoutCancel(t.Context()), faultKey(table), claim.AcquireOptions{Timeout: livenessTimeout})
		if err != nil {
			t.Errorf("background Acquire: %v", err)
		}
		granted <- held
	}()
	return granted
}

func ticketOf(t *testing.T, held *claim.Claim) int64 {
	t.Helper()
	ticket, err := strconv.ParseInt(held.Ticket(), 10, 64)
	require.NoError(t, err)
	return ticket
}

// verifyUntilLost verifies the claim until it is lost and returns the last commit deadline.
func verifyUntilLost(t *testing.T, held *claim.Claim) (deadline time.Time) {
	t.Helper()
	for {
		until, err := held.Verify(context.WithoutCancel(t.Context()))
		if err != nil {
			require.ErrorIs(t, err, claim.ErrLost)
			require.False(t, deadline.IsZero(), "verified at least once")
			return deadline
		}
		deadline = until
		sleepContext(held.Context(), controlWindow/50)
	}
}
