package claim_test

import (
	"context"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

// isContended calls Contended, which must not fail.
func isContended(tb testing.TB, held *claim.Claim) bool {
	tb.Helper()
	contended, err := held.Contended(tb.Context())
	require.NoError(tb, err)
	return contended
}

// requireYields checks that held sees the writer that start launches, and that the next claim of c is
// granted only after that writer's. The writer must send on turns while it holds the claim.
func requireYields(t *testing.T, c claim.Claimer, held *claim.Claim, start func(turns chan<- string)) {
	t.Helper()
	eventually(t, "the claim is not contended", func() bool { return !isContended(t, held) })

	turns := make(chan string, 2)
	start(turns)
	eventually(t, "the holder sees the waiter", func() bool { return isContended(t, held) })

	require.NoError(t, held.Release(t.Context()))
	again := acquireKey(t, c, held.Key())
	turns <- "holder"
	require.Equal(t, "waiter", <-turns)
	eventually(t, "the waiter is gone", func() bool { return !isContended(t, again) })
	require.NoError(t, again.Release(t.Context()))
}

// goWaiter returns a writer for requireYields that uses this package.
func goWaiter(t *testing.T, c claim.Claimer, key claim.Key) func(chan<- string) {
	return func(turns chan<- string) {
		go func() {
			held, err := c.Acquire(t.Context(), key, claim.AcquireOptions{})
			if err != nil {
				turns <- err.Error()
				return
			}
			turns <- "waiter"
			_ = held.Release(t.Context()) // The holder's next claim depends on it.
		}()
	}
}

// sqlWaiter returns a writer for requireYields that runs statements and then disconnects.
func sqlWaiter(t *testing.T, dsn string, statements ...string) func(chan<- string) {
	conn, err := pgx.Connect(t.Context(), dsn)
	require.NoError(t, err)
	return func(turns chan<- string) {
		go func() {
			defer conn.Close(context.Background()) //nolint:errcheck // Closing only releases the claim.
			for _, sql := range statements {
				if _, err := conn.Exec(t.Context(), sql); err != nil {
					turns <- err.Error()
					return
				}
			}
			turns <- "waiter"
		}()
	}
}

func (h harness) testUncontended(t *testing.T) {
	c := h.open(t, "holder")
	held := acquire(t, c, "uncontended")
	acquire(t, c, "unrelated")
	eventually(t, "the claim is not contended", func() bool { return !isContended(t, held) })
}

func (h harness) testContended(t *testing.T) {
	c := h.open(t, "holder")
	requireYields(t, c, acquire(t, c, "contended"), goWaiter(t, h.open(t, "waiter"), keyOf("contended")))

	key := spelledKey("lake")
	requireYields(t, c, acquireKey(t, c, key), goWaiter(t, h.open(t, "other realm"), spelledKey("LAKE")))
}

func TestContended_PlainSQL(t *testing.T) {
	key := keyOf("orders")
	for mode, statements := range map[claim.Mode][]string{
		claim.ModeAdvisory:  {"SET lock_timeout = '1min'", "SELECT pg_advisory_lock(hashtextextended('iceberg:" + key.String() + "', 0))"},
		claim.ModeBakery:    {"CALL bakery.acquire('" + key.String() + "', 'waiter')"},
		claim.ModeColdFront: {"BEGIN", "SELECT coldfront._claim_iceberg_external('" + key.ColdFront("") + "')"},
	} {
		t.Run(string(mode), func(t *testing.T) {
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			c := open(t, claim.Config{Mode: mode, DSN: db.DSN})
			requireYields(t, c, acquireKey(t, c, key), sqlWaiter(t, db.DSN, statements...))
		})
	}
}

func TestContended_Flock(t *testing.T) {
	testenv.RequireLinux(t, "flock(1)")
	testenv.Integration(t)
	dir, key := t.TempDir(), keyOf("orders")
	c, lock := openFile(t, dir, "holder"), lockPath(dir, key)
	held := acquireKey(t, c, key)
	require.False(t, isContended(t, held))

	mark := dir + "/mark"
	writer := exec.Command("flock", strings.TrimSuffix(lock, ".lock")+".queue", "flock", lock, "touch", mark)
	require.NoError(t, writer.Start())
	eventually(t, "the holder sees the waiter", func() bool { return isContended(t, held) })

	require.NoError(t, held.Release(t.Context()))
	acquireKey(t, c, key)
	require.FileExists(t, mark, "the waiter goes first")
	require.NoError(t, writer.Wait())
}

func TestContended_BakeryPeer(t *testing.T) {
	testenv.Integration(t)
	dbs := bakeryMesh(t, 3, 18)
	setWindow(t, 4*time.Second, dbs...)
	key := keyOf("orders")
	c := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[0].DSN})
	peer := open(t, claim.Config{Mode: claim.ModeBakery, DSN: dbs[1].DSN})
	requireYields(t, c, acquireKey(t, c, key), goWaiter(t, peer, key))
	requireYields(t, c, acquireKey(t, c, key), sqlWaiter(t, dbs[2].DSN, "CALL bakery.acquire('"+key.String()+"', 'waiter')"))

	// A waiter on a node whose rows do not arrive would be invisible.
	held := acquireKey(t, c, key)
	eventually(t, "the claim is not contended", func() bool { return !isContended(t, held) })
	var subscription string
	require.NoError(t, queryRow(t, dbs[0], `SELECT min(subname::text) FROM pg_subscription
 WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())`).Scan(&subscription))
	require.ErrorIs(t, queryRow(t, dbs[0], "ALTER SUBSCRIPTION "+subscription+" DISABLE").Scan(), pgx.ErrNoRows)
	eventually(t, "the holder cannot tell", func() bool { return isContended(t, held) })
}

func TestContended_ColdFrontPeer(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	ref := keyOf("orders").ColdFront("")

	held := acquire(t, open(t, claim.Config{Mode: claim.ModeColdFront, DSN: documentedRole(t, db, fake)}), "orders")
	require.False(t, isContended(t, held))
	fake.ClaimOnPeer(t, ref)
	require.True(t, isContended(t, held))
	fake.ReleaseOnPeer(t, ref)
	require.False(t, isContended(t, held))

	blind := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.Role(t, "writer", writerGrants()...)})
	require.True(t, isContended(t, acquire(t, blind, "returns")), "the role cannot read the claims of other nodes")
}

// A check that is canceled in mid-query reports contention, and leaves the claim intact.
func TestContended_CancellationKeepsClaim(t *testing.T) {
	for _, mode := range []claim.Mode{claim.ModeAdvisory, claim.ModeBakery, claim.ModeColdFront} {
		t.Run(string(mode), func(t *testing.T) {
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			proxy := testenv.NewTCPProxy(t, address(db.Server))
			held := acquire(t, open(t, claim.Config{Mode: mode, DSN: withAddress(t, db.DSN, proxy.Addr)}), "orders")

			ctx, cancel := context.WithCancel(t.Context())
			stalled := proxy.StallAt(regexp.MustCompile(`l\.waitstart`))
			go func() {
				<-stalled
				cancel()
			}()
			contended, err := held.Contended(ctx)
			require.ErrorIs(t, err, context.Canceled)
			require.True(t, contended)

			proxy.Resume()
			_, err = held.Verify(t.Context())
			require.NoError(t, err)
			require.False(t, isContended(t, held))
		})
	}
}
