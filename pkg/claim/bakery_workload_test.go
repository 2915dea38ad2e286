package claim_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// faultWindow is short enough to keep the fault tests fast, and long enough for a busy machine.
const faultWindow = 4 * time.Second

// livenessTimeout bounds the wait for events that must happen eventually.
const livenessTimeout = 3 * time.Minute

// workload is a set of writers that contend for a table while faults are injected into the cluster.
type workload struct {
	*cluster
	key     claim.Key
	window  time.Duration
	catalog *fakeCatalog
	// affected lists the nodes whose writers may block during the fault.
	affected   []int
	faultStart time.Time

	writers []*writer
	stop    context.CancelFunc
	done    chan error
	address remoteCatalog

	mu        sync.Mutex
	processes []*writerProcess
}

// startWorkload starts two writers per node, or one if holds are long. It returns once every writer
// has acquired the claim.
func (c *cluster) startWorkload(t *testing.T, table string, window time.Duration, p writerDelays, affected ...int) *workload {
	t.Helper()
	s := &workload{cluster: c, key: faultKey(table), window: window, affected: affected, done: make(chan error, 1)}
	perNode := 2
	if p.Hold > time.Second {
		perNode = 1
	}

	s.writers, s.catalog = newWriters(t, c.dsns(), perNode, window)
	for i, w := range s.writers {
		w.key, w.retryOnError, w.delays = s.key, true, p
		if i%2 == 0 { // With a UUID of its own, a writer takes two locks, but only the first excludes the others.
			w.key.UUID = table + w.name
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	s.stop = stop
	t.Cleanup(stop)
	go func() { s.done <- runWriters(ctx, 1<<30, s.writers) }()
	s.waitForProgress(t, "every writer has started", time.Time{}, nil)
	s.faultStart = time.Now()
	return s
}

// waitForProgress waits until every in-process writer has acquired the claim after start. It ignores
// the nodes in except.
func (s *workload) waitForProgress(t *testing.T, what string, start time.Time, except []int) {
	t.Helper()
	waitUntil(t, livenessTimeout, what, func() bool {
		progressed := s.catalog.grantedSince(start)
		return !slices.ContainsFunc(s.writers, func(w *writer) bool { return !slices.Contains(except, w.node) && !progressed[w.name] })
	}, func() string { return fmt.Sprint("granted since: ", s.catalog.grantedSince(start)) })
}

// sustainFault waits for two windows, and until the unaffected writers have made progress after the
// first window.
func (s *workload) sustainFault(t *testing.T) {
	t.Helper()
	sleepContext(t.Context(), 2*s.window)
	s.waitForProgress(t, "unaffected writers make progress", s.faultStart.Add(s.window), s.affected)
}

// stopAndCheck stops the workload after a fault. It checks that every writer recovered, that no
// commit was rejected, that the trace follows the protocol and that no rows are left. It logs the
// longest wait on the unaffected nodes.
func (s *workload) stopAndCheck(t *testing.T) {
	t.Helper()
	faultEnd := time.Now()
	s.waitForProgress(t, "every writer is granted a claim after the fault", faultEnd, nil)
	for _, p := range s.processes {
		waitUntil(t, livenessTimeout, p.spec.Name+" is granted a claim after the fault", func() bool { return s.catalog.grantedSince(faultEnd)[p.spec.Name] }, func() string { return "" })
	}

	s.stop()
	require.NoError(t, <-s.done)
	for _, p := range s.processes {
		p.finish(t)
	}

	expectedRejections := s.catalog.requireSerialized(t)
	s.requireEmpty(t, s.key)
	s.requireValidTrace(t)
	t.Logf("%d commits, %d rejected because the claim was lost in flight; the fault lasted %s", s.catalog.commitCount(), expectedRejections, faultEnd.Sub(s.faultStart).Round(time.Millisecond))
	if len(s.unaffectedNodes()) > 0 {
		waited := s.catalog.longestWait(s.unaffectedNodes(), s.faultStart, faultEnd)
		t.Logf("unaffected writers waited %s, %.1f windows", waited.Round(time.Millisecond), waited.Seconds()/s.window.Seconds())
	}
}

// unaffectedNodes returns the unaffected nodes.
func (s *workload) unaffectedNodes() (nodes []int) {
	for n := range s.servers {
		if !slices.Contains(s.affected, n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// startProcess starts a writer subprocess that connects to node, through a proxy if one is given.
func (s *workload) startProcess(t *testing.T, name string, node int, lease time.Duration, proxies ...*testenv.TCPProxy) *writerProcess {
	t.Helper()
	if s.address == "" {
		s.address = s.catalog.serve(t)
	}
	spec := writerSpec{Name: name, DSN: s.plan.Nodes[node].DSN, CatalogURL: string(s.address), Node: node, Key: s.key,
		Window: s.window, Lease: lease, Delays: s.writers[0].delays, Seed: newSeed(t)}
	for _, proxy := range proxies {
		spec.DSN = withAddress(t, spec.DSN, proxy.Addr)
	}

	p := startWriter(t, spec)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processes = append(s.processes, p)
	return p
}

// killProcess kills a writer subprocess and removes it from the workload.
func (s *workload) killProcess(p *writerProcess) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processes = slices.DeleteFunc(s.processes, func(other *writerProcess) bool { return other == p })
	p.kill()
}

// claimState returns the state of p's claim on its node: "entered", "waiting", or "" for no claim.
func (s *workload) claimState(p *writerProcess) string {
	found := s.queryStrings(p.spec.Node, fmt.Sprintf("SELECT CASE WHEN entered_at IS NULL THEN 'waiting' ELSE 'entered' END FROM bakery.claims WHERE holder = '%s'", p.spec.Name))
	if len(found) != 1 {
		return ""
	}
	return found[0]
}
