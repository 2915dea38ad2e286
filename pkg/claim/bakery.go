package claim

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// DeadPeer is the policy for an unresponsive node in bakery mode. A claim normally needs the acknowledgment of every
// node. The policy decides when a node may be skipped, which means that the claim is granted without its
// acknowledgment.
type DeadPeer string

// Dead peer policies. DeadPeerQuorum and DeadPeerWait can be mixed safely.
const (
	// DeadPeerQuorum skips a node that has been silent for a window, provided that this node is in contact with a
	// majority and no node of that majority can reach the silent node. In a two-node mesh the surviving node is not a
	// majority, so it waits.
	DeadPeerQuorum DeadPeer = "quorum"
	// DeadPeerWait waits until the node comes back or is removed from the mesh.
	DeadPeerWait DeadPeer = "wait"
	// DeadPeerEscape skips a node that has been silent for a window, even without a majority. Use it only if the node
	// is known to be down. In a network partition both sides may hold the claim, and only the catalog's
	// compare-and-swap protects the table.
	DeadPeerEscape DeadPeer = "escape"
)

// bakeryClaimer implements ModeBakery. A session-level advisory lock, the node-local lock, orders the writers of one
// node. The claim itself is a row that replicates to the other nodes, the peers, which acknowledge (ack) it.
//
// A peer that is silent for a window may be skipped: the claim is then granted without its ack. That is safe because a
// holder on the silent node stops in time. The holder gives up its claim after half a window without contact with a
// majority (its lease), and the other half is left for a commit in flight. For example, take three nodes and the
// default window of 20s. A writer on n1 holds the claim, and checks it every 500ms. A writer on n2 is waiting.
//
//	0s     The network cuts n1 off. Its last contact with a majority was no later than this.
//	9s     Verify on n1 still succeeds, because the contact was within 10s. It allows a commit until 19s.
//	10s    From now on every check on n1 fails, so the claim is lost. No deadline can lie beyond 20s.
//	19s    The commit on n1 has finished or has been abandoned.
//	20s    n2 has seen no heartbeat of n1 for 20s, and n3 reports the same. Together they are a majority,
//	       so n2 skips n1 and its writer is granted the claim.
//
// The nodes never compare clocks. Each writer measures these durations on its own clock.
type bakeryClaimer struct {
	claimSet
	server   *pgServer
	contacts *peerTracker // when each peer was last heard from; shared by all claims
	// pool keeps the sessions of released claims for reuse. It closes them after one to two thirds of Timing.Lease,
	// before the server's idle session timeout ends them.
	pool *sessionPool
	// disabled holds the safety rules that are turned off. Only tests set it, to show that each rule is necessary.
	disabled protection
}

// protection is a bit set of the safety rules that a bakery writer follows, besides waiting for the other nodes to
// acknowledge its claim. All rules always apply, except in tests that turn one off to show that it is necessary.
type protection uint8

const (
	// protectMajority lets a writer continue without a silent node only while its own node is in contact with a
	// majority.
	protectMajority protection = 1 << iota
	// protectAgreement lets a writer continue without a silent node only if no responsive node can reach the silent
	// node.
	protectAgreement
	// protectLease makes a writer give up its claim after half a window without contact with a majority.
	protectLease
	// protectResync lets a writer draw a ticket only after a majority of the nodes have reported the highest ticket
	// that they have seen for the table.
	protectResync
	// protectInFlight keeps a lost claim in place, blocking other writers, while its commit may be in flight.
	protectInFlight
)

// openBakery returns the Claimer for ModeBakery. It first checks the server, the connection, the schema and the role's
// privileges, and returns a *SetupError if an operator must correct them. It reads the window from the mesh, and
// derives the claim's timing from it.
func openBakery(ctx context.Context, cfg Config) (Claimer, error) {
	server, err := newServer(cfg)
	if err != nil {
		return nil, err
	}
	conn, err := server.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer server.close(ctx, conn)

	info, err := server.prepareSession(ctx, conn)
	if err != nil {
		return nil, err
	}
	if !info.hasBakery {
		return nil, server.bakeryMissingError(nil)
	}
	if err := server.checkPrivileges(ctx, conn, writerRole, claimFunctions()); err != nil {
		return nil, err
	}

	// Use the window that the mesh stores. A holder that assumed a longer window than the other writers would still be
	// committing after they have skipped its node.
	window, err := server.readWindow(ctx, conn)
	if err != nil {
		return nil, err
	}
	if cfg.Window != 0 && cfg.Window.Truncate(time.Microsecond) != window {
		return nil, &SetupError{What: fmt.Sprintf("claim.window is %s, but the mesh's window is %s", cfg.Window, window), Where: server.address,
			Advice: "remove claim.window, or change the mesh's window with compactor claim install"}
	}

	// A successful check is valid for half a window. Neither the server nor the client may time
	// out sooner, because that would free the table while a commit may be in flight.
	cfg.Window = window
	cfg.Timing.Probe = probeInterval(window)
	cfg.Timing.Lease = max(cfg.Timing.Lease, window/2)
	cfg.Timing.Verify = max(cfg.Timing.Verify, window/2)
	if server, err = newServer(cfg); err != nil {
		return nil, err
	}
	if cfg.DeadPeer == DeadPeerEscape {
		cfg.Logger.Warn().Msg("claim.dead_peer is escape: in a network partition, this process and another writer may both hold a claim")
	}

	b := &bakeryClaimer{server: server, contacts: newPeerTracker(cfg.Now), pool: &sessionPool{server: server, maxIdle: cfg.Timing.Lease / 3}}
	if err := b.prepare(ctx, conn); err != nil {
		return nil, err
	}
	return b, b.sweep(ctx, conn)
}

// bakeryMissingError returns the *SetupError for a database without the bakery schema. cause may be nil.
func (s *pgServer) bakeryMissingError(cause error) error {
	return &SetupError{What: "schema bakery is not installed", Where: s.address, Err: cause,
		Advice: "check that the DSN names the database of a node, or run: compactor claim install"}
}

// readWindow returns the window that the mesh stores. It returns a *SetupError if the node accepts no claims, because
// it is not an active member or because a change of the window is unfinished.
func (s *pgServer) readWindow(ctx context.Context, conn *pgx.Conn) (time.Duration, error) {
	var active bool
	var micros *int64
	err := conn.QueryRow(ctx, "SELECT n.state = 'active', "+windowMicrosSQL+" FROM bakery.node() n").Scan(&active, &micros)
	switch {
	case errors.Is(err, pgx.ErrNoRows), err == nil && !active:
		return 0, &SetupError{What: "this database is not an active node of a mesh", Where: s.address,
			Advice: "connect to a member of the mesh, or run: compactor claim install"}
	case err != nil:
		return 0, s.classifyBakery(fmt.Errorf("read node at PostgreSQL %s: %w", s.address, err))
	case micros == nil:
		return 0, &SetupError{What: "a change of the mesh's window is unfinished", Where: s.address, Advice: "run: compactor claim install"}
	}
	return time.Duration(*micros) * time.Microsecond, nil
}

// windowMicrosSQL is a SQL expression for the mesh's window in microseconds, in a query that selects from bakery.node()
// n. Unlike the text of an interval, a number does not depend on IntervalStyle.
const windowMicrosSQL = "(extract(epoch FROM n.claim_window) * 1000000)::bigint"

// probeInterval returns how often a bakery writer checks its claim and asks the other nodes for a sign of life.
func probeInterval(window time.Duration) time.Duration { return min(500*time.Millisecond, window/20) }

// sweep deletes the rows that crashed writers have left in the bakery's tables. Open calls it, which also shows that
// the schema works.
func (b *bakeryClaimer) sweep(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, b.server.cfg.Timing.Connect)
	defer cancel()
	if _, err := conn.Exec(ctx, "SELECT bakery.sweep()"); err != nil {
		return b.classify(fmt.Errorf("sweep at PostgreSQL %s: %w", b.server.address, err))
	}
	return nil
}

func (b *bakeryClaimer) Mode() Mode { return ModeBakery }

func (b *bakeryClaimer) Acquire(ctx context.Context, key Key, opts AcquireOptions) (*Claim, error) {
	waitCtx := ctx
	if opts.Timeout > 0 {
		var cancel context.CancelFunc
		waitCtx, cancel = context.WithTimeoutCause(ctx, opts.Timeout, errTimeout)
		defer cancel()
	}
	return acquireLocks(b.server.cfg, key, opts, func(o lockOrder) (*Claim, error) { return b.acquire(ctx, waitCtx, o) })
}

// errTimeout is the cancellation cause when AcquireOptions.Timeout expires.
var errTimeout = errors.New("claim timeout expired")

// acquire waits for the locks on the table's name and UUID, in the order that o specifies, and returns the claim.
// waitCtx limits the wait, and the claim's context is derived from ctx.
//
// If the process or its node pauses, the claim can expire between its grant and the first check that it is held.
// acquire then queues again, as it does if the server has lost the waiting session. That is safe, because the caller
// has not seen the claim yet.
func (b *bakeryClaimer) acquire(ctx, waitCtx context.Context, o lockOrder) (*Claim, error) {
	for {
		held, err := b.attempt(ctx, waitCtx, o)
		retryable := errors.Is(err, errOutOfContact) || errors.Is(err, errPaused) || errors.Is(err, errNoResponse) || errors.Is(err, errSessionMissing)
		if waitCtx.Err() != nil || !retryable {
			return held, err
		}
		b.server.cfg.Logger.Debug().Str("table", o.table.String()).Err(err).Msg("claim not confirmed")
	}
}

// attempt makes one try to acquire the locks on the table's name and UUID, in the order that o specifies. It uses one
// session, which it dedicates to the claim. waitCtx limits the wait, and the claim's context is derived from ctx. After
// an error nothing is held, and the session is closed.
func (b *bakeryClaimer) attempt(ctx, waitCtx context.Context, o lockOrder) (*Claim, error) {
	// Connecting is exempt from the timeout, so that even a short timeout can report the holder.
	first, err := b.openSession(ctx, o.first, o.waitOptions)
	if err != nil {
		return nil, acquireError(ctx, o.table, b.classify(err))
	}

	// Queue for the first lock, and then take the second without a long wait. After a failure, delete the claim rows
	// explicitly, because they would outlive the session.
	locks := bakeryLease{first}
	err = first.wait(ctx, waitCtx)
	if err == nil && o.second != nil {
		second := newBakeryLock(b, first.conn, *o.second, waitOptions{})
		locks = bakeryLease{second, first}
		err = second.waitAfter(ctx, first, o)
	}
	if err != nil {
		sql, args := locks.releaseSQL()
		b.server.discard(ctx, first.conn, sql+"SELECT bakery.goodbye()", args...)
		return nil, classifyExpired(o.table, b.classify(err))
	}

	// Nothing has checked the first lock while the second was acquired. The keeper treats that time like any gap
	// between two checks, and rejects the claim if the peers could have skipped this node.
	g := grant{
		key: o.table, mode: ModeBakery, reference: o.table.String(),
		started: o.started, lease: locks, expires: true, term: b.server.cfg.Window / 2, renewedAt: first.checkedAt,
	}
	for _, lock := range locks {
		g.contended = append(g.contended, lock.contentionCheck())
		if lock.key.String() == g.reference {
			g.ticket = strconv.FormatInt(lock.ticket, 10)
		}
	}
	return b.adopt(ctx, b.server.cfg, g)
}

// prepare configures a session for bakery claims, and subscribes it to the notifications that announce acknowledgments.
// It overrides role and database defaults: a statement timeout would leave the writer's row in bakery.claims, and a
// stricter isolation level would read stale rows.
func (b *bakeryClaimer) prepare(ctx context.Context, conn *pgx.Conn) error {
	if _, err := b.server.prepareSession(ctx, conn); err != nil {
		return err
	}

	const setupSQL = `SET default_transaction_isolation = 'read committed'; SET default_transaction_read_only = off; LISTEN bakery`
	if _, err := conn.PgConn().Exec(ctx, setupSQL).ReadAll(); err != nil {
		return fmt.Errorf("prepare session at PostgreSQL %s: %w", b.server.address, err)
	}
	return nil
}

func (b *bakeryClaimer) classify(err error) error { return b.server.classifyBakery(err) }

// classifyBakery converts an error of the bakery's SQL functions into a *SetupError if an operator must act: a missing
// privilege, an outdated schema, or a SQLSTATE that starts with BK, which the schema itself raises. It returns other
// errors unchanged.
func (s *pgServer) classifyBakery(err error) error {
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) {
		return err
	}

	setup := func(action, advice string) error {
		return &SetupError{What: action, Where: s.address, Advice: advice, Err: err}
	}
	switch {
	case pgErr.Code == "42501": // insufficient_privilege
		return setup("the role may not acquire claims", "GRANT "+writerRole+" TO "+pgx.Identifier{s.connConfig.User}.Sanitize())
	case pgErr.Code == "42883" || pgErr.Code == "42703" || pgErr.Code == "3F000": // undefined function, column or schema
		return setup("schema bakery is incomplete or outdated", "run: compactor claim install")
	case strings.HasPrefix(pgErr.Code, "BK"):
		return setup(strings.TrimPrefix(pgErr.Message, "bakery: "), pgErr.Hint)
	}
	return err
}

// Close releases every claim that is still held and closes all sessions.
func (b *bakeryClaimer) Close() error {
	err := b.claimSet.Close()
	b.pool.close()
	b.server.observers.close()
	return err
}

// openSession returns a bakeryLock for key that is ready to wait, but holds nothing yet. The lock has a pooled or new
// session, and has read the current state of the other nodes. After a failover, opening a new session waits until the
// claims of the former primary have expired.
func (b *bakeryClaimer) openSession(ctx context.Context, key Key, opts waitOptions) (*bakeryLock, error) {
	if conn := b.pool.get(); conn != nil {
		s := newBakeryLock(b, conn, key, opts)
		if _, err := s.refresh(ctx, 0, false); err == nil {
			return s, nil
		}
		b.server.close(ctx, conn) // The server terminated the session while it was pooled.
	}

	conn, err := b.server.connect(ctx)
	if err != nil {
		return nil, err
	}
	s := newBakeryLock(b, conn, key, opts)
	err = b.prepare(ctx, conn)
	if err == nil {
		_, err = b.server.readWindow(ctx, conn) // A removed node would wait for its peers until the timeout.
	}
	if err == nil {
		err = b.server.awaitFormerHolders(ctx, conn, key, opts)
	}
	if err == nil {
		_, err = s.refresh(ctx, 0, false)
	}
	if err != nil {
		b.server.close(ctx, conn)
		return nil, err
	}
	return s, nil
}
