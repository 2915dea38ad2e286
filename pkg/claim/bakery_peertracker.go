package claim

import (
	"sync"
	"time"
)

// peerTracker records when this process last heard from each peer, on the local monotonic clock. It is
// shared between claims, so only the first claim has to wait for a dead node. It is safe for
// concurrent use.
type peerTracker struct {
	now func() time.Time

	mu sync.Mutex
	// heartbeats holds each peer's latest heartbeat as seen by the local node.
	heartbeats map[int]heartbeatObservation
	// reports holds the heartbeats that peers have reported for each other.
	reports map[reportKey]heartbeatObservation
	// lastContact holds the send time of the latest request to which each peer has responded.
	lastContact map[int]time.Time
}

type reportKey struct{ reporter, subject int }

// heartbeatObservation is an interval in which a heartbeat did not change. It runs from the arrival of the
// first response to the send time of the latest request, so it never overstates the silence.
type heartbeatObservation struct {
	heartbeat    string
	since, until time.Time
}

func newPeerTracker(now func() time.Time) *peerTracker {
	return &peerTracker{now: now, heartbeats: map[int]heartbeatObservation{}, reports: map[reportKey]heartbeatObservation{}, lastContact: map[int]time.Time{}}
}

// unchangedFor returns how long the heartbeat is known not to have advanced.
func (o heartbeatObservation) unchangedFor() time.Duration { return o.until.Sub(o.since) }

// update extends the observation, or starts a new interval if the heartbeat has changed.
func (o heartbeatObservation) update(heartbeat string, sent, arrived time.Time) heartbeatObservation {
	if o.since.IsZero() || o.heartbeat != heartbeat {
		return heartbeatObservation{heartbeat: heartbeat, since: arrived, until: arrived}
	}
	if sent.After(o.until) {
		o.until = sent
	}
	return o
}

// recordResponse records that the peer responded to a request sent at the given time.
func (t *peerTracker) recordResponse(peer int, sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if sent.After(t.lastContact[peer]) {
		t.lastContact[peer] = sent
	}
}

// recordHeartbeat records a peer's heartbeat as seen by the local node.
func (t *peerTracker) recordHeartbeat(peer int, heartbeat string, sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heartbeats[peer] = t.heartbeats[peer].update(heartbeat, sent, t.now())
}

// recordReport records the heartbeat that one peer reported for another.
func (t *peerTracker) recordReport(reporter, subject int, heartbeat string, sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := reportKey{reporter, subject}
	t.reports[r] = t.reports[r].update(heartbeat, sent, t.now())
}

// silentFor returns how long the peer's heartbeat has not advanced on the local node.
func (t *peerTracker) silentFor(peer int) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heartbeats[peer].unchangedFor()
}

// inContact returns the peers that responded to a request sent within the given duration.
func (t *peerTracker) inContact(peers []int, within time.Duration) []int {
	t.mu.Lock()
	defer t.mu.Unlock()
	var found []int
	for _, p := range peers {
		if at, ok := t.lastContact[p]; ok && t.now().Sub(at) <= within {
			found = append(found, p)
		}
	}
	return found
}

// hasMajority reports whether this node and the peers in contact are more than half of all nodes.
func (t *peerTracker) hasMajority(peers []int, within time.Duration) bool {
	return 2*(len(t.inContact(peers, within))+1) > len(peers)+1
}

// isUnreachable reports whether every peer in contact has confirmed, within the last half window,
// that it has not heard from node for a whole window.
func (t *peerTracker) isUnreachable(node int, peers []int, window time.Duration) bool {
	contact := t.inContact(peers, window/2)
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, p := range contact {
		if p == node {
			return false
		}
		s, ok := t.reports[reportKey{p, node}]
		confirmed := ok && s.unchangedFor() >= window && t.now().Sub(s.until) <= window/2
		if !confirmed {
			return false
		}
	}
	return true
}
