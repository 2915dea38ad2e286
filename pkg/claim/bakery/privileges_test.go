package bakery_test

import (
	"net/url"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/bakery"
)

// dsnForRole returns dsn with the credentials of role.
func dsnForRole(tb testing.TB, dsn, role string) string {
	tb.Helper()
	u, err := url.Parse(dsn)
	require.NoError(tb, err)
	u.User = url.UserPassword(role, "secret of "+role)
	return u.String()
}

// useInstallerRole creates a role with the documented privileges for installing without a
// superuser, and makes the plan connect as that role.
func (m *mesh) useInstallerRole(tb testing.TB, role string) {
	tb.Helper()
	conn := open(tb, m.server.DSN("postgres"))
	for _, sql := range []string{
		"CREATE ROLE " + role + " LOGIN CREATEROLE REPLICATION PASSWORD 'secret of " + role + "'",
		"GRANT pg_create_subscription TO " + role,
		"GRANT pg_read_all_stats TO " + role + " WITH ADMIN OPTION",
	} {
		mustExec(tb, conn, sql)
	}
	for i, db := range m.dbs {
		mustExec(tb, conn, "GRANT CREATE ON DATABASE "+db.Name+" TO "+role)
		m.plan.Nodes[i].DSN = dsnForRole(tb, db.DSN, role)
	}
}

// PostgreSQL 16 and later let ordinary roles create subscriptions.
func TestInstall_WithoutSuperuser(t *testing.T) {
	testenv.Integration(t)
	m := newUninstalledMesh(t, 3, 18)
	m.useInstallerRole(t, "installer")
	report, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	require.Equal(t, []string{"n1", "n2", "n3"}, report.Added)
	m.requireUsable(t, "t")
	for _, n := range m.plan.Nodes {
		requireHealthy(t, n)
	}
}

// The bakery's roles already exist, but the first installer owns the publications and subscriptions.
func TestInstall_SecondInstallerNeedsOwnerRole(t *testing.T) {
	m := newUninstalledMesh(t, 2, 18)
	m.useInstallerRole(t, "installer")
	_, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	second := m.plan
	second.Nodes = nil

	for i, db := range m.dbs {
		second.Nodes = append(second.Nodes, bakery.Node{Name: m.plan.Nodes[i].Name, DSN: dsnForRole(t, db.DSN, "second"), PeerDSN: m.plan.Nodes[i].DSN})
	}
	admin := open(t, m.server.DSN("postgres"))
	for _, sql := range []string{
		"CREATE ROLE second LOGIN REPLICATION PASSWORD 'secret of second'", "GRANT pg_create_subscription, bakery_owner TO second",
		"GRANT CREATE ON DATABASE " + m.dbs[0].Name + ", " + m.dbs[1].Name + " TO second",
	} {
		mustExec(t, admin, sql)
	}

	_, err = bakery.Install(t.Context(), second)
	var failed *bakery.CheckError
	require.ErrorAs(t, err, &failed)
	require.Len(t, failed.Findings, 2, "one for each node: %v", err)
	require.Equal(t, "install as installer, or: GRANT installer TO second;", failed.Findings[0].Remedy)

	mustExec(t, admin, "GRANT installer TO second")
	report, err := bakery.Install(t.Context(), second)
	require.NoError(t, err)
	require.Empty(t, report.Added)
	m.requireUsable(t, "t")
}

// The role that nodes use to connect to each other needs only REPLICATION. When a superuser
// installs, that role's password stays out of the server log, even if the installation fails.
func TestInstall_DedicatedReplicationRole(t *testing.T) {
	testenv.Integration(t)
	m := newUninstalledMesh(t, 2, 15)
	admin := open(t, m.server.DSN("postgres"))
	mustExec(t, admin, "ALTER SYSTEM SET log_statement = 'all'")
	mustExec(t, admin, "SELECT pg_reload_conf()")
	mustExec(t, admin, "CREATE ROLE link LOGIN PASSWORD 'secret of link'")

	for i, db := range m.dbs {
		m.plan.Nodes[i].PeerDSN = dsnForRole(t, db.DSN, "link")
	}
	_, err := bakery.Install(t.Context(), m.plan)
	require.ErrorContains(t, err, "ALTER ROLE \"link\" LOGIN REPLICATION;")

	mustExec(t, admin, "ALTER ROLE link REPLICATION PASSWORD 'another'")
	_, err = bakery.Install(t.Context(), m.plan)
	require.ErrorContains(t, err, "password authentication failed")

	mustExec(t, admin, "ALTER ROLE link PASSWORD 'secret of link'")
	_, err = bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	m.requireUsable(t, "t")
	require.True(t, queryValue[bool](t, m.session(t, 0), `SELECT subconninfo LIKE '%secret\%20of\%20link%' FROM pg_subscription WHERE subname = 'bakery_main_1_from_2'`))
	require.False(t, queryValue[bool](t, m.session(t, 0), "SELECT has_table_privilege('link', 'bakery.floors', 'SELECT')"))

	log, err := os.ReadFile(m.server.LogPath())
	require.NoError(t, err)
	require.Contains(t, string(log), "INSERT INTO bakery.self", "statements are logged")
	require.NotContains(t, string(log), "secret%20of", "statements with a password are not logged")
}
