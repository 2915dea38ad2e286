package claim_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
	"compactor/pkg/claim/claimtest"
)

const bakeryKeySQL = "hashtextextended('bakery owner ' || $1::text, 0)"

// bakeryMesh installs a mesh whose nodes are databases of one server. That starts faster than
// separate servers and runs the same protocol.
func bakeryMesh(tb testing.TB, nodes, major int) []*testenv.Database {
	tb.Helper()
	return bakeryMeshOn(tb, testenv.NewPostgres(tb, testenv.PostgresOptions{Major: major}), nodes)
}

// setWindow changes the window of an idle mesh, whose nodes must be named n1, n2 and so on.
func setWindow(tb testing.TB, window time.Duration, dbs ...*testenv.Database) {
	tb.Helper()
	plan := bakery.Plan{Window: window}
	for i, db := range dbs {
		plan.Nodes = append(plan.Nodes, bakery.Node{Name: fmt.Sprintf("n%d", i+1), DSN: db.DSN})
	}
	_, err := bakery.Install(tb.Context(), plan)
	require.NoError(tb, err)
}

// bakeryMeshOn is like bakeryMesh but uses an existing server.
func bakeryMeshOn(tb testing.TB, server *testenv.PostgresServer, nodes int) []*testenv.Database {
	tb.Helper()
	var plan bakery.Plan
	var dbs []*testenv.Database
	for i := range nodes {
		db := server.Database(tb)
		dbs = append(dbs, db)
		plan.Nodes = append(plan.Nodes, bakery.Node{Name: fmt.Sprintf("n%d", i+1), DSN: db.DSN})
	}

	_, err := bakery.Install(tb.Context(), plan)
	require.NoError(tb, err)
	tb.Cleanup(func() {
		for _, n := range plan.Nodes {
			require.NoError(tb, bakery.Uninstall(context.Background(), n, true))
		}
	})
	return dbs
}

func TestConformance_BakerySingleNode(t *testing.T) {
	testenv.Integration(t)
	db := bakeryMesh(t, 1, 15)[0]
	runConformance(t, bakeryHarness(db))
}

func TestConformance_BakeryMesh(t *testing.T) {
	testenv.Integration(t)
	for _, major := range []int{15, 18} {
		t.Run(fmt.Sprintf("PostgreSQL %d", major), func(t *testing.T) {
			runConformance(t, bakeryHarness(bakeryMesh(t, 3, major)[0]))
		})
	}
}

func bakeryHarness(db *testenv.Database) harness {
	return harness{
		Config: func(_ testing.TB, holder string) claim.Config {
			return claim.Config{Mode: claim.ModeBakery, DSN: db.DSN, Holder: holder}
		},
		Revoke:         func(tb testing.TB, c *claim.Claim) { terminateLockHolder(tb, db, bakeryKeySQL, c.Reference()) },
		QueueLength:    func(tb testing.TB, key claim.Key) int { return countLockers(tb, db, bakeryKeySQL, key.String()) },
		VerifyValidity: 10 * time.Second,
	}
}

// Timestamps are read correctly regardless of the database's DateStyle.
func TestRegistry_IgnoresDateStyle(t *testing.T) {
	db := testenv.Postgres(t)
	claimtest.InstallBakery(t, db.DSN)
	db.Exec(t, "ALTER DATABASE "+db.Name+" SET DateStyle = 'German'")
	cfg := claim.Config{Mode: claim.ModeBakery, DSN: db.DSN}
	held := acquire(t, open(t, cfg), "orders")
	mesh, err := claim.OpenMesh(t.Context(), cfg)
	require.NoError(t, err)
	_, err = mesh.Register(t.Context(), held, "public.orders")
	require.NoError(t, err)
	require.NoError(t, held.Release(t.Context()))

	registered, err := mesh.Registry(t.Context())
	require.NoError(t, err)
	require.Len(t, registered, 1)
	require.WithinDuration(t, time.Now(), registered[0].RegisteredAt, waitTimeout)
}
