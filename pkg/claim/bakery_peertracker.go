package claim

import (
	"sync"
	"time"
)

// peerTracker records when this process last heard from each of the other nodes of a bakery, the peers. Writers use it
// to decide whether their node is in contact with a majority, and whether they may continue without a silent peer. It
// uses the local monotonic clock, and is safe for concurrent use. It is shared between claims, so only the first claim
// has to wait a window for a dead node.
//
// It tracks two signs of life. A heartbeat is an opaque value that keeps changing while replication with a peer works.
// A response is a peer's reply to a request of this process, which shows that replication works in both directions.
type peerTracker struct {
	now func() time.Time

	mu sync.Mutex
	// heartbeats holds each peer's latest heartbeat as seen by the local node, by node number.
	heartbeats map[int]heartbeatObservation
	// reports holds the heartbeats that peers have reported for each other.
	reports map[reportKey]heartbeatObservation
	// lastContact holds the send time of the latest request to which each peer has responded.
	lastContact map[int]time.Time
}

// reportKey is the map key for what one node, the reporter, has said about the liveness of another node, the subject.
type reportKey struct{ reporter, subject int }

// heartbeatObservation records how long a node has been silent: how long its heartbeat, a value that keeps changing
// while replication with the node works, has stayed the same. The interval runs from the arrival of the first response
// with that value to the send time of the latest request that returned it. It therefore never overstates the silence.
type heartbeatObservation struct {
	// heartbeat is the latest value of the node's heartbeat, which keeps changing while replication with the node
	// works.
	heartbeat string
	// since and until bound the time during which the heartbeat is known to have had that value.
	since, until time.Time
}

func newPeerTracker(now func() time.Time) *peerTracker {
	return &peerTracker{now: now, heartbeats: map[int]heartbeatObservation{}, reports: map[reportKey]heartbeatObservation{}, lastContact: map[int]time.Time{}}
}

// unchangedFor returns how long the heartbeat is known not to have advanced.
func (o heartbeatObservation) unchangedFor() time.Duration { return o.until.Sub(o.since) }

// update returns the observation after another reading of the heartbeat, which was requested at sent and received at
// arrived. An unchanged heartbeat extends the silence until sent. A changed heartbeat starts a new interval at arrived.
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

// recordHeartbeat records a reading of the peer's heartbeat, a value that keeps changing while replication with the
// peer works. sent is the send time of the query that read the value on the local node. silentFor uses these readings.
func (t *peerTracker) recordHeartbeat(peer int, heartbeat string, sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heartbeats[peer] = t.heartbeats[peer].update(heartbeat, sent, t.now())
}

// recordReport records what node reporter has seen of node subject's heartbeat, a value that keeps changing while
// replication between the two works. sent is the send time of the request to which reporter responded. isUnreachable
// uses these reports.
func (t *peerTracker) recordReport(reporter, subject int, heartbeat string, sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := reportKey{reporter, subject}
	t.reports[r] = t.reports[r].update(heartbeat, sent, t.now())
}

// silentFor returns how long the local node is known to have had no sign of life from the peer, as of the last reading.
// The real silence may be longer. It returns zero for a peer that has not been observed.
func (t *peerTracker) silentFor(peer int) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heartbeats[peer].unchangedFor()
}

// inContact returns the peers that have responded to a request that was sent no longer ago than within.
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

// hasMajority reports whether this node and the peers in contact are more than half of all nodes. peers lists all other
// nodes. A peer is in contact if it has responded to a request that was sent no longer ago than within. For example, a
// mesh of three nodes needs one peer in contact, and a mesh of four or five needs two.
func (t *peerTracker) hasMajority(peers []int, within time.Duration) bool {
	return 2*(len(t.inContact(peers, within))+1) > len(peers)+1
}

// isUnreachable reports whether the responsive peers agree that node is silent, rather than just cut off from the local
// node. Every peer that has responded within the last half window must have confirmed, within that time, that it has
// not heard from node for a whole window. The result is false if node itself has responded within that time. It is true
// if no peer has responded, so the caller must also check for a majority.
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
