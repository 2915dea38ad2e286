package claim_test

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

// signalHarness adapts the signal tests to a claim mode.
type signalHarness struct {
	spec participantSpec
	// tablePrefix starts the name of every table that the tests claim.
	tablePrefix string
	// successors are the writers that must acquire the claim afterward, one per node.
	successors []claim.Config
	// blockers are the ways to make the participant wait. It is empty if the mode has no exclusion.
	blockers map[string]blocker
	// countRemainingClaims counts the remaining claims on a table. It is nil if the mode cannot leave any.
	countRemainingClaims func(t *testing.T, key claim.Key) int
}

// blocker acquires the claim and returns a function that releases it.
type blocker func(t *testing.T, key claim.Key) (release func())

// claimBlocker returns a blocker that uses an ordinary claimer.
func claimBlocker(cfg claim.Config) blocker {
	return func(t *testing.T, key claim.Key) func() {
		t.Helper()
		held := acquire(t, open(t, cfg), key.Table)
		return func() { require.NoError(t, held.Release(context.Background())) }
	}
}

// lifecycleStage is a point in a claim's lifecycle. Its reach function drives a participant to that point
// and returns a function to call after the signal.
type lifecycleStage struct {
	name string
	// startsBlocked is true if a blocker holds the claim first.
	startsBlocked bool
	reach         func(t *testing.T, h signalHarness, p *participant, unblock func(), proxy *testenv.TCPProxy) (after func())
}

func stages() []lifecycleStage {
	noop := func() {}
	return []lifecycleStage{
		{"waiting", true, func(t *testing.T, _ signalHarness, p *participant, release func(), _ *testenv.TCPProxy) func() {
			p.expect(t, "waiting")
			return release
		}},
		{"just granted", true, func(t *testing.T, h signalHarness, p *participant, release func(), _ *testenv.TCPProxy) func() {
			p.expect(t, "waiting")
			require.NoError(t, p.cmd.Process.Signal(syscall.SIGSTOP))

			release()
			observer, key := open(t, h.successors[0]), keyOf(p.spec.Table)
			eventually(t, "the participant is granted the claim", func() bool {
				s, err := observer.Status(t.Context(), key)
				require.NoError(t, err)
				return s.Holder == nil || strings.HasPrefix(s.Holder.Name, participantName)
			})
			return noop
		}},
		{"holding", false, func(t *testing.T, _ signalHarness, p *participant, _ func(), _ *testenv.TCPProxy) func() {
			p.expect(t, "held")
			return noop
		}},
		{"committing", false, func(t *testing.T, _ signalHarness, p *participant, _ func(), _ *testenv.TCPProxy) func() {
			p.expect(t, "held")
			p.send(t, "commit")
			p.expect(t, "verified")
			return noop
		}},
		{"releasing", false, func(t *testing.T, _ signalHarness, p *participant, _ func(), proxy *testenv.TCPProxy) func() {
			p.expect(t, "held")
			after := noop
			if proxy != nil { // Keep the release request in flight.
				proxy.Stall()
				after = proxy.Resume
			}

			p.send(t, "release")
			p.expect(t, "releasing")
			return after
		}},
	}
}

// testSignals sends SIGTERM and SIGKILL to a participant at every stage of its claim. Each time, the
// claim must be cleaned up and every other writer must be able to acquire it.
func testSignals(t *testing.T, h signalHarness) {
	t.Helper()
	number := 0
	for _, m := range stages() {
		blockers := h.blockers
		if !m.startsBlocked {
			blockers = map[string]blocker{"nobody": func(*testing.T, claim.Key) func() { return nil }}
		}

		for blockerName, block := range blockers {
			for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
				number++
				caseHarness := h
				caseHarness.spec.Table = fmt.Sprintf("%ssignals%d", h.tablePrefix, number)
				t.Run(fmt.Sprintf("%s behind %s/%s", m.name, blockerName, signal), func(t *testing.T) {
					t.Parallel()
					caseHarness.signalAt(t, m, block, signal)
				})
			}
		}
	}
}

// signalAt signals one participant at the given stage and checks the outcome.
func (h signalHarness) signalAt(t *testing.T, m lifecycleStage, block blocker, signal syscall.Signal) {
	t.Helper()
	key := keyOf(h.spec.Table)
	release := block(t, key)
	var proxy *testenv.TCPProxy
	if h.spec.DSN != "" {
		server, err := url.Parse(h.spec.DSN)
		require.NoError(t, err)
		proxy = testenv.NewTCPProxy(t, server.Host)
		h.spec.DSN = withAddress(t, h.spec.DSN, proxy.Addr)
	}

	p := startParticipant(t, h.spec)
	after := m.reach(t, h, p, release, proxy)
	require.NoError(t, p.cmd.Process.Signal(signal))
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGCONT)) // The process may be paused.

	switch {
	case !m.startsBlocked:
	case signal == syscall.SIGTERM:
		require.NoError(t, p.cmd.Wait(), "a waiter exits immediately, even while the claim is held")
	case h.spec.DSN != "":
		waitForConnectionCheck(t, h.successors[0].DSN)
	}

	after()
	err := p.cmd.Wait()
	if signal == syscall.SIGTERM && !m.startsBlocked {
		require.NoError(t, err)
	}

	noClaimRemains := func() bool { return h.countRemainingClaims == nil || h.countRemainingClaims(t, key) == 0 }
	if !m.startsBlocked {
		eventually(t, "a holder's claim is removed without another writer's help", noClaimRemains)
	}

	// Other nodes go first. A writer on the same node would remove a waiter's abandoned row for them.
	for _, cfg := range slices.Backward(h.successors) {
		require.NoError(t, acquire(t, open(t, cfg), key.Table).Release(context.Background()))
	}
	eventually(t, "no claim remains", noClaimRemains)
}

// waitForConnectionCheck waits until the server has checked its busy sessions for disconnected
// clients, at the interval of fastTiming. It abandons a new busy session and waits for that
// session to end. By then, the older sessions have been checked too.
func waitForConnectionCheck(t *testing.T, dsn string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	require.NoError(t, err)
	_, err = conn.Exec(t.Context(), fmt.Sprintf("SET client_connection_check_interval = %d", fastTiming().ConnectionCheck.Milliseconds()))
	require.NoError(t, err)
	conn.PgConn().Frontend().SendQuery(&pgproto3.Query{String: "SELECT pg_sleep(600)"})
	require.NoError(t, conn.PgConn().Frontend().Flush())
	require.NoError(t, conn.PgConn().Conn().Close())

	observer, err := pgx.Connect(t.Context(), dsn)
	require.NoError(t, err)
	defer observer.Close(context.Background()) //nolint:errcheck // Nothing was written.
	eventually(t, "the server detects the disconnected client", func() bool {
		var exists bool
		require.NoError(t, observer.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1)", conn.PgConn().PID()).Scan(&exists))
		return !exists
	})
}

// configFor returns the configuration of a writer on db.
func configFor(mode claim.Mode, db *testenv.Database) claim.Config {
	return claim.Config{Mode: mode, DSN: db.DSN, Window: participantWindow, Timing: fastTiming()}
}

// singleServerHarness returns a harness whose writers all use db.
func singleServerHarness(mode claim.Mode, db *testenv.Database) signalHarness {
	return signalHarness{
		spec:       participantSpec{Mode: mode, DSN: db.DSN},
		successors: []claim.Config{configFor(mode, db)},
		blockers:   map[string]blocker{"a writer on the same node": claimBlocker(configFor(mode, db))},
	}
}

func TestSignals_AllModes(t *testing.T) {
	testenv.Integration(t)
	t.Run("advisory", func(t *testing.T) {
		db := testenv.Postgres(t)
		testSignals(t, singleServerHarness(claim.ModeAdvisory, db))
	})
	t.Run("coldfront on one node", func(t *testing.T) {
		db := testenv.Postgres(t)
		claimtest.InstallColdFront(t, db.DSN)
		testSignals(t, singleServerHarness(claim.ModeColdFront, db))
	})

	t.Run("coldfront on a mesh", func(t *testing.T) {
		db := testenv.Postgres(t)
		fake := claimtest.InstallColdFrontMesh(t, db.DSN)
		h := singleServerHarness(claim.ModeColdFront, db)
		h.blockers["node 2"] = func(t *testing.T, key claim.Key) func() {
			fake.ClaimOnPeer(t, key.ColdFront(""))
			return func() { fake.ReleaseOnPeer(t, key.ColdFront("")) }
		}

		h.countRemainingClaims = func(t *testing.T, key claim.Key) int { return len(fake.Claims(t, key.ColdFront(""))) }
		testSignals(t, h)
	})
	t.Run("bakery on three nodes", func(t *testing.T) {
		dbs := bakeryMesh(t, 3, 15)
		setWindow(t, participantWindow, dbs...)
		h := singleServerHarness(claim.ModeBakery, dbs[0])
		h.successors = append(h.successors, configFor(claim.ModeBakery, dbs[1]))
		h.blockers["node 2"] = claimBlocker(configFor(claim.ModeBakery, dbs[1]))
		testSignals(t, h)
	})

	t.Run("file", func(t *testing.T) {
		cfg := claim.Config{Mode: claim.ModeFile, Dir: t.TempDir(), Timing: fastTiming()}
		testSignals(t, signalHarness{
			spec: participantSpec{Mode: cfg.Mode, Dir: cfg.Dir}, successors: []claim.Config{cfg}, blockers: map[string]blocker{"a writer": claimBlocker(cfg)},
		})
	})

	t.Run("none", func(t *testing.T) { // This mode never waits, so it has no blockers.
		cfg := claim.Config{Mode: claim.ModeNone}
		testSignals(t, signalHarness{spec: participantSpec{Mode: cfg.Mode}, successors: []claim.Config{cfg}})
	})
}
