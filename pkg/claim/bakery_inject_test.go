package claim_test

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// injector injects a fault into a mesh and returns a function that undoes it.
type injector func(t *testing.T, s *workload) (undo func())

// sustainedFault returns a scenario that injects a fault, keeps it for at least two windows and undoes it.
func sustainedFault(inject injector) func(t *testing.T, s *workload) {
	return func(t *testing.T, s *workload) {
		undo := inject(t, s)
		defer undo()
		s.sustainFault(t)
	}
}

func killNode(node int) injector {
	return func(t *testing.T, s *workload) func() {
		s.servers[node].Kill9(t)
		return func() { s.servers[node].Start(t) }
	}
}

func pauseNode(node int) injector {
	return func(t *testing.T, s *workload) func() {
		s.signal(t, node, syscall.SIGSTOP)
		return func() { s.signal(t, node, syscall.SIGCONT) }
	}
}

// pauseApplyWorker pauses the worker on node to that applies changes from node from. state selects
// when: "idle", "in a transaction" (so that it keeps its locks), or "" for any time.
func pauseApplyWorker(to, from int, state string) injector {
	return func(t *testing.T, s *workload) func() {
		find := func() (pid int, now string) {
			found := s.queryStrings(to, fmt.Sprintf(`SELECT a.pid || CASE WHEN a.xact_start IS NULL THEN ' idle' ELSE ' in a transaction' END
				FROM pg_stat_subscription s JOIN pg_stat_activity a USING (pid) WHERE s.subname = 'bakery_main_%d_from_%d'`, to+1, from+1))
			number, now, _ := strings.Cut(strings.Join(found, ""), " ")
			pid, _ = strconv.Atoi(number)
			return pid, now
		}

		var pid int
		waitUntil(t, livenessTimeout, "the apply worker is paused "+state, func() bool {
			pid, _ = find()
			if pid == 0 || syscall.Kill(pid, syscall.SIGSTOP) != nil {
				return false // It is being started, or has just ended.
			}

			stopped, now := find()
			if stopped == pid && (state == "" || state == now) {
				return true
			}
			_ = syscall.Kill(pid, syscall.SIGCONT)
			return false
		}, func() string { return "" })
		return func() { _ = syscall.Kill(pid, syscall.SIGCONT) } // Its server may have ended it.
	}
}

// stall blocks traffic on links and returns a function that resumes it.
func stall(links ...*testenv.TCPProxy) func() {
	for _, link := range links {
		link.Stall()
	}
	return func() {
		for _, link := range links {
			link.Resume()
		}
	}
}

// stallStream stalls replication in one direction.
func stallStream(to, from int) injector {
	return func(_ *testing.T, s *workload) func() { return stall(s.links[to][from]) }
}

func breakLink(a, b int) injector {
	return func(_ *testing.T, s *workload) func() { return stall(s.links[a][b], s.links[b][a]) }
}

// stallInbound stalls replication from all peers to node.
func stallInbound(node int) injector {
	return func(_ *testing.T, s *workload) func() { return stall(s.linksOf(node, true, false)...) }
}

func stallOutbound(node int) injector {
	return func(_ *testing.T, s *workload) func() { return stall(s.linksOf(node, false, true)...) }
}

func isolate(node int) injector {
	return func(_ *testing.T, s *workload) func() { return stall(s.linksOf(node, true, true)...) }
}

// linksOf returns a node's inbound links, outbound links, or both.
func (c *cluster) linksOf(node int, to, from bool) (links []*testenv.TCPProxy) {
	for other := range c.servers {
		if other != node && to {
			links = append(links, c.links[node][other])
		}
		if other != node && from {
			links = append(links, c.links[other][node])
		}
	}
	return links
}

// skewClock sets the clock that a node draws tickets from.
func skewClock(node int, by time.Duration) injector {
	const clock = `CREATE OR REPLACE FUNCTION bakery._clock_ms() RETURNS bigint LANGUAGE sql VOLATILE AS
		$$ SELECT (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000)::bigint - 1577836800000 + (%d) $$`
	return func(t *testing.T, s *workload) func() {
		s.exec(t, node, fmt.Sprintf(clock, by.Milliseconds()))
		return func() { s.exec(t, node, fmt.Sprintf(clock, 0)) }
	}
}

// skewClocks sets one clock five minutes ahead and another five minutes behind. All writers must
// make progress during and after the skew.
func skewClocks(t *testing.T, s *workload) {
	undoAhead, undoBehind := skewClock(0, 5*time.Minute)(t, s), skewClock(1, -5*time.Minute)(t, s)
	s.waitForProgress(t, "all writers make progress with skewed clocks", time.Now(), nil)
	sleepContext(t.Context(), s.window/2)
	undoAhead()
	undoBehind()
	s.waitForProgress(t, "all writers make progress after the skew", time.Now(), nil)
}

// terminateBackend ends the session of a random claim of a node.
func terminateBackend(node int) injector {
	return func(t *testing.T, s *workload) func() {
		s.exec(t, node, `SELECT pg_terminate_backend(pid) FROM (SELECT c.pid FROM bakery.claims c JOIN bakery.self s ON s.node = c.node
			ORDER BY random() LIMIT 1) v`)
		return func() {}
	}
}

// terminateBackends terminates a claim's session every 100 ms.
func terminateBackends(t *testing.T, s *workload) {
	for i := range 50 {
		terminateBackend(i%3)(t, s)
		sleepContext(t.Context(), 100*time.Millisecond)
	}
}

// killBackend kills the process of one session, after which the whole server restarts.
func killBackend(node int) injector {
	return func(t *testing.T, s *workload) func() {
		const backends = `SELECT pid::text FROM pg_stat_activity WHERE query LIKE '%bakery.%' AND backend_type = 'client backend' AND pid <> pg_backend_pid() LIMIT 1`
		waitUntil(t, livenessTimeout, "a backend is killed", func() bool {
			for _, pid := range s.queryStrings(node, backends) {
				if number, err := strconv.Atoi(pid); err == nil && syscall.Kill(number, syscall.SIGKILL) == nil {
					return true
				}
			}
			return false
		}, func() string { return "" })
		return func() {
			waitUntil(t, livenessTimeout, "the server has restarted", func() bool { return len(s.queryStrings(node, "SELECT '' WHERE false")) == 0 }, func() string { return "" })
		}
	}
}

func killBackends(t *testing.T, s *workload) {
	for range 2 {
		killBackend(1)(t, s)()
		s.waitForProgress(t, "all writers make progress", time.Now(), nil)
	}
}

// killClients kills writers' processes in the middle of a claim, three that hold and three that wait.
func killClients(t *testing.T, s *workload) {
	remainingKills := map[string]int{"entered": 3, "waiting": 3}
	for i := 0; remainingKills["entered"] > 0 || remainingKills["waiting"] > 0; i++ {
		p := s.startProcess(t, fmt.Sprintf("process %d", i), i%3, 0)
		waitUntil(t, livenessTimeout, "the process is killed", func() bool {
			state := s.claimState(p)
			if remainingKills[state] == 0 {
				return false
			}
			remainingKills[state]--
			s.killProcess(p)
			return true
		}, func() string { return fmt.Sprint("left: ", remainingKills) })
	}
}

// pauseHolderProcess pauses a writer process that holds the claim, for two leases and until all other
// writers have made progress. Its pending commit must not be applied when it resumes.
func pauseHolderProcess(lease time.Duration) func(t *testing.T, s *workload) {
	return func(t *testing.T, s *workload) {
		p := s.startProcess(t, "process", 0, lease)
		waitUntil(t, livenessTimeout, "the process is paused", func() bool {
			if s.claimState(p) != "entered" {
				return false
			}
			require.NoError(t, p.cmd.Process.Signal(syscall.SIGSTOP))
			return true
		}, func() string { return "" })
		stopped := time.Now()
		s.waitForProgress(t, "the other writers make progress", stopped.Add(lease), nil)
		sleepContext(t.Context(), time.Until(stopped.Add(2*lease)))
		require.NoError(t, p.cmd.Process.Signal(syscall.SIGCONT))
		waitUntil(t, livenessTimeout, "the process makes progress", func() bool { return s.catalog.grantedSince(time.Now().Add(-time.Second))[p.spec.Name] }, func() string { return "" })
	}
}

// stallClient stalls the connection of a writer process that holds the claim, for two leases and
// until all other writers have made progress.
func stallClient(lease time.Duration) func(t *testing.T, s *workload) {
	return func(t *testing.T, s *workload) {
		proxy := testenv.NewTCPProxy(t, address(s.servers[0]))
		p := s.startProcess(t, "process", 0, lease, proxy)
		waitUntil(t, livenessTimeout, "the connection is stalled", func() bool {
			if s.claimState(p) != "entered" {
				return false
			}

			proxy.Stall()
			return true
		}, func() string { return "" })
		stalled := time.Now()
		s.waitForProgress(t, "the other writers make progress", stalled.Add(lease), nil)
		sleepContext(t.Context(), time.Until(stalled.Add(2*lease)))
		proxy.Resume()
	}
}
