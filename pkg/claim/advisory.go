package claim

import (
	"context"
	"errors"
	"strconv"

	"github.com/jackc/pgx/v5"
)

const (
	// advisoryLockSQL waits for the advisory lock on the table key $1. It then sets application_name to the holder's
	// name $2 and the grant time, by the server's clock, so that waiters can report both.
	advisoryLockSQL = `WITH granted AS MATERIALIZED (SELECT pg_advisory_lock(` + string(advisoryKey) + `))
SELECT set_config('application_name', $2::text || ' +' || extract(epoch FROM clock_timestamp())::bigint, false) FROM granted`

	advisoryUnlockSQL = `SELECT pg_advisory_unlock_all()`
)

// advisoryClaimer implements ModeAdvisory with a session-level advisory lock.
type advisoryClaimer struct {
	claimSet
	server *pgServer
	// automatic is true if ModeAuto selected this mode. The DSN may then name the wrong database by mistake, so Acquire
	// also checks that the table's UUID, if the key has one, is not claimed in another database of the server.
	automatic bool
}

// openAdvisory returns the Claimer for ModeAdvisory. It returns a *SetupError if the server is unsupported, is behind a
// connection pooler that Config.Pooler does not allow, or has ColdFront or the bakery installed in this database.
func openAdvisory(ctx context.Context, cfg Config) (Claimer, error) {
	automatic := cfg.Mode == ModeAuto
	cfg.Mode = ModeAdvisory
	server, info, err := probeServer(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(server.checkPooler(info), server.checkPlain(info)); err != nil {
		return nil, err
	}
	return &advisoryClaimer{server: server, automatic: automatic}, nil
}

// checkPlain returns a *SetupError if ColdFront or the bakery is installed in the database. Writers in mode auto would
// then acquire their claims through that installation, and an advisory lock would not exclude them.
func (s *pgServer) checkPlain(info serverInfo) error {
	if !info.hasColdFront && !info.hasBakery {
		return nil
	}
	return &SetupError{
		What:   "an advisory lock would not exclude the writers that use ColdFront or the bakery, which is installed",
		Where:  s.address,
		Advice: "start again with claim.mode set to auto, or take advisory locks in another database",
	}
}

func (a *advisoryClaimer) Mode() Mode { return ModeAdvisory }

func (a *advisoryClaimer) Close() error {
	defer a.server.observers.close()
	return a.claimSet.Close()
}

func (a *advisoryClaimer) Acquire(ctx context.Context, key Key, opts AcquireOptions) (*Claim, error) {
	return acquireLocks(a.server.cfg, key, opts, func(o lockOrder) (*Claim, error) {
		// If the server loses the session, for example in a failover, queue again with a new session.
		for {
			held, err := a.attempt(ctx, o)
			if !errors.Is(err, errSessionMissing) {
				return held, err
			}
		}
	})
}

// attempt opens a session, takes the advisory locks on the table's name and UUID in the order that o specifies, and
// returns the claim. After an error the session is closed and nothing is held.
func (a *advisoryClaimer) attempt(ctx context.Context, o lockOrder) (*Claim, error) {
	key := o.table
	conn, err := a.server.connect(ctx)
	if err != nil {
		return nil, acquireError(ctx, key, err)
	}

	// Queue for the first lock, and then take the second without a long wait.
	pid, err := a.lock(ctx, conn, o.first, o.waitOptions)
	if err == nil && o.second != nil {
		err = a.server.lockSecond(ctx, conn, advisoryKey, o)
	}
	if err == nil && a.automatic && key.UUID != "" { // Unrelated tables may have equal names.
		err = a.server.checkNotHeldElsewhere(ctx, conn, key.byUUID())
	}
	if err != nil {
		// The lock may have been granted just as the wait was canceled.
		a.server.discard(ctx, conn, advisoryUnlockSQL)
		return nil, acquireError(ctx, key, err)
	}

	// All locks of the session are released together, so one is enough to check.
	l := &pgLease{server: a.server, conn: conn, heldSQL: advisoryKey.heldSQL(), heldArgs: []any{key.String(), pid}, releaseSQL: advisoryUnlockSQL}
	g := grant{
		key: key, mode: ModeAdvisory, reference: key.String(), ticket: strconv.FormatInt(pid, 10),
		started: o.started, lease: l, expires: true, term: a.server.cfg.Timing.Lease - a.server.cfg.Timing.Grace,
	}
	for _, lock := range key.locks() {
		g.contended = append(g.contended, a.server.checkOnObserver(func(ctx context.Context, observer *pgx.Conn) (bool, error) {
			return a.server.isLockContended(ctx, observer, advisoryKey, lock.String(), pid)
		}))
	}
	return a.adopt(ctx, a.server.cfg, g)
}

// lock configures the session conn for a claim, and waits in it for the advisory lock on key. It returns the session's
// backend PID. After an error the caller must discard the session, because the lock may have been granted anyway.
func (a *advisoryClaimer) lock(ctx context.Context, conn *pgx.Conn, key Key, opts waitOptions) (int64, error) {
	info, err := a.server.prepareSession(ctx, conn)
	if err != nil {
		return 0, err
	}
	if err := a.server.checkPlain(info); err != nil { // The bakery may have been installed since Open.
		return 0, err
	}
	if err := a.server.awaitFormerHolders(ctx, conn, key, opts); err != nil {
		return 0, err
	}

	w := &pgWait{server: a.server, key: key, conn: conn, opts: opts}
	w.block = func(ctx context.Context) error {
		_, err := conn.Exec(ctx, advisoryLockSQL, key.String(), a.server.holder)
		return err //nolint:wrapcheck // pgWait names the key.
	}
	w.observe = func(ctx context.Context, sideConn *pgx.Conn) (waitState, error) {
		state, holder, err := a.server.observeLock(ctx, sideConn, advisoryKey, key.String(), info.pid)
		state.missing = err == nil && !state.queued && holder != info.pid
		return state, err
	}

	return info.pid, w.run(ctx)
}
