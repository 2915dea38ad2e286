package bakery_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim/bakery"
)

func TestIdentity_CopiedNodesAreNamed(t *testing.T) {
	m := newUninstalledMesh(t, 3, 18)
	for _, node := range m.plan.Nodes { // This is the state that Spock leaves if it copies an installation.
		_, err := bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "n1", DSN: node.DSN}}})
		require.NoError(t, err)
	}

	const want = "nodes n1, n2 and n3 are different databases that each identify as node n1"
	for _, d := range bakery.ExamineAll(t.Context(), m.plan.Nodes, bakery.Thresholds{}) {
		require.NoError(t, d.Err)
		require.Len(t, d.Findings, 1)
		require.Equal(t, "same_identity", d.Findings[0].Code)
		require.Contains(t, d.Findings[0].Text, want)
	}
	_, err := bakery.Install(t.Context(), m.plan)
	require.ErrorContains(t, err, want)

	// Follow the remedy.
	for _, node := range m.plan.Nodes {
		require.NoError(t, bakery.Uninstall(t.Context(), node, true))
	}
	_, err = bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	m.requireUsable(t, "t")
	for _, d := range bakery.ExamineAll(t.Context(), m.plan.Nodes, bakery.Thresholds{}) {
		require.Equal(t, bakery.Diagnosis{}, d)
	}
}

func TestIdentity_OneDatabaseListedTwiceIsNoCopy(t *testing.T) {
	m := newMesh(t, 1, 18)
	nodes := append(m.plan.Nodes, bakery.Node{Name: "n2", DSN: m.plan.Nodes[0].DSN + "&application_name=other"})

	diagnoses := bakery.ExamineAll(t.Context(), nodes, bakery.Thresholds{})
	require.Equal(t, bakery.Diagnosis{}, diagnoses[0])
	require.Len(t, diagnoses[1].Findings, 1)
	require.Equal(t, "other_node", diagnoses[1].Findings[0].Code)
}

func TestIdentity_UninstallDropsTheLinksOfAnOverwrittenNode(t *testing.T) {
	m := newMesh(t, 2, 18)
	first := m.session(t, 0)
	mustExec(t, first, "UPDATE bakery.self SET node = 2, name = 'n2'")
	mustExec(t, first, "SELECT pg_create_logical_replication_slot('bakery_sales', 'pgoutput')")

	require.NoError(t, bakery.Uninstall(t.Context(), m.plan.Nodes[0], true))
	require.Equal(t, []string{"bakery_main_2_from_1"}, queryStrings(t, first, "SELECT subname FROM pg_subscription"), "that of the other node")
	require.Equal(t, []string{"bakery_sales"}, queryStrings(t, first, "SELECT slot_name FROM pg_replication_slots WHERE database = current_database()"))
	mustExec(t, first, "SELECT pg_drop_replication_slot('bakery_sales')")
}
