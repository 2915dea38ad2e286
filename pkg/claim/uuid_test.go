package claim_test

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

const tableUUID = "9c12d441-03fe-4693-9a96-a0705ddf69c1"

// spelledKey returns a key for one table in the given realm.
func spelledKey(realm string) claim.Key {
	return claim.Key{Realm: realm, Namespace: []string{"sales"}, Table: "orders", UUID: tableUUID}
}

func advisoryHarness(db *testenv.Database, log zerolog.Logger) harness {
	return harness{Config: func(_ testing.TB, holder string) claim.Config {
		return claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Holder: holder, Logger: log}
	}}
}

func TestUUID_ExcludesOtherSpellings(t *testing.T) {
	var log bytes.Buffer
	h := advisoryHarness(testenv.Postgres(t), zerolog.New(zerolog.SyncWriter(&log)))
	a, b := h.open(t, "a"), h.open(t, "b")
	held := acquireKey(t, a, spelledKey("lake"))
	require.Equal(t, `lake"sales"."orders"`, held.Reference())

	short := claim.AcquireOptions{Timeout: 300 * time.Millisecond}
	for _, key := range []claim.Key{spelledKey("lake"), withoutUUID(spelledKey("lake"))} {
		_, err := b.Acquire(t.Context(), key, short)
		require.ErrorIs(t, err, claim.ErrHeld)
	}
	require.NotContains(t, log.String(), "different key")

	_, err := b.Acquire(t.Context(), spelledKey("LAKE"), short)
	require.ErrorContains(t, err, `LAKE"sales"."orders": not granted`)
	require.Contains(t, log.String(), "different key")

	for realm, notes := range map[string]int{"lake": 0, "LAKE": 1} {
		status, err := b.Status(t.Context(), spelledKey(realm))
		require.NoError(t, err)
		require.Equal(t, "a", status.Holder.Name)
		require.Len(t, status.Notes, notes)
	}

	// The failed attempt has released its name, and Release frees both claims.
	next := enqueue(t.Context(), t, h.open(t, "c"), spelledKey("LAKE"))
	require.NoError(t, held.Release(t.Context()))
	require.NoError(t, waitForResult(t, next).err)
}

func TestUUID_LosingEitherClaimLosesBoth(t *testing.T) {
	db := testenv.Postgres(t)
	c := advisoryHarness(db, zerolog.Nop()).open(t, "victim")

	for _, reference := range []string{`lake"sales"."orders"`, `uuid:"table"."` + tableUUID + `"`} {
		held := acquireKey(t, c, spelledKey("lake"))
		terminateLockHolder(t, db, advisoryKeySQL, reference)

		require.ErrorIs(t, waitForCause(t, held), claim.ErrLost, reference)
		_, err := held.Verify(t.Context())
		require.ErrorIs(t, err, claim.ErrLost, reference)
		require.NoError(t, held.Release(t.Context()))
	}
}

// Advisory locks in two databases do not exclude each other. If one DSN omits the database, both writers would hold the
// table.
func TestUUID_AutoRejectsHolderInOtherDatabase(t *testing.T) {
	t.Parallel()
	key := spelledKey("lake")
	key.UUID = uuid.NewString() // The check covers the whole server, which other tests share.
	held := acquireKey(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: testenv.Postgres(t).DSN}), key)
	c := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: testenv.Postgres(t).DSN})
	claim.AsAutomatic(c)

	_, err := c.Acquire(t.Context(), key, claim.AcquireOptions{})
	require.ErrorContains(t, err, "another writer holds this table's claim in database")
	require.NoError(t, held.Release(t.Context()))
	acquireKey(t, c, key)
}

// Finding no holder in another database says nothing about the holder in this one.
func TestUUID_AutoExcludesHolderInSameDatabase(t *testing.T) {
	t.Parallel()
	cfg := claim.Config{Mode: claim.ModeAdvisory, DSN: testenv.Postgres(t).DSN}
	key := spelledKey("lake")
	key.UUID = uuid.NewString()
	held := acquireKey(t, open(t, cfg), key)
	c := open(t, cfg)
	claim.AsAutomatic(c)

	key.Realm = "LAKE"
	_, err := c.Acquire(t.Context(), key, claim.AcquireOptions{Timeout: time.Millisecond})
	require.ErrorIs(t, err, claim.ErrHeld)
	require.NoError(t, held.Release(t.Context()))
	acquireKey(t, c, key)
}

func withoutUUID(key claim.Key) claim.Key {
	key.UUID = ""
	return key
}

// A writer that needs only one of the locks is never delayed by a writer that waits for the other.
func (h harness) testWaiterHoldsNothing(t *testing.T) {
	otherRealm, waiter, sqlWriter := h.open(t, "other realm"), h.open(t, "waiter"), h.open(t, "SQL writer")
	if waiter.Mode() == claim.ModeColdFront {
		return // It has a single lock.
	}

	onUUID := acquireKey(t, otherRealm, spelledKey("LAKE"))
	waiting := enqueue(t.Context(), t, waiter, spelledKey("lake"))
	onName := acquireKey(t, sqlWriter, withoutUUID(spelledKey("lake")))

	require.NoError(t, onUUID.Release(t.Context()))
	onUUID = acquireKey(t, otherRealm, spelledKey("LAKE"))
	require.Empty(t, waiting)

	require.NoError(t, onUUID.Release(t.Context()))
	require.NoError(t, onName.Release(t.Context()))
	got := waitForResult(t, waiting)
	require.NoError(t, got.err)
	require.Equal(t, spelledKey("lake").String(), got.claim.Reference())
	require.NoError(t, got.claim.Release(t.Context()))
}

// A holder that yields must not get the UUID back before the writer that has waited for it.
func (h harness) testOtherRealmKeepsItsTurn(t *testing.T) {
	held := acquireKey(t, h.open(t, "holder"), spelledKey("LAKE"))
	var waiters []<-chan acquireResult
	for i, realm := range []string{"lake", "Lake"} {
		c := h.open(t, fmt.Sprint("waiter ", i))
		waiters = append(waiters, enqueue(t.Context(), t, c, spelledKey(realm)))
	}

	for _, waiter := range waiters {
		require.NoError(t, held.Release(t.Context()))
		got := waitForResult(t, waiter)
		require.NoError(t, got.err)
		held = got.claim
	}
	require.NoError(t, held.Release(t.Context()))
}

// A session holds the name and queues for the UUID behind a writer. If that writer waited for the name once it has
// the UUID, PostgreSQL would count a deadlock.
func TestUUID_HolderNeverWaitsForName(t *testing.T) {
	for mode, prefix := range map[claim.Mode]string{claim.ModeAdvisory: "iceberg:", claim.ModeBakery: "bakery owner "} {
		t.Run(string(mode), func(t *testing.T) {
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			db.Exec(t, "ALTER DATABASE "+db.Name+" SET deadlock_timeout = 1")
			c := open(t, claim.Config{Mode: mode, DSN: db.DSN})
			held := acquireKey(t, c, spelledKey("LAKE"))
			waiter := enqueue(t.Context(), t, c, spelledKey("lake"))

			session := db.Conn(t)
			locked := make(chan error, 1)
			go func() {
				_, err := session.Exec(t.Context(), "SELECT pg_advisory_xact_lock(hashtextextended(unnest($1::text[]), 0))",
					[]string{prefix + spelledKey("lake").String(), prefix + `uuid:"table"."` + tableUUID + `"`})
				locked <- err
			}()
			eventually(t, "both wait for the UUID", func() bool {
				status, err := c.Status(t.Context(), spelledKey("LAKE"))
				return err == nil && len(status.Waiters) == 2
			})
			require.NoError(t, held.Release(t.Context()))
			require.NoError(t, <-locked)
			require.NoError(t, waitForResult(t, waiter).err)
			require.NoError(t, c.Close())

			var sessions, deadlocks int
			eventually(t, "the sessions have ended and reported their statistics", func() bool {
				const sql = "SELECT numbackends, deadlocks FROM pg_stat_database WHERE datname = current_database()"
				require.NoError(t, session.QueryRow(t.Context(), sql).Scan(&sessions, &deadlocks))
				return sessions == 1
			})
			require.Zero(t, deadlocks)
		})
	}
}

func (h harness) testMixedKeys(t *testing.T) {
	holders := map[string]*atomic.Int32{"lake": {}, "LAKE": {}, tableUUID: {}}
	var writers sync.WaitGroup
	for i, key := range []claim.Key{spelledKey("lake"), spelledKey("lake"), spelledKey("LAKE"), withoutUUID(spelledKey("lake"))} {
		c := h.open(t, fmt.Sprint("writer ", i))
		locks := slices.DeleteFunc([]string{key.Realm, key.UUID}, func(lock string) bool { return lock == "" })
		writers.Go(func() {
			for range 8 {
				held, err := c.Acquire(t.Context(), key, claim.AcquireOptions{Timeout: waitTimeout})
				if !assert.NoError(t, err) {
					return
				}
				for _, lock := range locks {
					assert.EqualValues(t, 1, holders[lock].Add(1), lock)
				}
				_, err = held.Verify(t.Context())
				assert.NoError(t, err)
				for _, lock := range locks {
					holders[lock].Add(-1)
				}
				assert.NoError(t, held.Release(t.Context()))
			}
		})
	}
	writers.Wait()
}

// PgBouncer's default pool has 20 sessions.
func TestUUID_OneSessionPerWriter(t *testing.T) {
	for _, mode := range []claim.Mode{claim.ModeAdvisory, claim.ModeBakery} {
		t.Run(string(mode), func(t *testing.T) {
			db := testenv.Postgres(t)
			installMode(t, db, mode)
			c := open(t, claim.Config{Mode: mode, DSN: testenv.PgBouncer(t, db, "session"), Pooler: claim.PoolerSession})
			held := acquireKey(t, c, spelledKey("lake"))

			var waiters []<-chan acquireResult
			for range 18 {
				waiters = append(waiters, enqueue(t.Context(), t, c, spelledKey("lake")))
			}
			for _, waiter := range waiters {
				require.NoError(t, held.Release(t.Context()))
				got := waitForResult(t, waiter)
				require.NoError(t, got.err)
				held = got.claim
			}
		})
	}
}

func TestUUID_WritersOnDifferentNodes(t *testing.T) {
	testenv.Integration(t)
	dbs := bakeryMesh(t, 3, 18)
	opened := 0
	h := harness{Config: func(_ testing.TB, holder string) claim.Config {
		opened++
		return claim.Config{Mode: claim.ModeBakery, DSN: dbs[opened%len(dbs)].DSN, Holder: holder}
	}}
	h.testWaiterHoldsNothing(t)
	h.testMixedKeys(t)
}
