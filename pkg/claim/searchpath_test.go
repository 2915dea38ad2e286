package claim_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
	"compactor/pkg/claim/claimtest"
)

func TestSearchPath_Claims(t *testing.T) {
	testenv.Integration(t)
	for mode, pooling := range map[claim.Mode]string{claim.ModeAdvisory: "session", claim.ModeBakery: "session", claim.ModeColdFront: "transaction"} {
		for _, route := range []string{"direct", pooling} {
			t.Run(string(mode)+"/"+route, func(t *testing.T) {
				db := testenv.Postgres(t)
				installMode(t, db, mode)
				db.ShadowBuiltins(t)
				cfg := claim.Config{Mode: mode, DSN: db.DSN, Pooler: claim.PoolerSession}
				if route != "direct" {
					cfg.DSN = testenv.PgBouncer(t, db, pooling)
				}

				c := open(t, cfg)
				held := acquireKey(t, c, spelledKey("lake"))
				waiter := enqueue(t.Context(), t, c, spelledKey("LAKE"))
				contended, err := held.Contended(t.Context())
				require.NoError(t, err)
				require.True(t, contended)
				_, err = c.Status(t.Context(), held.Key())
				require.NoError(t, err)
				require.NoError(t, held.Release(t.Context()))
				require.NoError(t, waitForResult(t, waiter).err)

				_, err = claim.ReadColdFrontSettings(t.Context(), cfg.DSN)
				require.NoError(t, err)
				_, err = claim.FindReadOnlyTables(t.Context(), c)
				require.NoError(t, err)
				testenv.RequireShadowedPath(t, cfg.DSN)
				require.NoError(t, c.Close())
				testenv.RequireShadowedPath(t, cfg.DSN)
			})
		}
	}
}

func TestSearchPath_BakeryAdministration(t *testing.T) {
	db := testenv.Postgres(t)
	db.ShadowBuiltins(t)
	claimtest.InstallBakery(t, db.DSN)
	err := bakery.ExamineAll(t.Context(), []bakery.Node{{Name: "n1", DSN: db.DSN}}, bakery.Thresholds{})[0].Err
	require.NoError(t, err)

	t.Run("transaction pooling", func(t *testing.T) {
		pooled := testenv.PgBouncer(t, db, "transaction")
		_, err := bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "n1", DSN: pooled}}})
		require.ErrorContains(t, err, "pooler")

		mesh, err := claim.OpenMesh(t.Context(), claim.Config{Mode: claim.ModeAuto, DSN: pooled})
		require.NoError(t, err)
		_, err = mesh.Registry(t.Context())
		require.NoError(t, err)
		testenv.RequireShadowedPath(t, pooled)
	})
}

// The schema's functions and triggers also run in sessions that compactor does not open.
func TestSearchPath_SQLWriter(t *testing.T) {
	testenv.Integration(t)
	dbs := bakeryMesh(t, 2, 18)
	for _, db := range dbs {
		db.ShadowBuiltins(t)
	}

	conn := dbs[0].Conn(t)
	key := keyOf("orders").String()
	var ticket int64
	require.NoError(t, conn.QueryRow(t.Context(), "CALL bakery.acquire($1, 'writer', NULL)", key).Scan(&ticket))
	var path string
	err := conn.QueryRow(t.Context(), "SELECT bakery.keep($2), bakery.release($1, $2), pg_catalog.current_setting('search_path')", key, ticket).
		Scan(nil, nil, &path)
	require.NoError(t, err)
	require.Equal(t, "public, pg_catalog", path)
}
