package claim_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// Faults of all kinds are injected at random, two at a time.
func TestBakery_RandomFaults(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	newCluster(t, 3, 18, faultWindow).runRandomFaults(t, 30*time.Second, faultWindow)
}

// faultScheduler injects random faults into a workload, at most one per server at a time.
type faultScheduler struct {
	*workload
	nodes  [3]sync.Mutex
	mu     sync.Mutex
	random *rand.Rand
	log    []string
}

// runRandomFaults runs in-process and subprocess writers under random faults for duration.
func (c *cluster) runRandomFaults(t *testing.T, duration, window time.Duration) {
	seed := newSeed(t)
	s := c.startWorkload(t, "mixed", window, writerDelays{Hold: 50 * time.Millisecond, Latency: 300 * time.Millisecond, SlowEvery: 10, Idle: 100 * time.Millisecond}, allNodes()...)
	scheduler := &faultScheduler{workload: s, random: rand.New(rand.NewPCG(seed, 0))}
	for node := range c.servers {
		s.startProcess(t, fmt.Sprintf("process on n%d", node+1), node, window)
	}

	ctx, stop := context.WithTimeout(t.Context(), duration)
	defer stop()
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for ctx.Err() == nil {
				scheduler.injectNext(ctx, t)
			}
		})
	}

	wg.Wait()
	t.Logf("seed %d: %v", seed, scheduler.log)
	s.stopAndCheck(t)
	require.GreaterOrEqual(t, len(scheduler.log), int(duration/(6*window)), "too few faults were injected")
}

// injectNext injects a random fault, keeps it for up to one and a half windows, and undoes it.
func (s *faultScheduler) injectNext(ctx context.Context, t *testing.T) {
	name, node, inject, duration := s.pick() //nolint:contextcheck // Starting a server has its own timeout.
	if node >= 0 {
		s.nodes[node].Lock()
		defer s.nodes[node].Unlock()
	}

	if ctx.Err() != nil {
		return
	}
	s.mu.Lock()
	s.log = append(s.log, fmt.Sprintf("%s %s at %s", name, duration.Round(time.Millisecond), time.Since(s.faultStart).Round(time.Millisecond)))
	s.mu.Unlock()
	undo := inject(t, s.workload)
	sleepContext(ctx, duration)
	undo()
}

// pick returns a random fault. node is the server that the fault needs exclusively, or -1.
func (s *faultScheduler) pick() (name string, node int, inject injector, duration time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.random.IntN(3)
	other := (n + 1 + s.random.IntN(2)) % 3
	duration = time.Duration(s.random.Int64N(int64(s.window + s.window/2)))
	skew := time.Duration(s.random.IntN(601)-300) * time.Second
	candidates := []struct {
		name   string
		node   int
		inject injector
	}{
		{fmt.Sprintf("kill node %d", n+1), n, killNode(n)},
		{fmt.Sprintf("pause node %d", n+1), n, pauseNode(n)},
		{fmt.Sprintf("pause the apply worker on node %d for node %d", n+1, other+1), n, pauseApplyWorker(n, other, "")},
		{fmt.Sprintf("skew %d by %s", n+1, skew), n, skewClock(n, skew)},
		{fmt.Sprintf("isolate %d", n+1), -1, isolate(n)},
		{fmt.Sprintf("break the link of %d and %d", n+1, other+1), -1, breakLink(n, other)},
		{fmt.Sprintf("stall %d to %d", n+1, other+1), -1, stallStream(other, n)},
		{fmt.Sprintf("kill the process on %d", n+1), -1, killClient(n)},
		{fmt.Sprintf("pause the writer process on node %d", n+1), -1, pauseClient(n)},
	}

	switch s.random.IntN(len(candidates) + 2) {
	case 0:
		return fmt.Sprintf("kill a backend of %d", n+1), n, killBackend(n), 0
	case 1:
		return fmt.Sprintf("terminate a backend of %d", n+1), n, terminateBackend(n), 0
	}

	chosen := candidates[s.random.IntN(len(candidates))]
	return chosen.name, chosen.node, chosen.inject, duration
}

// processOn returns the writer process of node, or nil.
func (s *workload) processOn(node int) *writerProcess {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.processes {
		if p.spec.Node == node {
			return p
		}
	}
	return nil
}

// killClient kills the writer process of node. Undoing the fault starts a replacement.
func killClient(node int) injector {
	return func(t *testing.T, s *workload) func() {
		p := s.processOn(node)
		if p == nil {
			return func() {} // A concurrent fault has just killed it.
		}
		s.killProcess(p)
		return func() { s.startProcess(t, p.spec.Name, node, p.spec.Lease) }
	}
}

// pauseClient pauses the writer process of node.
func pauseClient(node int) injector {
	return func(_ *testing.T, s *workload) func() {
		p := s.processOn(node)
		if p == nil {
			return func() {}
		}
		_ = p.cmd.Process.Signal(syscall.SIGSTOP) // It may just have been killed.
		return func() { _ = p.cmd.Process.Signal(syscall.SIGCONT) }
	}
}
