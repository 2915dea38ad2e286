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

// bakeryLock waits for and holds the bakery claim on one key, which is a table's name or its UUID. The two locks of a
// table share a session. Only one goroutine uses them at a time: first the caller of Acquire, then the goroutine that
// renews the claim.
//
// Its methods use the protocol's terms. A peer is another node, and an ack is a peer's consent to a claim. A poke is a
// liveness request to the peers. A hello asks each peer for its floor, the highest ticket that it has seen for the
// table.
type bakeryLock struct {
	*bakeryClaimer
	conn *pgx.Conn
	key  Key
	opts waitOptions

	ticket int64 // zero before a ticket is drawn, and after it is withdrawn
	// sent maps the number of each poke (a liveness request to the peers) to its send time. Number 0 stands for the
	// insertion of the claim row or, before that, for the bakery.hello request.
	sent map[int64]time.Time
	// lastPoke is when the latest liveness request, or the claim itself, was sent to the peers.
	lastPoke time.Time
	// pid is the real backend PID, which may differ from the PID that a pooler reports.
	pid int64
	// peers holds the state of the peers as of the last refresh.
	peers []peerView
	// acked holds the nodes whose ack for the ticket was announced by NOTIFY.
	acked map[int]bool
	// hello is the ID of the latest request that asked the peers for the highest ticket that they have seen.
	hello int64
	// lastReport is when OnWait was last called.
	lastReport time.Time
	// checkedAt is when the waiting writer last began to check whether the claim can be granted. A granted claim must
	// be checked again within half a window of this time.
	checkedAt time.Time
	// giveWayAt is set if this is the second of a claim's two locks (name and UUID). It is when the writer stops
	// waiting behind another node's claim, so that it can release the first lock. It is zero for a first lock, which
	// waits until the timeout.
	giveWayAt time.Time
}

// peerView is what the local node knows about one other node with respect to a writer's ticket. It is a row of
// bakery.waiting.
type peerView struct {
	node  int
	name  string
	acked bool // the peer has consented to the claim
	// heartbeat is an opaque value that keeps changing while replication with the peer works.
	heartbeat string
	// poke is the number of the latest liveness request to which the peer has responded, or nil.
	poke           *int64
	peerHeartbeats map[string]string // the heartbeats that the peer reported for other nodes, by node number
	// blockingTicket is the ticket of a claim on the same table that a writer on the peer has, and that goes before
	// this writer's claim. It is nil if there is none.
	blockingTicket *int64
	// blockingHolder is the name of the writer that has blockingTicket, or nil.
	blockingHolder *string
	// blockingFor is how long the writer that has blockingTicket has held the claim or waited for it.
	blockingFor time.Duration
}

func newBakeryLock(b *bakeryClaimer, conn *pgx.Conn, key Key, opts waitOptions) *bakeryLock {
	return &bakeryLock{bakeryClaimer: b, conn: conn, key: key, opts: opts, sent: map[int64]time.Time{}, acked: map[int]bool{}}
}

// ticketStateSQL returns a row for each other node, with that node's response to $1, which is a ticket or the ID of a
// bakery.hello request. Each row also tells whether this session holds the claim. If $2 is true, the same round trip
// sends the nodes a new liveness request (a poke).
const ticketStateSQL = `WITH own AS MATERIALIZED (
  SELECT CASE WHEN $2::boolean THEN bakery.poke($1::bigint) END AS poke, bakery.holding($1::bigint) AS holding)
SELECT own.poke, own.holding, pg_backend_pid(), w.node, w.name, w.acked, w.heartbeat, w.poke, w.reach, w.behind_ticket, w.behind_holder,
       extract(epoch FROM clock_timestamp() - w.behind_since)::float8
  FROM own LEFT JOIN bakery.waiting($1::bigint) w ON true`

// refresh reads the current state of the other nodes into l.peers, and records their signs of life in l.contacts. id
// selects the request whose responses are read: a ticket, the ID of a bakery.hello request, or 0 for none.
//
// If poke is true, refresh also sends the nodes a liveness request, and reports whether the claim row still exists.
// Otherwise exists is always false. The query ignores the cancellation of ctx, and is bounded by Timing.Verify.
func (l *bakeryLock) refresh(ctx context.Context, id int64, poke bool) (exists bool, err error) {
	ctx, cancel := l.statementContext(ctx)
	defer cancel()
	_, exists, err = l.readState(ctx, id, poke)
	return exists, err
}

// readState reads the other nodes' responses to the ticket or request id into l.peers, and records their signs of life
// in l.contacts. If poke is true, it also sends them a liveness request. Only ctx bounds the query.
//
// holding is true if the claim has been granted and this session still holds it. exists is true if poke is true and the
// claim row still exists, whether or not it has been granted.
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

// scanPeer scans a row of ticketStateSQL and returns the state of the node that the row describes. Every row also
// repeats three columns about the caller's own session, which scanPeer stores through the pointers: the number of the
// liveness request just sent (or nil), whether the session holds the claim, and its backend PID. In a single-node mesh
// the only row describes no other node, and isPeer is false.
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

// statementContext returns the context for one SQL statement. The context expires after Timing.Verify and ignores the
// cancellation of ctx, because an interrupted statement closes the session, and would leave the writer's row in
// bakery.claims.
func (l *bakeryLock) statementContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), l.server.cfg.Timing.Verify)
}

// queryValue runs a query that returns one value, and scans the value into dest. It ignores the cancellation of ctx,
// and is bounded by Timing.Verify. action describes the query in an error.
func (l *bakeryLock) queryValue(ctx context.Context, action string, dest any, sql string, args ...any) error {
	ctx, cancel := l.statementContext(ctx)
	defer cancel()
	if err := l.conn.QueryRow(ctx, sql, args...).Scan(dest); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	return nil
}

// recordContacts copies the signs of life in l.peers to l.contacts: each node's heartbeat, its responses, and the
// heartbeats that it reports for other nodes. sent is the send time of the query that read l.peers.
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

// nodes returns the numbers of all nodes of the mesh except the local node.
func (l *bakeryLock) nodes() []int {
	nodes := make([]int, len(l.peers))
	for i, p := range l.peers {
		nodes[i] = p.node
	}
	return nodes
}

// hasLease reports whether this writer may keep its ticket or claim. That requires contact with a majority of the nodes
// within the last half window. Without that contact, the other nodes may soon continue without this node.
// DeadPeerEscape waives the requirement.
func (l *bakeryLock) hasLease() bool {
	return l.disabled&protectLease != 0 || l.hasMajority(l.server.cfg.Window/2)
}

// hasMajority reports whether this node and the nodes that have responded to a request no older than within form a
// majority of the mesh. It is always true under DeadPeerEscape, which waives the requirement.
func (l *bakeryLock) hasMajority(within time.Duration) bool {
	return l.server.cfg.DeadPeer == DeadPeerEscape || l.disabled&protectMajority != 0 || l.contacts.hasMajority(l.nodes(), within)
}

// canSkip reports whether the claim may be granted without the acknowledgment of node p, because p counts as dead. The
// node must have been silent for a whole window. Under DeadPeerQuorum, a majority must also be in contact and confirm
// the silence. Under DeadPeerWait, the result is always false.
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

// insertClaim draws a ticket, stores it in l.ticket, and inserts the claim row, which replicates to the other nodes.
// The session must hold the advisory lock that orders this node's writers. insertClaim returns a *SetupError if the
// mesh's window has changed since Open, because this process derives from the window how long it may use a claim.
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

// enter asks the local node to mark the claim as granted, and reports whether it did. It names the silent nodes whose
// acknowledgment is not needed, each with its last known heartbeat, a value that keeps changing while the node is
// alive. The server grants nothing if such a heartbeat has changed since. After false, the caller keeps waiting.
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

// withdraw gives up the ticket by deleting the claim row. The session keeps the advisory lock that orders this node's
// writers, so it can draw a new ticket ahead of them.
func (l *bakeryLock) withdraw(ctx context.Context) error {
	var existed bool
	err := l.queryValue(ctx, "withdraw claim", &existed, "SELECT bakery.withdraw($1::bigint)", l.ticket)
	l.ticket = 0
	return err
}

// check renews a held claim. It returns errNotHeld if this session no longer holds the claim, and errOutOfContact if no
// majority of the nodes has responded within half a window (except under DeadPeerEscape). It also sends the liveness
// requests whose responses later checks rely on.
//
// After errOutOfContact, the claim row still blocks other writers. The caller releases the claim once no commit can be
// in flight.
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

// contentionCheck returns the function with which Claim.Contended looks for writers that wait for this lock, on this
// node or on another. The function also reports true if a node has not responded lately, because its waiters may not be
// visible. It works on copies of l's fields, because only the goroutine that renews the claim may use l from now on.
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

// waitForAcks sleeps until it is worth reading the state of the other nodes again. It listens for the notifications
// that announce their acknowledgments of id, a ticket or the ID of a bakery.hello request. It returns nil once every
// node has acknowledged or counts as dead, and also once limit has elapsed. It returns an error if ctx is done or the
// connection fails.
//
// If mayReturnAtOnce is false, it returns before limit only after at least one new notification, so that a loop does
// not spin.
func (l *bakeryLock) waitForAcks(ctx context.Context, id int64, limit time.Duration, mayReturnAtOnce bool) error {
	waitCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	prefix := strconv.FormatInt(id, 10) + " "
	for !mayReturnAtOnce || !l.allAcksAnnounced() {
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
			mayReturnAtOnce = true
		}
	}
	return ctx.Err() //nolint:wrapcheck // waitError adds the cause.
}

// errWithdrawn means that a waiting writer's ticket was given up or deleted. The writer must draw a new ticket.
var errWithdrawn = errors.New("the claim was withdrawn")

// bakeryLease is a held bakery claim. It implements the lease interface, through which the claim is checked and
// released. It lists the locks on the table's name and, if known, its UUID, in the reverse order of their acquisition.
// The locks share a session.
type bakeryLease []*bakeryLock

func (l bakeryLease) check(ctx context.Context) error {
	for _, lock := range l {
		if err := lock.check(ctx); err != nil {
			return err
		}
	}
	return nil
}

// session returns the locks' shared connection as a pgLease, to reuse that type's idle and abandon methods. The result
// has no SQL statements, so its check and release methods must not be called.
func (l bakeryLease) session() *pgLease { return &pgLease{server: l[0].server, conn: l[0].conn} }

func (l bakeryLease) idle(ctx context.Context) error { return l.session().idle(ctx) }

// abandon closes the session, which frees its advisory locks on this node. The claim rows remain until another writer,
// on any node, needs the table, or until bakery.sweep runs. They are then deleted automatically.
func (l bakeryLease) abandon() { l.session().abandon() }

// release deletes the claim rows, frees the advisory locks and returns the session to the pool. After an error it
// closes the session, which also frees the table.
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

// releaseSQL returns the statements, and their arguments, that release the locks and acknowledge the claims that were
// waiting for them. Each lock is released in its own transaction. The SQL function bakery.release takes a
// transaction-level advisory lock for its key, and a transaction that held two such locks could deadlock.
func (l bakeryLease) releaseSQL() (sql string, args []any) {
	var statements strings.Builder
	for _, lock := range l {
		args = append(args, lock.key.String(), lock.ticket)
		fmt.Fprintf(&statements, "BEGIN; SELECT bakery.release($%d::text, $%d::bigint); COMMIT; ", len(args)-1, len(args))
	}
	return statements.String(), args
}
