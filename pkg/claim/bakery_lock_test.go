package claim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/claimtest"
)

// fakeWindow is the window of a fakeMesh, and the default of an installation.
const fakeWindow = 20 * time.Second

// fakeMesh is a writer on node 1 of a mesh whose other nodes are played by the test. Its clock stands still until the
// test advances it.
type fakeMesh struct {
	*bakeryLock

	t   *testing.T
	now time.Time
	// onClock, if set, is called whenever the writer reads the clock.
	onClock func()
}

// newFakeMesh returns a writer without a session. Its peers are the nodes from 2 to nodes.
func newFakeMesh(t *testing.T, policy DeadPeer, nodes int) *fakeMesh {
	t.Helper()
	m := &fakeMesh{t: t, now: time.Now()}
	cfg := Config{DeadPeer: policy, Window: fakeWindow, Timing: Timing{Probe: probeInterval(fakeWindow)}, Now: func() time.Time {
		if m.onClock != nil {
			m.onClock()
		}
		return m.now
	}}.withDefaults()

	b := &bakeryClaimer{server: &pgServer{cfg: cfg}, contacts: newPeerTracker(cfg.Now)}
	m.bakeryLock = newBakeryLock(b, nil, Key{Realm: "lake", Namespace: []string{"sales"}, Table: "orders"}, waitOptions{})
	for node := 2; node <= nodes; node++ {
		m.peers = append(m.peers, peerView{node: node})
	}
	return m
}

func (m *fakeMesh) advance(d time.Duration) { m.now = m.now.Add(d) }

// sighting is a reading of node 3's heartbeat, by the local node 1 or by a peer that responds with it.
type sighting struct {
	ago       time.Duration
	by        int
	heartbeat string
}

// Skipping a node whose writer may still hold the claim admits a second holder.
func TestBakeryLock_SkipsOnlyDeadNode(t *testing.T) {
	t.Parallel()
	const w, almost = fakeWindow, fakeWindow - time.Millisecond
	silent := []sighting{{w, 1, "a"}, {w, 2, "a"}, {0, 1, "a"}, {0, 2, "a"}}
	for name, c := range map[string]struct {
		policy    DeadPeer
		nodes     int
		sightings []sighting
		canSkip   bool
	}{
		"a majority has not heard from it for a window": {DeadPeerQuorum, 3, silent, true},
		"the policy is to wait":                         {DeadPeerWait, 3, silent, false},
		"half of the nodes are no majority":             {DeadPeerQuorum, 4, silent, false},
		"this node is the one that is cut off":          {DeadPeerQuorum, 3, []sighting{{w, 1, "a"}, {w, 2, "a"}, {0, 1, "a"}}, false},
		"escape needs no majority":                      {DeadPeerEscape, 3, []sighting{{w, 1, "a"}, {0, 1, "a"}}, true},
		"escape needs a whole window":                   {DeadPeerEscape, 3, []sighting{{almost, 1, "a"}, {0, 1, "a"}}, false},
		"a first reading shows no silence":              {DeadPeerEscape, 3, []sighting{{0, 1, ""}}, false},
		"this node has heard from it":                   {DeadPeerQuorum, 3, []sighting{{w, 1, "a"}, {w, 2, "a"}, {0, 1, "b"}, {0, 2, "a"}}, false},
		"a peer has heard from it":                      {DeadPeerQuorum, 3, []sighting{{w, 1, "a"}, {w, 2, "a"}, {0, 1, "a"}, {0, 2, "b"}}, false},
		"a peer has watched it for less than a window":  {DeadPeerQuorum, 3, []sighting{{w, 1, "a"}, {almost, 2, "a"}, {0, 1, "a"}, {0, 2, "a"}}, false},
		"it responds itself":                            {DeadPeerQuorum, 3, []sighting{{w, 1, "a"}, {w, 2, "a"}, {0, 1, "a"}, {0, 2, "a"}, {w, 3, "a"}, {0, 3, "a"}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newFakeMesh(t, c.policy, c.nodes)
			end := m.now
			for _, s := range c.sightings {
				m.now = end.Add(-s.ago)
				if s.by == 1 {
					m.contacts.recordHeartbeat(3, s.heartbeat, m.now)
					continue
				}
				m.contacts.recordResponse(s.by, m.now)
				m.contacts.recordReport(s.by, 3, s.heartbeat, m.now)
			}
			require.Equal(t, c.canSkip, m.canSkip(peerView{node: 3}))
		})
	}
}

// A peer that is in contact may hear from the silent node again at any time, so it must keep confirming the silence.
func TestPeerTracker_NeedsRecentConfirmation(t *testing.T) {
	t.Parallel()
	m := newFakeMesh(t, DeadPeerQuorum, 3)
	start := m.now
	m.contacts.recordReport(2, 3, "a", m.now)
	m.advance(fakeWindow)
	m.contacts.recordReport(2, 3, "a", m.now)
	m.contacts.recordResponse(2, m.now)
	require.True(t, m.contacts.isUnreachable(3, m.nodes(), fakeWindow))

	m.advance(fakeWindow/2 + time.Millisecond)
	m.contacts.recordResponse(2, m.now)
	require.False(t, m.contacts.isUnreachable(3, m.nodes(), fakeWindow))

	m.contacts.recordResponse(2, start)
	require.False(t, m.contacts.isUnreachable(3, m.nodes(), fakeWindow), "reading an old response again does not end the contact")
}

// A ticket that is drawn without the peers' floors can be lower than the holder's, and would go ahead of it.
func TestBakeryLock_NeedsRecentFloors(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		policy    DeadPeer
		responses int
		age       time.Duration
		isSynced  bool
	}{
		"a majority has responded":         {DeadPeerQuorum, 1, fakeWindow / 4, true},
		"no peer has responded":            {DeadPeerQuorum, 0, 0, false},
		"the responses are old":            {DeadPeerQuorum, 2, fakeWindow/4 + time.Millisecond, false},
		"escape, every peer has responded": {DeadPeerEscape, 2, 0, true},
		"escape, a live peer has not":      {DeadPeerEscape, 1, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newFakeMesh(t, c.policy, 3)
			m.sent[0] = m.now
			for i := range c.responses {
				m.peers[i].poke = new(int64)
			}
			m.advance(c.age)
			m.recordContacts(m.now)
			require.Equal(t, c.isSynced, m.isFloorSynced())
		})
	}
}

// connectFakeMesh returns a writer with a session in db, which has a single-node bakery, and adds the nodes 2 and 3.
// Everything happens in one transaction that is never committed, so tests can use db one after the other.
func connectFakeMesh(t *testing.T, db *testenv.Database) *fakeMesh {
	t.Helper()
	m := newFakeMesh(t, DeadPeerQuorum, 1)
	cfg := m.server.cfg
	cfg.DSN = db.DSN
	var err error
	m.server, err = newServer(cfg)
	require.NoError(t, err)
	m.conn, err = m.server.connect(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { m.server.discard(t.Context(), m.conn, "ROLLBACK; SELECT pg_advisory_unlock_all()") })

	m.exec("BEGIN; INSERT INTO bakery.peers VALUES (2, 'n2', 'n2'), (3, 'n3', 'n3')")
	_, err = m.refresh(t.Context(), 0, false)
	require.NoError(t, err)
	return m
}

func (m *fakeMesh) exec(sql string, args ...any) {
	m.t.Helper()
	_, err := m.conn.Exec(m.t.Context(), sql, args...)
	require.NoError(m.t, err)
}

// ack lets the nodes acknowledge the writer's ticket.
func (m *fakeMesh) ack(nodes ...int) {
	m.t.Helper()
	m.exec("INSERT INTO bakery.acks SELECT unnest($1::int[]), 1, $2", nodes, m.ticket)
}

// answerFirstPoke lets node 2 respond to the first liveness request for the writer's ticket, as soon as that is sent.
func (m *fakeMesh) answerFirstPoke() {
	m.t.Helper()
	m.exec("INSERT INTO bakery.answers VALUES (2, 1, $1, 1, $2, 0, '{}', 0, 0, now())", m.ticket, m.key.String())
}

// request draws a ticket, which the nodes acknowledge.
func (m *fakeMesh) request(ackers ...int) {
	m.t.Helper()
	require.NoError(m.t, m.insertClaim(m.t.Context()))
	m.ack(ackers...)
}

// hold acquires the claim with the acknowledgments of both peers.
func (m *fakeMesh) hold() {
	m.t.Helper()
	m.request(2, 3)
	entered, err := m.tryEnter(m.t.Context())
	require.NoError(m.t, err)
	require.True(m.t, entered)
	require.NoError(m.t, m.check(m.t.Context()))
}

// attemptUntilWaiting calls attempt, and cancels it once it reports that it waits. onTicket is called when the writer
// has drawn its ticket.
func (m *fakeMesh) attemptUntilWaiting(onTicket func()) error {
	ctx, cancel := context.WithCancel(m.t.Context())
	defer cancel()
	m.opts.OnWait = func(Waiting) { cancel() }
	m.onClock = func() {
		if m.ticket != 0 {
			m.onClock = nil
			onTicket()
		}
	}
	return m.attempt(ctx)
}

// In each of these cases a writer on another node may hold the claim, so this writer must not get or keep it.
func TestBakeryLock_AdmitsNoSecondHolder(t *testing.T) {
	t.Parallel()
	db := testenv.Postgres(t)
	claimtest.InstallBakery(t, db.DSN)
	const overLease = fakeWindow/2 + time.Millisecond

	t.Run("one of a holder's two claims is deleted", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		m.hold()
		first := m.bakeryLock
		m.bakeryLock = newBakeryLock(m.bakeryClaimer, m.conn, Key{UUID: "9c12d441-03fe-4693-9a96-a0705ddf69c1"}.byUUID(), waitOptions{})
		m.hold()
		m.exec("DELETE FROM bakery.claims WHERE ticket = $1", first.ticket)
		require.ErrorIs(t, bakeryLease{m.bakeryLock, first}.check(t.Context()), errNotHeld)
	})
	t.Run("a holder is cut off", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		m.hold()
		m.advance(fakeWindow / 2)
		require.NoError(t, m.check(t.Context()))
		m.advance(time.Millisecond)
		require.ErrorIs(t, m.check(t.Context()), errOutOfContact)
	})
	t.Run("a holder gets a late response", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		m.hold()
		m.advance(fakeWindow / 2)
		require.NoError(t, m.check(t.Context()))
		m.advance(fakeWindow / 2)
		m.answerFirstPoke()
		require.NoError(t, m.check(t.Context()))
		m.advance(time.Millisecond)
		require.ErrorIs(t, m.check(t.Context()), errOutOfContact, "the lease counts from the request")
	})
	t.Run("the peers have not reported their floors", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		require.ErrorIs(t, m.attemptUntilWaiting(func() { t.Error("a ticket was drawn") }), context.Canceled)
	})
	t.Run("no peer responds to the ticket", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		m.request()
		_, err := m.tryEnter(t.Context())
		require.ErrorIs(t, err, errWithdrawn)
	})
	t.Run("the acks arrive so late that the peers may have skipped this node", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		m.request(2, 3)
		m.advance(overLease)
		_, err := m.tryEnter(t.Context())
		require.ErrorIs(t, err, errWithdrawn)
	})
	t.Run("an operator deletes the waiting ticket", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		m.request(2, 3)
		m.exec("DELETE FROM bakery.claims WHERE ticket = $1", m.ticket)
		m.advance(m.server.cfg.Timing.Probe)
		_, err := m.tryEnter(t.Context())
		require.ErrorIs(t, err, errWithdrawn)
	})
	t.Run("the server and the writer each insist on the ack of a live peer", func(t *testing.T) {
		m := connectFakeMesh(t, db)
		m.request(2)
		_, err := m.refresh(t.Context(), m.ticket, false)
		require.NoError(t, err)
		entered, err := m.enter(t.Context())
		require.NoError(t, err)
		require.False(t, entered)

		m.exec(`DROP FUNCTION bakery.enter;
CREATE FUNCTION bakery.enter(bigint, integer[], text[]) RETURNS boolean LANGUAGE sql AS 'SELECT true'`)
		entered, err = m.tryEnter(t.Context())
		require.NoError(t, err)
		require.False(t, entered)
	})

	for name, c := range map[string]struct {
		insertTakes time.Duration
		ackers      []int
		want        error
	}{
		"control: every peer acks in time": {0, []int{2, 3}, nil},
		"a live peer withholds its ack":    {0, []int{2}, context.Canceled},
		"contact lapses during the insert": {overLease, []int{2, 3}, errWithdrawn},
	} {
		t.Run(name, func(t *testing.T) {
			m := connectFakeMesh(t, db)
			m.contacts.recordResponse(2, m.now)
			require.ErrorIs(t, m.attemptUntilWaiting(func() {
				m.advance(c.insertTakes)
				m.ack(c.ackers...)
				m.answerFirstPoke()
			}), c.want)
		})
	}

	t.Run("the first lock expires while the second is granted", func(t *testing.T) {
		const window = 200 * time.Millisecond
		m := connectFakeMesh(t, db)
		m.server.cfg.Window = window
		m.exec(fmt.Sprintf(`DELETE FROM bakery.peers;
ALTER TABLE bakery.self DROP CONSTRAINT self_claim_window_check; UPDATE bakery.self SET claim_window = '%d ms';
DROP FUNCTION bakery.enter;
CREATE FUNCTION bakery.enter(bigint, integer[], text[]) RETURNS boolean LANGUAGE sql AS 'SELECT true FROM pg_sleep(%f)'`,
			window.Milliseconds(), window.Seconds()))
		err := m.waitAfter(t.Context(), &bakeryLock{}, lockOrder{second: &m.key, patience: time.Second})
		require.ErrorIs(t, err, errSecondLockBusy)
	})
}
