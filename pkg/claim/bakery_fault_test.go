package claim_test

import (
	"context"
	"fmt"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// fault is a failure scenario that runs while writers use the mesh.
type fault struct {
	name string
	// run injects the fault and returns when it is over.
	run func(t *testing.T, s *workload)
	// affected lists the nodes whose writers may block during the fault.
	affected []int
	delays   writerDelays
}

func shortHolds() writerDelays {
	return writerDelays{Hold: 2 * time.Millisecond, Idle: 100 * time.Millisecond}
}

// longHolds returns delays with which a claim can be held for longer than a window.
func longHolds() writerDelays {
	return writerDelays{Hold: faultWindow + faultWindow/2, Latency: 300 * time.Millisecond, Idle: 100 * time.Millisecond}
}

func slowCommits() writerDelays {
	return writerDelays{Hold: 2 * time.Millisecond, Latency: 300 * time.Millisecond, Idle: 100 * time.Millisecond}
}

func allNodes() []int { return []int{0, 1, 2} }

func faults() []fault {
	return []fault{
		{name: "terminated backends", run: terminateBackends, delays: writerDelays{Hold: 2 * time.Millisecond, Latency: 20 * time.Millisecond}},
		{name: "killed backend", run: killBackends, affected: []int{1}, delays: shortHolds()},
		{name: "killed clients", run: killClients, delays: shortHolds()},
		{name: "paused client", run: pauseHolderProcess(3 * time.Second), delays: shortHolds()},
		{name: "client cut off from its server", run: stallClient(3 * time.Second), delays: shortHolds()},
		{name: "killed and restarted node", run: sustainedFault(killNode(2)), affected: []int{2}, delays: shortHolds()},
		{name: "paused node", run: sustainedFault(pauseNode(2)), affected: []int{2}, delays: slowCommits()},
		{name: "paused apply worker", run: sustainedFault(pauseApplyWorker(0, 1, "idle")), affected: []int{0, 1}, delays: shortHolds()},
		{name: "apply worker paused in a transaction", run: sustainedFault(pauseApplyWorker(0, 1, "in a transaction")), affected: allNodes(), delays: shortHolds()},
		{name: "isolated node", run: sustainedFault(isolate(0)), affected: []int{0}, delays: slowCommits()},
		{name: "isolated node, long holds", run: sustainedFault(isolate(0)), affected: allNodes(), delays: longHolds()},
		{name: "one broken link", run: sustainedFault(breakLink(0, 1)), affected: []int{0, 1}, delays: shortHolds()},
		{name: "one-way stall", run: sustainedFault(stallStream(1, 0)), affected: []int{0, 1}, delays: slowCommits()},
		{name: "inbound links stalled", run: sustainedFault(stallInbound(0)), affected: allNodes(), delays: slowCommits()},
		{name: "outbound links stalled", run: sustainedFault(stallOutbound(0)), affected: allNodes(), delays: slowCommits()},
		{name: "clocks five minutes apart", run: skewClocks, delays: shortHolds()},
	}
}

// The peers continue without a paused node, so its writer must detect the loss before they do.
func TestBakery_HolderDetectsLossFirst(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := newCluster(t, 3, 15, faultWindow)
	first := open(t, claim.Config{Mode: claim.ModeBakery, DSN: c.dsns()[0], Window: faultWindow})
	next := open(t, claim.Config{Mode: claim.ModeBakery, DSN: c.dsns()[1], Window: faultWindow})
	held := acquire(t, first, "orders")
	c.signal(t, 0, syscall.SIGSTOP)
	defer c.signal(t, 0, syscall.SIGCONT)
	successor := acquire(t, next, "orders")
	require.ErrorIs(t, context.Cause(held.Context()), claim.ErrLost)
	require.NoError(t, held.Release(t.Context()))
	require.NoError(t, successor.Release(t.Context()))
}

// Under each fault, no commit is rejected, unaffected writers make progress, no writer blocks
// forever, and no rows are left behind.
func TestBakery_SingleFaults(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for m, major := range []int{15, 18} {
		t.Run(fmt.Sprintf("PostgreSQL %d", major), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, major, faultWindow)
			for i, f := range faults() {
				// The sample runs each fault on one of the two versions.
				if sampled := i%2 == m; !sampled && !testenv.FullSweeps {
					continue
				}
				t.Run(f.name, func(t *testing.T) {
					s := c.startWorkload(t, "t"+strconv.Itoa(i), faultWindow, f.delays, f.affected...)
					f.run(t, s)
					s.stopAndCheck(t)
				})
			}
		})
	}
}
