package claim_test

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

const waitTimeout = 30 * time.Second

// open returns a claimer that is closed when the test ends.
func open(t *testing.T, cfg claim.Config) claim.Claimer {
	t.Helper()
	c, err := claim.Open(context.Background(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// acquire takes a claim that must be granted.
func acquire(t *testing.T, c claim.Claimer, table string) *claim.Claim {
	t.Helper()
	return acquireKey(t, c, keyOf(table))
}

func acquireKey(t *testing.T, c claim.Claimer, key claim.Key) *claim.Claim {
	t.Helper()
	held, err := c.Acquire(context.Background(), key, claim.AcquireOptions{Timeout: waitTimeout})
	require.NoError(t, err)
	return held
}

// requireHeldFor fails the test if the claim is lost within d.
func requireHeldFor(t *testing.T, c *claim.Claim, d time.Duration) {
	t.Helper()
	select {
	case <-c.Context().Done():
		t.Fatalf("lost: %v", context.Cause(c.Context()))
	case <-time.After(d):
	}
}

// waitForCause waits until the claim's context ends and returns the cause.
func waitForCause(t *testing.T, c *claim.Claim) error {
	t.Helper()
	select {
	case <-c.Context().Done():
		return context.Cause(c.Context())
	case <-time.After(waitTimeout):
		t.Fatal("the claim was not lost")
		return nil
	}
}

// withAddress returns the DSN with another address.
func withAddress(t *testing.T, dsn, addr string) string {
	t.Helper()
	u, err := url.Parse(dsn)
	require.NoError(t, err)
	u.Host = addr
	return u.String()
}

// withParam returns the DSN with a parameter changed.
func withParam(t *testing.T, dsn, name, value string) string {
	t.Helper()
	u, err := url.Parse(dsn)
	require.NoError(t, err)
	q := u.Query()
	q.Set(name, value)
	u.RawQuery = q.Encode()
	return u.String()
}

func address(s *testenv.PostgresServer) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.Port))
}

func TestAdvisory_InteroperatesWithSQL(t *testing.T) {
	db := testenv.Postgres(t)
	c := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Timing: fastTiming()})
	const key = `hashtextextended('iceberg:' || 'analytics"sales"."orders"', 0)`
	sql := db.Conn(t)
	ctx := context.Background()
	_, err := sql.Exec(ctx, "SET application_name = 'nightly loader'")
	require.NoError(t, err)

	held := acquire(t, c, "orders")
	var got bool
	require.NoError(t, sql.QueryRow(ctx, "SELECT pg_try_advisory_lock("+key+")").Scan(&got))
	require.False(t, got, "plain SQL must not acquire a held lock")
	require.NoError(t, held.Release(ctx))
	require.NoError(t, sql.QueryRow(ctx, "SELECT pg_try_advisory_lock("+key+")").Scan(&got))
	require.True(t, got, "the lock must be available immediately after Release")

	_, err = c.Acquire(ctx, keyOf("orders"), claim.AcquireOptions{Timeout: 300 * time.Millisecond})
	var heldErr *claim.HeldError
	require.ErrorAs(t, err, &heldErr)
	require.Contains(t, heldErr.Holder, "nightly loader")
	require.Contains(t, heldErr.Holder, fmt.Sprintf("server process %d", sql.PgConn().PID()))

	_, err = sql.Exec(ctx, "SELECT pg_advisory_unlock("+key+")")
	require.NoError(t, err)
	require.NoError(t, acquire(t, c, "orders").Release(ctx))
}

func TestAdvisory_WaitsWithoutPolling(t *testing.T) {
	db := testenv.Postgres(t)
	holder := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Holder: "holder"})
	held := acquire(t, holder, "orders")
	waiter := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Holder: "waiter", Timing: fastTiming()})
	reports := make(chan claim.Waiting, 100)
	out := make(chan *claim.Claim, 1)
	go func() {
		c, err := waiter.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{OnWait: func(w claim.Waiting) { reports <- w }})
		if err != nil {
			t.Error(err)
		}
		out <- c
	}()
	const state = `SELECT query_start::text || wait_event_type || state FROM pg_stat_activity
 WHERE wait_event_type = 'Lock' AND datname = current_database()`
	var first, later string
	w := <-reports
	require.Contains(t, w.Holder, "holder")
	require.NoError(t, queryRow(t, db, state).Scan(&first))

	for range 8 {
		w = <-reports
	}
	require.NoError(t, queryRow(t, db, state).Scan(&later))
	require.Equal(t, first, later, "the same statement must still be blocked")
	require.Greater(t, w.Elapsed, 500*time.Millisecond)
	require.NoError(t, held.Release(context.Background()))
	require.NoError(t, (<-out).Release(context.Background()))
}

func TestAdvisory_ReportsHoldDuration(t *testing.T) {
	db := testenv.Postgres(t)
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Holder: "holder"}), "orders")
	requireHeldFor(t, held, 2100*time.Millisecond)
	waiter := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN})
	_, err := waiter.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: 20 * time.Millisecond})
	var heldErr *claim.HeldError
	require.ErrorAs(t, err, &heldErr)
	require.GreaterOrEqual(t, heldErr.HeldFor, time.Second, "HeldFor includes the time before the wait began")
	require.Less(t, heldErr.HeldFor, waitTimeout)
	require.NoError(t, held.Release(context.Background()))
}

func TestSession_OverridesRoleTimeouts(t *testing.T) {
	testenv.Integration(t)
	for _, mode := range []claim.Mode{claim.ModeAdvisory, claim.ModeColdFront} {
		t.Run(string(mode), func(t *testing.T) {
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			grants := map[claim.Mode][]string{claim.ModeColdFront: writerGrants()}
			dsn := db.Role(t, "short_timeouts", grants[mode]...)
			u, err := url.Parse(dsn)
			require.NoError(t, err)

			for _, name := range []string{"idle_in_transaction_session_timeout", "idle_session_timeout", "statement_timeout", "lock_timeout"} {
				db.Exec(t, fmt.Sprintf("ALTER ROLE %q SET %s = '1s'", u.User.Username(), name))
			}

			// No probe runs during the test, so only the session settings keep the claim alive.
			cfg := claim.Config{Mode: mode, DSN: dsn, Timing: claim.Timing{Lease: 10 * time.Second, Probe: 5 * time.Second}}
			c := open(t, cfg)
			held := acquire(t, c, "orders")
			out := make(chan error, 1)
			go func() {
				second, err := c.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: waitTimeout})
				if err == nil {
					err = second.Release(context.Background())
				}
				out <- err
			}()

			requireHeldFor(t, held, 2200*time.Millisecond)
			_, err = held.Verify(context.Background())
			require.NoError(t, err)
			require.NoError(t, held.Release(context.Background()))
			require.NoError(t, <-out, "a wait of 2.2 s outlives statement_timeout and lock_timeout of 1 s")
		})
	}
}

// installMode installs what a claim mode needs on one node.
func installMode(t *testing.T, db *testenv.Database, mode claim.Mode) {
	t.Helper()
	if mode == claim.ModeColdFront {
		claimtest.InstallColdFront(t, db.DSN)
	}
	if mode == claim.ModeBakery {
		claimtest.InstallBakery(t, db.DSN)
	}
}

func TestSession_OverridesTransactionTimeout(t *testing.T) {
	testenv.Integration(t)
	server := testenv.NewPostgres(t, testenv.PostgresOptions{Major: 18})

	for _, mode := range []claim.Mode{claim.ModeColdFront, claim.ModeAdvisory, claim.ModeBakery} {
		t.Run(string(mode), func(t *testing.T) {
			db := server.Database(t)
			installMode(t, db, mode)
			db.Exec(t, "ALTER DATABASE "+db.Name+" SET transaction_timeout = '1s'")
			held := acquire(t, open(t, claim.Config{Mode: mode, DSN: db.DSN}), "orders")
			next := make(chan error, 1)
			waiter := open(t, claim.Config{Mode: mode, DSN: db.DSN})
			go func() {
				second, err := waiter.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{})
				if err == nil {
					err = second.Release(context.Background())
				}
				next <- err
			}()

			requireHeldFor(t, held, 2200*time.Millisecond)
			_, err := held.Verify(context.Background())
			require.NoError(t, err)
			require.NoError(t, held.Release(context.Background()))
			require.NoError(t, <-next, "the wait also outlives transaction_timeout")
		})
	}
}

// A tcp_user_timeout would end the session of a silent client before its lease is over.
func TestSession_OverridesTCPUserTimeout(t *testing.T) {
	db := testenv.Postgres(t)
	claimtest.InstallBakery(t, db.DSN)
	db.Exec(t, "ALTER DATABASE "+db.Name+" SET tcp_user_timeout = '5s'",
		`CREATE FUNCTION show_timeout() RETURNS trigger LANGUAGE plpgsql AS
 $$BEGIN NEW.holder := current_setting('tcp_user_timeout'); RETURN NEW; END$$`,
		"CREATE TRIGGER show_timeout BEFORE INSERT ON bakery.claims FOR EACH ROW EXECUTE FUNCTION show_timeout()")
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeBakery, DSN: db.DSN}), "orders")
	var timeout string
	require.NoError(t, queryRow(t, db, "SELECT holder FROM bakery.claims").Scan(&timeout))
	require.Equal(t, "0", timeout)
	require.NoError(t, held.Release(t.Context()))
}

func TestClaim_ExpiresOnNetworkStall(t *testing.T) {
	testenv.Integration(t)
	for _, mode := range []claim.Mode{claim.ModeAdvisory, claim.ModeColdFront} {
		t.Run(string(mode), func(t *testing.T) {
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			proxy := testenv.NewTCPProxy(t, address(db.Server))
			victim := open(t, claim.Config{Mode: mode, DSN: withAddress(t, db.DSN, proxy.Addr), Timing: fastTiming()})
			successor := open(t, claim.Config{Mode: mode, DSN: db.DSN, Timing: fastTiming()})
			held := acquire(t, victim, "orders")
			requireHeldFor(t, held, 2*fastTiming().Probe)
			proxy.Stall()
			start := time.Now()
			next := acquire(t, successor, "orders")
			require.Error(t, held.Context().Err(), "the first writer must detect the loss before the second acquires the claim")
			require.ErrorIs(t, context.Cause(held.Context()), claim.ErrLost)
			require.Less(t, time.Since(start), time.Minute)

			proxy.Cut()
			_, err := held.Verify(context.Background())
			require.ErrorIs(t, err, claim.ErrLost)
			require.NoError(t, held.Release(context.Background()))
			require.NoError(t, next.Release(context.Background()))
		})
	}
}

// The holder gets its grace period between the end of the claim's context and the next grant. That
// must hold after a process pause and after a network stall, even if the network recovers.
func TestClaim_GracePeriod(t *testing.T) {
	testenv.Integration(t)
	db := testenv.Postgres(t)
	claimtest.InstallColdFront(t, db.DSN)
	other := testenv.Postgres(t)
	claimtest.InstallBakery(t, other.DSN)
	timing := fastTiming()
	timing.Lease, timing.Grace = 10*time.Second, 5*time.Second
	setWindow(t, timing.Lease, other)

	for mode, dsn := range map[claim.Mode]string{claim.ModeAdvisory: testenv.Postgres(t).DSN, claim.ModeColdFront: db.DSN, claim.ModeBakery: other.DSN} {
		for _, paused := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, paused: %t", mode, paused), func(t *testing.T) {
				t.Parallel()
				proxy := testenv.NewTCPProxy(t, address(db.Server))
				var stopped sync.Mutex // Blocking the clock pauses the claimer.
				clock := func() time.Time {
					stopped.Lock()
					defer stopped.Unlock()
					return time.Now()
				}
				cfg := claim.Config{Mode: mode, DSN: withAddress(t, dsn, proxy.Addr), Timing: timing, Window: timing.Lease, Now: clock}
				key := keyOf(fmt.Sprint(paused))
				held := acquireKey(t, open(t, cfg), key)
				successor := open(t, claim.Config{Mode: mode, DSN: dsn, Timing: fastTiming(), Window: timing.Lease})
				if paused {
					stopped.Lock()
					requireHeldFor(t, held, timing.Lease-2*time.Second)
					stopped.Unlock()
				} else {
					proxy.Stall()
				}
				require.ErrorIs(t, waitForCause(t, held), claim.ErrLost)
				proxy.Resume()
				_, err := successor.Acquire(t.Context(), key, claim.AcquireOptions{Timeout: 3 * time.Second})
				require.ErrorIs(t, err, claim.ErrHeld, "the grace period is not over")
				require.NoError(t, acquireKey(t, successor, key).Release(t.Context()))
			})
		}
	}

	tooLong := timing
	tooLong.Grace = 6 * time.Second
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Timing: tooLong}), "a lost claim blocks the next writer for only")
}

// The server frees the table one lease after the last check. The grace period has to fit in before that.
func TestVerify_LeavesRoomForGracePeriod(t *testing.T) {
	t.Parallel()
	for _, mode := range []claim.Mode{claim.ModeAdvisory, claim.ModeColdFront} {
		db := testenv.Postgres(t)
		installMode(t, db, mode)
		held := acquire(t, open(t, claim.Config{Mode: mode, DSN: db.DSN, Timing: claim.Timing{Lease: time.Hour, Grace: 20 * time.Minute}}), "orders")
		deadline, err := held.Verify(t.Context())
		require.NoError(t, err)
		require.WithinDuration(t, time.Now().Add(40*time.Minute), deadline, waitTimeout, mode)
	}
}

// A network stall right after the grant is reported as a lost claim, not as a generic failure.
func TestAcquire_StallAfterGrant(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for mode, statement := range map[claim.Mode]string{claim.ModeColdFront: `set_config\('application_name'`, claim.ModeAdvisory: `JOIN pg_locks l`} {
		db := testenv.Postgres(t)
		installMode(t, db, mode)
		proxy := testenv.NewTCPProxy(t, address(db.Server))
		c := open(t, claim.Config{Mode: mode, DSN: withAddress(t, db.DSN, proxy.Addr), Timing: fastTiming()})
		stalled := proxy.StallAt(regexp.MustCompile(statement))
		_, err := c.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{})
		require.ErrorIs(t, err, claim.ErrLost, mode)
		<-stalled
		proxy.Cut()
	}
}

// A process that is paused during a statement requests the claim again when it resumes.
func TestAcquire_RetriesSlowStatement(t *testing.T) {
	testenv.Integration(t)
	db := testenv.Postgres(t)
	claimtest.InstallBakery(t, db.DSN)
	setWindow(t, 2*time.Second, db)
	for _, statement := range []string{"claim", "enter"} {
		t.Run(statement, func(t *testing.T) {
			proxy := testenv.NewTCPProxy(t, address(db.Server))
			timing := claim.Timing{Verify: time.Second}
			c := open(t, claim.Config{Mode: claim.ModeBakery, DSN: withAddress(t, db.DSN, proxy.Addr), Window: 2 * time.Second, Timing: timing})
			stalled := proxy.StallAt(regexp.MustCompile(`bakery\.` + statement + `\(`))
			go func() {
				<-stalled
				<-time.After(timing.Verify + 500*time.Millisecond)
				proxy.Resume()
			}()

			held := acquire(t, c, "orders")
			select {
			case <-stalled:
			default:
				require.Fail(t, "the proxy did not stall the statement")
			}
			require.NoError(t, held.Release(t.Context()))
		})
	}
}

// A waiter's server dies without closing the connection, and the DSN's next host takes over.
func TestAcquire_RequeuesAfterFailover(t *testing.T) {
	testenv.Integration(t)
	for mode, lock := range map[claim.Mode]string{claim.ModeAdvisory: advisoryKeySQL, claim.ModeBakery: bakeryKeySQL} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			old := testenv.NewTCPProxy(t, address(db.Server))
			timing := fastTiming()
			timing.Lease, timing.Connect = time.Minute, 2*time.Second
			held := acquire(t, open(t, claim.Config{Mode: mode, DSN: db.DSN, Holder: "holder"}), "orders")
			waiter := open(t, claim.Config{Mode: mode, DSN: strings.Replace(db.DSN, address(db.Server), old.Addr+","+address(db.Server), 1), Timing: timing})
			out := enqueue(t.Context(), t, waiter, keyOf("orders"))
			old.Stall()
			db.Exec(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'")
			eventually(t, "the old session has left the queue", func() bool { return countLockers(t, db, lock, held.Reference()) == 1 })
			eventually(t, "the waiter queues again", func() bool { return countLockers(t, db, lock, held.Reference()) == 2 })
			require.NoError(t, held.Release(t.Context()))

			next := waitForResult(t, out)
			require.NoError(t, next.err)
			require.NoError(t, next.claim.Release(t.Context()))
			old.Cut()
		})
	}
}

func TestClaim_LostOnDisconnect(t *testing.T) {
	db := testenv.Postgres(t)
	proxy := testenv.NewTCPProxy(t, address(db.Server))
	// With these times a probe would notice only after a quarter of an hour.
	slow := claim.Timing{Lease: time.Hour, Probe: 15 * time.Minute}
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: withAddress(t, db.DSN, proxy.Addr), Timing: slow}), "orders")
	_, err := held.Verify(t.Context())
	require.NoError(t, err)
	proxy.Cut()
	require.ErrorIs(t, waitForCause(t, held), claim.ErrLost)
	require.NoError(t, held.Release(context.Background()))
	require.NoError(t, acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN}), "orders").Release(context.Background()))
}

// An operator cancels a check, as with pg_cancel_backend on every slow query. The session and its lock survive that, and
// a commit that Verify has allowed may be in flight. The next writer would load a snapshot that is about to be replaced.
func TestClaim_CanceledCheckKeepsLockDuringCommit(t *testing.T) {
	t.Parallel()
	for mode, readByCheck := range map[claim.Mode]string{claim.ModeAdvisory: "pg_locks", claim.ModeBakery: "bakery.claims"} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			c := open(t, claim.Config{Mode: mode, DSN: db.DSN, Timing: claim.Timing{Lease: time.Hour, Probe: 50 * time.Millisecond}})
			held := acquire(t, c, "orders")
			blocker := db.Conn(t)
			_, err := held.Verify(t.Context())
			require.NoError(t, err)

			_, err = blocker.Exec(t.Context(), "BEGIN; LOCK "+readByCheck)
			require.NoError(t, err)
			eventually(t, "a check is canceled", func() bool {
				db.Exec(t, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'")
				return held.Context().Err() != nil
			})
			require.ErrorContains(t, waitForCause(t, held), "canceling statement")
			_, err = blocker.Exec(t.Context(), "ROLLBACK")
			require.NoError(t, err)

			_, err = c.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: 200 * time.Millisecond})
			require.ErrorIs(t, err, claim.ErrHeld)
			require.NoError(t, held.Release(t.Context()))
			acquire(t, c, "orders")
		})
	}
}

func TestRelease_TimesOutOnNetworkStall(t *testing.T) {
	db := testenv.Postgres(t)
	proxy := testenv.NewTCPProxy(t, address(db.Server))
	timing := claim.Timing{Lease: 3 * time.Second, Probe: time.Second, Release: 200 * time.Millisecond, ConnectionCheck: 300 * time.Millisecond}
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: withAddress(t, db.DSN, proxy.Addr), Timing: timing}), "orders")
	proxy.Stall()
	start := time.Now()
	require.Error(t, held.Release(context.Background()), "the server did not confirm the release")
	require.Less(t, time.Since(start), 5*time.Second)
	require.NoError(t, held.Release(context.Background()), "a second Release is a no-op")
	proxy.Cut()
	require.NoError(t, acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN}), "orders").Release(context.Background()))
}

// A check in progress does not delay the release, however long the window is.
func TestRelease_TimesOutWithLongWindow(t *testing.T) {
	testenv.Integration(t)
	db := testenv.Postgres(t)
	claimtest.InstallBakery(t, db.DSN)
	setWindow(t, 2*time.Minute, db)
	proxy := testenv.NewTCPProxy(t, address(db.Server))
	cfg := claim.Config{Mode: claim.ModeBakery, DSN: withAddress(t, db.DSN, proxy.Addr), Window: 2 * time.Minute, Timing: claim.Timing{Release: time.Second}}
	held := acquire(t, open(t, cfg), "orders")
	proxy.Stall()
	requireHeldFor(t, held, 2*time.Second)
	start := time.Now()
	require.Error(t, held.Release(t.Context()), "the server did not confirm the release")
	require.Less(t, time.Since(start), 20*time.Second)
	proxy.Cut()
}

func TestClaim_LostAfterProcessPause(t *testing.T) {
	db := testenv.Postgres(t)
	p := startParticipant(t, participantSpec{Mode: claim.ModeAdvisory, DSN: db.DSN, Table: "process"})
	p.expect(t, "held")
	p.send(t, "verify")
	p.expect(t, "verified")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGSTOP))
	next := acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN}), "process")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGCONT))
	p.send(t, "verify")
	require.Contains(t, p.next(t, ""), "lost")
	_, err := next.Verify(context.Background())
	require.NoError(t, err, "the new holder keeps its claim")
	require.NoError(t, next.Release(context.Background()))
}

func TestClaim_ReleasedOnProcessKill(t *testing.T) {
	db := testenv.Postgres(t)
	holder := startParticipant(t, participantSpec{Mode: claim.ModeAdvisory, DSN: db.DSN, Table: "process"})
	holder.expect(t, "held")
	queued := startParticipant(t, participantSpec{Mode: claim.ModeAdvisory, DSN: db.DSN, Table: "process"})
	queued.expect(t, "waiting")
	require.Equal(t, 2, countLockers(t, db, advisoryKeySQL, keyOf("process").String()))
	require.NoError(t, queued.cmd.Process.Kill())
	eventually(t, "the killed waiter is removed from the queue", func() bool {
		return countLockers(t, db, advisoryKeySQL, keyOf("process").String()) == 1
	})
	require.NoError(t, holder.cmd.Process.Kill())
	next := acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN}), "process")
	require.NoError(t, next.Release(context.Background()))
}

func TestClaim_LostAfterClockJump(t *testing.T) {
	db := testenv.Postgres(t)
	var offset atomic.Int64
	clock := func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }

	// The server's one-hour lease does not expire, so only the clock jump can cause the loss.
	c := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Now: clock, Timing: claim.Timing{Lease: time.Hour, Probe: 20 * time.Minute}})
	held := acquire(t, c, "orders")
	offset.Store(int64(50 * time.Minute))
	deadline, err := held.Verify(context.Background())
	require.NoError(t, err)
	require.WithinDuration(t, clock().Add(time.Hour), deadline, waitTimeout)

	offset.Store(int64(111 * time.Minute))
	_, err = held.Verify(context.Background())
	require.ErrorIs(t, err, claim.ErrLost)
	require.ErrorContains(t, err, "was paused")
	require.ErrorIs(t, waitForCause(t, held), claim.ErrLost)
}

func TestClaim_LostOnServerRestart(t *testing.T) {
	server := testenv.NewPostgres(t, testenv.PostgresOptions{})
	db := server.Database(t)
	c := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN})
	held := acquire(t, c, "orders")
	server.Stop(t, testenv.StopImmediate)
	require.ErrorIs(t, waitForCause(t, held), claim.ErrLost)
	_, err := c.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: time.Second})
	require.Error(t, err)
	var setup *claim.SetupError
	require.NotErrorAs(t, err, &setup, "a stopped server is a transient error")
	require.NotErrorIs(t, err, claim.ErrHeld)
	server.Start(t)
	require.NoError(t, acquire(t, c, "orders").Release(context.Background()))
}
