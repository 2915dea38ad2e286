package claim_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/rs/zerolog"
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
	withoutUUID := spelledKey("lake")
	withoutUUID.UUID = ""
	for _, key := range []claim.Key{spelledKey("lake"), withoutUUID} {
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
