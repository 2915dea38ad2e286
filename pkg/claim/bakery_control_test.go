package claim_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// controlWindow is long enough for a busy machine. The lease is half of it.
const controlWindow = 5 * time.Second

// Each client-side protection has a scenario that must pass with it and fail without it, which
// shows that the scenario can detect the fault. Package bakery tests the database's protections
// in the same way.
func TestBakery_NegativeControls(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := newCluster(t, 3, 15, controlWindow)
	for i, control := range []struct {
		name string

		// isSafe runs the scenario and reports whether mutual exclusion and ticket order held.
		isSafe func(t *testing.T, c *cluster, table, disabled string) bool
	}{
		{"majority", isolatedNodeCannotAcquire},
		{"lease", heldWhileIsolated},
		{"agreement", brokenLink},
		{"resync", slowClockAfterIsolation},
		{"commit in flight", commitInFlight},
		{"verify before the commit", commitAfterLoss},
	} {
		t.Run(control.name, func(t *testing.T) {
			require.True(t, control.isSafe(t, c, fmt.Sprintf("with%d", i), ""), "the scenario must pass with the protection")

			violated := false
			for attempt := 0; attempt < 3 && !violated; attempt++ { // A scheduling delay can hide the fault.
				violated = !control.isSafe(t, c, fmt.Sprintf("without%d, %d", i, attempt), control.name)
			}
			require.True(t, violated, "the scenario must fail without the protection")
		})
	}
}

// claimerOn opens a claimer on node. If disabled is not empty, it names a protection to turn off.
func (c *cluster) claimerOn(t *testing.T, node int, disabled string) claim.Claimer {
	t.Helper()
	opened, err := claim.Open(t.Context(), claim.Config{Mode: claim.ModeBakery, DSN: c.plan.Nodes[node].DSN,
		Holder: "writer on n" + strconv.Itoa(node+1), Window: controlWindow, Logger: zerolog.New(zerolog.NewTestWriter(t)).With().Timestamp().Logger()})
	require.NoError(t, err)
	if disabled != "" && disabled != "verify before the commit" { // The writer implements that protection.
		claim.WithoutProtection(t, opened, disabled)
	}
	t.Cleanup(func() { _ = opened.Close() })
	return opened
}

// tryAcquire returns the claim, or nil if it is not granted within limit.
func tryAcquire(t *testing.T, c claim.Claimer, table string, limit time.Duration) *claim.Claim {
	t.Helper()
	held, err := c.Acquire(t.Context(), claim.Key{Realm: "lake", Namespace: []string{"s"}, Table: table}, claim.AcquireOptions{Timeout: limit})
	if err != nil {
		require.ErrorIs(t, err, claim.ErrHeld)
		return nil
	}
	return held
}

// isHeld reports whether the claim passes verification, so that its holder would commit.
func isHeld(t *testing.T, held *claim.Claim) bool {
	t.Helper()
	if held == nil {
		return false
	}
	_, err := held.Verify(context.WithoutCancel(t.Context()))
	return err == nil
}

// healAndRelease resumes all links and releases the claims that are not nil.
func (c *cluster) healAndRelease(t *testing.T, claims ...*claim.Claim) {
	t.Helper()
	c.heal()
	for _, held := range claims {
		if held != nil {
			require.NoError(t, held.Release(t.Context()))
		}
	}
}

// heldWhileIsolated isolates a holder for longer than a window. The majority continues without it,
// so it must no longer commit.
func heldWhileIsolated(t *testing.T, c *cluster, table, disabled string) bool {
	a, b := c.claimerOn(t, 0, disabled), c.claimerOn(t, 1, disabled)
	first := tryAcquire(t, a, table, livenessTimeout)
	require.NotNil(t, first)
	c.partition(0, 1)
	c.partition(0, 2)
	second := tryAcquire(t, b, table, livenessTimeout)
	require.NotNil(t, second, "the majority makes progress")
	isSafe := !isHeld(t, first) || !isHeld(t, second)
	c.healAndRelease(t, first, second)
	return isSafe
}

// isolatedNodeCannotAcquire reports whether an isolated node fails to acquire the claim.
func isolatedNodeCannotAcquire(t *testing.T, c *cluster, table, disabled string) bool {
	a := c.claimerOn(t, 0, disabled)
	c.partition(0, 1)
	c.partition(0, 2)
	got := tryAcquire(t, a, table, 2*controlWindow)
	c.healAndRelease(t, got)
	return got == nil
}

// brokenLink disconnects node 1 from node 2 while both reach node 3. Neither may skip the other.
func brokenLink(t *testing.T, c *cluster, table, disabled string) bool {
	a, b := c.claimerOn(t, 0, disabled), c.claimerOn(t, 1, disabled)
	first := tryAcquire(t, a, table, livenessTimeout)
	require.NotNil(t, first)
	c.partition(0, 1)
	second := tryAcquire(t, b, table, 2*controlWindow)
	isSafe := !isHeld(t, first) || !isHeld(t, second)
	c.healAndRelease(t, first, second)
	return isSafe
}

// slowClockAfterIsolation stalls replication to node 1, whose clock is behind, while another node
// acquires the claim without it. Node 1 must still end up with the larger ticket.
func slowClockAfterIsolation(t *testing.T, c *cluster, table, disabled string) bool {
	const clock = `CREATE OR REPLACE FUNCTION bakery._clock_ms() RETURNS bigint LANGUAGE sql VOLATILE AS
		$$ SELECT (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000)::bigint - 1577836800000 - %d $$`
	c.exec(t, 0, fmt.Sprintf(clock, 300000))
	defer c.exec(t, 0, fmt.Sprintf(clock, 0))
	a, b := c.claimerOn(t, 0, disabled), c.claimerOn(t, 1, disabled)
	c.links[0][1].Stall()
	c.links[0][2].Stall()
	second := tryAcquire(t, b, table, livenessTimeout)
	require.NotNil(t, second, "the majority makes progress")

	got := make(chan *claim.Claim, 1)
	go func() { got <- tryAcquire(t, a, table, livenessTimeout) }()
	requestSQL := fmt.Sprintf("SELECT '' FROM bakery.claims WHERE table_name = '%[1]s' AND node = 1 UNION ALL SELECT '' FROM bakery.hellos WHERE table_name = '%[1]s' AND node = 1",
		faultKey(table))
	waitUntil(t, livenessTimeout, "node 1 requests the claim", func() bool { return slices.Equal(c.queryStrings(0, requestSQL), []string{""}) }, func() string { return "" })
	require.NoError(t, second.Release(t.Context()))

	c.heal()
	first := <-got
	require.NotNil(t, first)

	early, late := ticketOf(t, second), ticketOf(t, first)
	c.healAndRelease(t, first)
	return late > early
}

// commitAfterLoss terminates a holder's session. A second writer acquires the claim and commits,
// and the first writer must not commit.
func commitAfterLoss(t *testing.T, c *cluster, table, disabled string) bool {
	a, b := c.claimerOn(t, 0, disabled), c.claimerOn(t, 1, disabled)
	h := &fakeCatalog{}
	first := &writer{name: "first", claimer: a, key: faultKey(table), catalog: h, skipVerify: disabled != ""}
	second := &writer{name: "second", claimer: b, key: faultKey(table), catalog: h, random: rand.New(rand.NewPCG(1, 1))}
	held := tryAcquire(t, a, table, livenessTimeout)
	require.NotNil(t, held)
	parent, err := h.read(t.Context())
	require.NoError(t, err)
	c.exec(t, 0, "SELECT pg_terminate_backend(pid) FROM bakery.claims WHERE ticket = "+held.Ticket())
	require.NoError(t, second.claimAndCommit(t.Context()))
	require.NoError(t, first.commit(t.Context(), held, parent))
	c.healAndRelease(t, held)
	return len(h.rejected) == 0
}
