package claim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// bakeryLock waits for and holds the bakery claim on one key. The locks of a table share a session. Only
// one goroutine uses them at a time: first the caller of Acquire, then the keeper.
type bakeryLock struct {
	*bakeryClaimer
	conn *pgx.Conn
	key  Key
	opts waitOptions

	ticket int64
	// sent maps each poke (a liveness request to the peers) to its send time. Poke 0 is the claim.
	sent map[int64]time.Time
	// lastPoke is when the latest poke was sent.
	lastPoke time.Time
	// pid is the real backend PID, which may differ from the PID that a pooler reports.
	pid int64
	// peers holds the state of the peers as of the last refresh.
	peers []peerView
	// acked holds the nodes whose ack for the ticket was announced by NOTIFY.
	acked map[int]bool
	// hello is the ID of the latest request for the peers' ticket floors.
	hello int64
	// lastReport is when OnWait was last called.
	lastReport time.Time
	// checkedAt is when the last attempt to enter began.
	checkedAt time.Time
	// giveWayAt is when a second lock stops waiting behind another claim. It is zero for a first lock.
	giveWayAt time.Time
}

// peerView is the state of one peer with respect to a ticket: a row of bakery.waiting.
type peerView struct {
	node           int
	name           string
	acked          bool
	heartbeat      string
	poke           *int64
	peerHeartbeats map[string]string
	blockingTicket *int64
	blockingHolder *string
	blockingFor    time.Duration
}

func newBakeryLock(b *bakeryClaimer, conn *pgx.Conn, key Key, opts waitOptions) *bakeryLock {
	return &bakeryLock{bakeryClaimer: b, conn: conn, key: key, opts: opts, sent: map[int64]time.Time{}, acked: map[int]bool{}}
}

// ticketStateSQL reads the state of a ticket or hello in one round trip. It pokes if $2 is true.
const ticketStateSQL = `WITH own AS MATERIALIZED (
  SELECT CASE WHEN $2::boolean THEN bakery.poke($1::bigint) END AS poke, bakery.holding($1::bigint) AS holding)
SELECT own.poke, own.holding, pg_backend_pid(), w.node, w.name, w.acked, w.heartbeat, w.poke, w.reach, w.behind_ticket, w.behind_holder,
       extract(epoch FROM clock_timestamp() - w.behind_since)::float8
  FROM own LEFT JOIN bakery.waiting($1::bigint) w ON true`

// refresh reads the state of a ticket or hello and updates contacts and peers. If poke is true, it
// also pokes the peers and reports whether the claim exists.
func (l *bakeryLock) refresh(ctx context.Context, id int64, poke bool) (exists bool, err error) {
	ctx, cancel := l.statementContext(ctx)
	defer cancel()
	_, exists, err = l.readState(ctx, id, poke)
	return exists, err
}

// readState is like refresh, but is bounded only by ctx. It also reports whether this session holds
// the claim.
func (l *bakeryLock) readState(ctx context.Context, id int64, poke bool) (holding, exists bool, err error) {
	sent := l.server.cfg.Now()
	rows, err := l.conn.Query(ctx, ticketStateSQL, id, poke)
	if err != nil {
		return false, false, fmt.Errorf("read state of ticket %d: %w", id, err)
	}
	defer rows.Close()

	var pokeID *int64
	l.peers = l.peers[:0]
	for rows.Next() {
		p, isPeer, err := scanPeer(rows, &pokeID, &holding, &l.pid)
		if err != nil {
			return false, false, fmt.Errorf("scan state of ticket %d: %w", id, err)
		}
		if isPeer {
			l.peers = append(l.peers, p)
		}
	}
	if err := rows.Err(); err != nil {
		return false, false, fmt.Errorf("read state of ticket %d: %w", id, err)
	}

	if pokeID != nil {
		l.sent[*pokeID] = sent
		l.lastPoke = sent
	}
	l.recordContacts(sent)
	return holding, pokeID != nil, nil
}

// scanPeer scans a row of ticketStateSQL. In a single-node mesh the only row describes no peer, and
// isPeer is false.
func scanPeer(rows pgx.Rows, pokeID **int64, holding *bool, pid *int64) (p peerView, isPeer bool, err error) {
	var (
		node   *int
		name   *string
		acked  *bool
		beat   *string
		reach  []byte
		behind *float64
	)
	err = rows.Scan(pokeID, holding, pid, &node, &name, &acked, &beat, &p.poke, &reach, &p.blockingTicket, &p.blockingHolder, &behind)
	if err != nil || node == nil {
		return p, false, err //nolint:wrapcheck // The caller adds the ticket.
	}

	p.node = *node
	p.name = *name
	p.acked = *acked
	p.heartbeat = *beat
	if behind != nil {
		p.blockingFor = max(0, time.Duration(*behind*float64(time.Second)))
	}
	if reach != nil {
		err = json.Unmarshal(reach, &p.peerHeartbeats)
	}
	return p, true, err //nolint:wrapcheck // The caller adds the ticket.
}

// statementContext returns the context for one statement. It has its own timeout and ignores the
// cancellation of ctx, because an interrupted statement would leave a claim behind.
func (l *bakeryLock) statementContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), l.server.cfg.Timing.Verify)
}

func (l *bakeryLock) queryValue(ctx context.Context, action string, dest any, sql string, args ...any) error {
	ctx, cancel := l.statementContext(ctx)
	defer cancel()
	if err := l.conn.QueryRow(ctx, sql, args...).Scan(dest); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	return nil
}

// recordContacts updates contacts from l.peers, which was read by a query sent at the given time.
func (l *bakeryLock) recordContacts(sent time.Time) {
	for _, p := range l.peers {
		l.contacts.recordHeartbeat(p.node, p.heartbeat, sent)
		if at, ok := l.sent[0]; ok && p.acked {
			l.contacts.recordResponse(p.node, at)
		}

		// A response shows only that the peer was reachable after the poke was sent, so record the
		// send time rather than the arrival time.
		if p.poke == nil {
			continue
		}
		at, ok := l.sent[*p.poke]
		if !ok {
			continue
		}
		l.contacts.recordResponse(p.node, at)
		for subject, heartbeat := range p.peerHeartbeats {
			if node, err := strconv.Atoi(subject); err == nil {
				l.contacts.recordReport(p.node, node, heartbeat, at)
			}
		}
	}
}

func (l *bakeryLock) nodes() []int {
	nodes := make([]int, len(l.peers))
	for i, p := range l.peers {
		nodes[i] = p.node
	}
	return nodes
}

// hasLease reports whether a majority was in contact within half a window.
func (l *bakeryLock) hasLease() bool {
	return l.disabled&protectLease != 0 || l.hasMajority(l.server.cfg.Window/2)
}

// hasMajority reports whether this node and its recent contacts form a majority. DeadPeerEscape
// waives the requirement.
func (l *bakeryLock) hasMajority(within time.Duration) bool {
	return l.server.cfg.DeadPeer == DeadPeerEscape || l.disabled&protectMajority != 0 || l.contacts.hasMajority(l.nodes(), within)
}

// canSkip reports whether the claim may be granted without the peer's ack.
func (l *bakeryLock) canSkip(p peerView) bool {
	window := l.server.cfg.Window
	switch {
	case l.contacts.silentFor(p.node) < window || l.server.cfg.DeadPeer == DeadPeerWait:
		return false
	case l.server.cfg.DeadPeer == DeadPeerEscape:
		return true
	}

	// If a majority has not heard from the peer for a whole window, any lease on that peer (half a
	// window) and any commit allowed under it (another half) have expired.
	if !l.hasMajority(window / 2) {
		return false
	}
	return l.disabled&protectAgreement != 0 || l.contacts.isUnreachable(p.node, l.nodes(), window)
}

// insertClaim draws a ticket and inserts the claim row. The session must hold the node-local lock.
func (l *bakeryLock) insertClaim(ctx context.Context) error {
	sent := l.server.cfg.Now()
	clear(l.sent)
	clear(l.acked)

	// The window cannot change while the claim exists, so it is read after the insert.
	const insertSQL = "SELECT bakery.claim($1::text, $2::text), (SELECT " + windowMicrosSQL + " FROM bakery.node() n)"
	ctx, cancel := l.statementContext(ctx)
	defer cancel()
	var micros int64
	if err := l.conn.QueryRow(ctx, insertSQL, l.key.String(), l.server.holder).Scan(&l.ticket, &micros); err != nil {
		return fmt.Errorf("insert claim: %w", err)
	}
	if window := time.Duration(micros) * time.Microsecond; window != l.server.cfg.Window {
		return &SetupError{What: fmt.Sprintf("the mesh's window changed from %s to %s", l.server.cfg.Window, window), Where: l.server.address,
			Advice: "restart this process"}
	}

	l.sent[0] = sent
	l.lastPoke = sent
	return nil
}

// enter asks the server to grant the claim, passing the peers to skip and their last heartbeats.
func (l *bakeryLock) enter(ctx context.Context) (entered bool, err error) {
	skip := []int32{}
	heartbeats := []string{}
	for _, p := range l.peers {
		if !p.acked && l.canSkip(p) {
			skip = append(skip, int32(p.node))
			heartbeats = append(heartbeats, p.heartbeat)
		}
	}

	err = l.queryValue(ctx, "enter", &entered, "SELECT bakery.enter($1::bigint, $2::integer[], $3::text[])", l.ticket, skip, heartbeats)
	return entered, err
}

// withdraw deletes the claim but keeps the node-local lock.
func (l *bakeryLock) withdraw(ctx context.Context) error {
	var existed bool
	err := l.queryValue(ctx, "withdraw claim", &existed, "SELECT bakery.withdraw($1::bigint)", l.ticket)
	l.ticket = 0
	return err
}

// check verifies that this session holds the claim and that a majority was in
// contact within half a window. It does not withdraw an expired claim: the keeper does that once no
// commit can be in flight.
func (l *bakeryLock) check(ctx context.Context) error {
	pokeDue := l.server.cfg.Now().Sub(l.lastPoke) >= l.server.cfg.Timing.Probe/2
	holding, _, err := l.readState(ctx, l.ticket, pokeDue)
	if err != nil {
		return fmt.Errorf("query PostgreSQL %s: %w", l.server.address, err)
	}
	if !holding {
		return errNotHeld
	}

	if !l.hasLease() {
		if l.disabled&protectInFlight != 0 {
			return errNotHeld
		}
		return fmt.Errorf("%w for %s", errOutOfContact, l.server.cfg.Window/2)
	}

	// Responses to pokes this old can no longer renew the lease.
	maps.DeleteFunc(l.sent, func(_ int64, at time.Time) bool { return l.lastPoke.Sub(at) > 2*l.server.cfg.Window })
	return nil
}

// contentionCheck looks for waiters in the node-local queue, and in the claims of the other nodes. It
// copies what it needs, because the session belongs to the keeper from now on.
func (l *bakeryLock) contentionCheck() contentionCheck {
	server, contacts := l.server, l.contacts
	ref := l.key.String()
	ticket := l.ticket
	pid := l.pid
	peers := l.nodes()

	return server.checkOnObserver(func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		// A peer's response to a poke replicates after its earlier claims. Without a recent response, a
		// waiter on that peer may not be visible here.
		if len(contacts.inContact(peers, server.cfg.Window/4)) < len(peers) {
			return true, nil
		}
		if contended, err := server.isLockContended(ctx, conn, bakeryOwnerKey, ref, pid); contended {
			return true, err
		}
		return server.hasOtherTicket(ctx, conn, "SELECT EXISTS (SELECT FROM bakery.status($1::text) WHERE ticket <> $2::bigint)", ref, ticket)
	})
}

// waitForAcks waits until every required ack for a ticket or hello has been announced, limit elapses or
// ctx is done. Unless mayReturn is true, it waits for at least one new notification.
func (l *bakeryLock) waitForAcks(ctx context.Context, id int64, limit time.Duration, mayReturn bool) error {
	waitCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	prefix := strconv.FormatInt(id, 10) + " "
	for !mayReturn || !l.allAcksAnnounced() {
		n, err := l.conn.WaitForNotification(waitCtx)
		if err != nil {
			timedOut := waitCtx.Err() != nil && !l.conn.IsClosed()
			if timedOut {
				break
			}
			return fmt.Errorf("connection to PostgreSQL %s ended: %w", l.server.address, err)
		}

		if acker, matches := strings.CutPrefix(n.Payload, prefix); matches {
			if node, err := strconv.Atoi(acker); err == nil {
				l.acked[node] = true
			}
			mayReturn = true
		}
	}
	return ctx.Err() //nolint:wrapcheck // waitError adds the cause.
}

// errWithdrawn means that the claim was withdrawn and a new ticket must be drawn.
var errWithdrawn = errors.New("the claim was withdrawn")

// bakeryLease implements lease for the locks of one session, in the reverse order of their acquisition.
type bakeryLease []*bakeryLock

func (l bakeryLease) check(ctx context.Context) error {
	for _, lock := range l {
		if err := lock.check(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (l bakeryLease) session() *pgLease { return &pgLease{server: l[0].server, conn: l[0].conn} }

func (l bakeryLease) idle(ctx context.Context) error { return l.session().idle(ctx) }

// abandon closes the session, which frees the node-local locks. The claim rows are deleted by the node's next
// claim or a waiter's next poke.
func (l bakeryLease) abandon() { l.session().abandon() }

// release returns the session to the pool. After an error it is closed, which also frees the table.
func (l bakeryLease) release(ctx context.Context) error {
	s := l[0]
	sql, args := l.releaseSQL()
	if _, err := s.conn.Exec(ctx, sql, args...); err != nil {
		s.server.close(ctx, s.conn)
		return fmt.Errorf("release claim at PostgreSQL %s: %w", s.server.address, err)
	}
	s.pool.put(ctx, s.conn)
	return nil
}

// releaseSQL returns the statements that delete the claims and send the acks that they deferred. Each claim has its
// own transaction, because one that held two gates could deadlock.
func (l bakeryLease) releaseSQL() (sql string, args []any) {
	var statements strings.Builder
	for _, lock := range l {
		args = append(args, lock.key.String(), lock.ticket)
		fmt.Fprintf(&statements, "BEGIN; SELECT bakery.release($%d::text, $%d::bigint); COMMIT; ", len(args)-1, len(args))
	}
	return statements.String(), args
}
