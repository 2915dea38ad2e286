package claim_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

// claimAsWriter takes a claim as ColdFront's writers do, and returns a function that releases it.
func claimAsWriter(t *testing.T, db *testenv.Database, ref string) (release func()) {
	t.Helper()
	tx, err := db.Conn(t).Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), "SELECT coldfront._claim_iceberg_external($1)", ref)
	require.NoError(t, err)
	return func() { require.NoError(t, tx.Commit(t.Context())) }
}

func TestColdFront_ClaimsRegisteredReference(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFront(t, db.DSN)
	c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN})

	key := func(names ...string) claim.Key {
		return claim.Key{Namespace: names[:len(names)-1], Table: names[len(names)-1]}
	}
	registered := map[string]claim.Key{
		`ice.public.events`:           key("public", "events"),
		`ice.other.events`:            key("other", "events"),
		`"ice"."lake"."adopted"`:      key("lake", "adopted"),
		`ice."default"."Mixed Case"`:  key("default", "Mixed Case"),
		`"ice"."LAKE"."Größe"`:        key("lake", "größe"),
		`ice.public."a.b"`:            key("public", "a.b"),
		`ice."public.a".b`:            key("public.a", "b"),
		`ice.public."it's ""q"" \ %"`: key("public", `it's "q" \ %`),
		`"ice"."lake.eu"."nested"`:    key("lake", "eu", "nested"),
	}
	for ref := range registered {
		fake.Register(t, "views", ref, ref)
	}
	fake.Register(t, "views", "malformed", `"`)
	fake.Register(t, "public", "adopted", `"ice"."elsewhere"."renamed"`)

	// These tables are not registered. The first only shares its name with a view.
	registered[`"ice"."public"."adopted"`] = key("public", "adopted")
	registered[`"ice"."a"."b"."c"`] = key("a", "b", "c")

	for ref, key := range registered {
		held, err := c.Acquire(t.Context(), key, claim.AcquireOptions{Timeout: waitTimeout})
		require.NoError(t, err)
		require.Equal(t, ref, held.Reference())
		require.Equal(t, 1, countLockers(t, db, coldFrontKeySQL, ref))

		status, err := c.Status(t.Context(), key)
		require.NoError(t, err)
		require.Equal(t, ref, status.Reference)
		require.NotNil(t, status.Holder, ref)
		require.NoError(t, held.Release(context.Background()))
	}
}

func TestColdFront_ClaimsEverySpelling(t *testing.T) {
	for name, install := range map[string]func(testing.TB, string) *claimtest.ColdFront{
		"single node": claimtest.InstallColdFront, "mesh": claimtest.InstallColdFrontMesh,
	} {
		t.Run(name, func(t *testing.T) {
			db := testenv.Postgres(t)
			fake := install(t, db.DSN)
			c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: documentedRole(t, db, fake), Timing: fastTiming()})
			refs := []string{`ice.sales.orders`, `"ice"."sales"."Orders"`}
			for i, ref := range refs {
				fake.Register(t, "public", fmt.Sprint("view", i), ref)
			}

			for i, ref := range refs {
				release := claimAsWriter(t, db, ref)
				_, err := c.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: 200 * time.Millisecond})
				require.ErrorIs(t, err, claim.ErrHeld, ref)
				require.Zero(t, countLockers(t, db, coldFrontKeySQL, refs[1-i]), "a failed wait keeps no claim")
				require.Equal(t, ref, statusOf(t, c, "orders").Reference)
				release()
			}

			held := acquire(t, c, "orders")
			_, err := held.Verify(t.Context())
			require.NoError(t, err)
			for _, ref := range refs {
				require.Equal(t, 1, countLockers(t, db, coldFrontKeySQL, ref))
			}
			require.NoError(t, held.Release(context.Background()))
		})
	}
}

func TestColdFront_ClaimsReferenceRegisteredDuringWait(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFront(t, db.DSN)
	c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN})
	quoted := keyOf("orders").ColdFront("")
	release := claimAsWriter(t, db, quoted)

	acquired := make(chan error, 1)
	go func() {
		_, err := c.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: waitTimeout})
		acquired <- err
	}()
	eventually(t, "the claimer waits", func() bool { return countLockers(t, db, coldFrontKeySQL, quoted) == 2 })
	fake.Register(t, "sales", "orders", "ice.sales.orders")
	release()

	require.NoError(t, <-acquired)
	require.Equal(t, 1, countLockers(t, db, coldFrontKeySQL, "ice.sales.orders"))
}
