package bakery_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim/bakery"
)

// enableDDLReplication imitates Spock's automatic DDL replication in every database of the mesh. The table
// public.replicated_ddl records the commands that Spock would send to the other nodes.
func (m *mesh) enableDDLReplication(tb testing.TB) {
	tb.Helper()
	for _, db := range m.dbs {
		db.Exec(tb, `CREATE TABLE public.replicated_ddl (tag text);
CREATE FUNCTION public.replicate_ddl() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  IF current_setting('spock.enable_ddl_replication', true)::boolean THEN
    INSERT INTO public.replicated_ddl VALUES (tg_tag);
  END IF;
END $$;
CREATE EVENT TRIGGER replicate_ddl ON ddl_command_end EXECUTE FUNCTION public.replicate_ddl();
ALTER DATABASE `+db.Name+` SET spock.enable_ddl_replication = on`)
	}
}

// requireOnlyUserDDL checks that the user's DDL is replicated, and that no other DDL has been.
func (m *mesh) requireOnlyUserDDL(tb testing.TB) {
	tb.Helper()
	for _, db := range m.dbs {
		conn := open(tb, db.DSN)
		mustExec(tb, conn, "CREATE VIEW public.orders AS SELECT 1")
		require.Equal(tb, []string{"CREATE VIEW"}, queryStrings(tb, conn, "SELECT tag FROM public.replicated_ddl"))
	}
}

func TestSpock_ReplicatesNoDDLOfTheBakery(t *testing.T) {
	m := newUninstalledMesh(t, 2, 18)
	m.useInstallerRole(t, "installer")
	m.enableDDLReplication(t)

	for range 2 {
		_, err := bakery.Install(t.Context(), m.plan)
		require.NoError(t, err)
	}
	m.requireUsable(t, "t")
	requireHealthy(t, m.plan.Nodes[0])

	_, err := bakery.Remove(t.Context(), m.plan, "n2")
	require.NoError(t, err)
	for _, node := range m.plan.Nodes {
		require.NoError(t, bakery.Uninstall(t.Context(), node, false))
	}
	m.requireOnlyUserDDL(t)
}

// A repeated installation sets each node's row filters again, which Spock would copy over those of the other nodes.
func TestSpock_EnabledAfterTheInstallation(t *testing.T) {
	m := newMesh(t, 2, 15)
	m.enableDDLReplication(t)

	_, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	m.requireOnlyUserDDL(t)
}
