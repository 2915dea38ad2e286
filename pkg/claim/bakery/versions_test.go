package bakery_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim/bakery"
)

// PostgreSQL 19 renames a column of pg_stat_subscription_stats. No package of it is available, so the test renames it.
func TestMesh_WithCatalogOfPostgres19(t *testing.T) {
	m := newUninstalledMesh(t, 2, 18)
	for _, db := range m.dbs {
		db.Exec(t, `SET allow_system_table_mods = on;
ALTER VIEW pg_catalog.pg_stat_subscription_stats RENAME sync_error_count TO sync_table_error_count`)
	}

	_, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	m.requireUsable(t, "t")
	requireHealthy(t, m.plan.Nodes[0])

	_, err = bakery.Remove(t.Context(), m.plan, "n2")
	require.NoError(t, err)
	requireHealthy(t, m.plan.Nodes[0])
}
