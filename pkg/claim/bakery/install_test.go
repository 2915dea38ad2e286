package bakery_test

import (
	"context"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/bakery"
)

func examine(tb testing.TB, n bakery.Node) ([]bakery.Finding, error) {
	d := bakery.ExamineAll(tb.Context(), []bakery.Node{n}, bakery.Thresholds{})[0]
	return d.Findings, d.Err
}

// findingCodes returns the codes of the doctor's findings for n.
func findingCodes(tb testing.TB, n bakery.Node) []string {
	tb.Helper()
	found, err := examine(tb, n)
	require.NoError(tb, err)
	var list []string
	for _, f := range found {
		list = append(list, f.Code)
		require.NotEmpty(tb, f.Remedy, f.Text)
	}
	return list
}

// requireHealthy waits until the doctor has no findings for n. It has to wait because a changed or
// repaired link restarts its workers.
func requireHealthy(tb testing.TB, n bakery.Node) {
	tb.Helper()
	deadline := time.NewTimer(30 * time.Second)
	defer deadline.Stop()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()

	for {
		found := findingCodes(tb, n)
		if len(found) == 0 {
			return
		}

		select {
		case <-tick.C:
		case <-deadline.C:
			require.Empty(tb, found, n.Name)
		}
	}
}

// requireUsable acquires and releases a claim on each node in turn.
func (m *mesh) requireUsable(tb testing.TB, name string) {
	tb.Helper()
	table := keyOf(name)
	for i := range m.plan.Nodes {
		conn := m.session(tb, i)
		ticket := acquire(tb, conn, table, m.plan.Nodes[i].Name)
		require.True(tb, queryValue[bool](tb, conn, "SELECT bakery.release($1, $2)", table, ticket))
		require.NoError(tb, conn.Close(context.Background()))
	}
}

// Roles are server-wide, so concurrent installations in different databases race to create them.
func TestInstall_ConcurrentOnOneServer(t *testing.T) {
	server := testenv.NewPostgres(t, testenv.PostgresOptions{})
	var all errgroup.Group
	for range 4 {
		node := bakery.Node{Name: "n1", DSN: server.Database(t).DSN}
		all.Go(func() error {
			_, err := bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{node}})
			return err
		})
	}
	require.NoError(t, all.Wait())
}

func TestInstall_ResizesLiveMesh(t *testing.T) {
	testenv.Integration(t)
	m := newUninstalledMesh(t, 4, 15)
	all := m.plan.Nodes
	for n := 1; n <= 4; n++ {
		m.plan.Nodes = all[:n]
		report, err := bakery.Install(t.Context(), m.plan)
		require.NoError(t, err)
		require.Equal(t, []string{all[n-1].Name}, report.Added)
		require.EqualValues(t, n, report.Membership)
		m.requireUsable(t, fmt.Sprintf("of %d", n))

		again, err := bakery.Install(t.Context(), m.plan)
		require.NoError(t, err)
		require.Empty(t, again.Added, "a second run changes nothing")
		require.Empty(t, again.Upgraded)
		require.EqualValues(t, n, again.Membership)
	}

	for _, node := range all {
		requireHealthy(t, node)
	}
	first := m.session(t, 0)
	mustExec(t, first, "INSERT INTO bakery.registry (table_name, node, relation) VALUES ('x', 4, 'public.x')")
	report, err := bakery.Remove(t.Context(), m.plan, "n4")
	require.NoError(t, err)
	require.EqualValues(t, 5, report.Membership)
	require.Equal(t, 1, queryValue[int](t, first, "SELECT node FROM bakery.registry WHERE table_name = 'x'"), "registrations of a removed node are inherited")

	leavingConn := open(t, all[3].DSN)
	_, err = leavingConn.Exec(t.Context(), `SELECT bakery.claim('lake"s"."x"', 'leaver')`)
	require.ErrorContains(t, err, "leaving")
	require.NoError(t, bakery.Uninstall(t.Context(), all[3], false))

	m.plan.Nodes = all[:3]
	m.requireUsable(t, "of 3 again")
	for _, node := range m.plan.Nodes {
		requireHealthy(t, node)
	}
}

// A new node reuses the number of a removed node, and therefore the names of its links.
func TestInstall_ReusesNodeNumber(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 2, 18)
	first, second := m.plan.Nodes[0], m.plan.Nodes[1]
	m.plan.Nodes = []bakery.Node{first, second}
	_, err := bakery.Remove(t.Context(), m.plan, "n2")
	require.NoError(t, err)
	m.addNode(t, "n3")
	m.plan.Nodes = []bakery.Node{first, m.plan.Nodes[2]}
	_, err = bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	require.Empty(t, queryStrings(t, open(t, second.DSN), "SELECT subname::text FROM pg_subscription WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())"))
	m.requireUsable(t, "t")
	requireHealthy(t, first)
}

// The first removal was interrupted after the members had dropped the node from their peers.
func TestRemove_Resumes(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 3, 18)
	for i := range 2 {
		conn := m.session(t, i)
		mustExec(t, conn, "DELETE FROM bakery.peers WHERE node = 3")
		mustExec(t, conn, "UPDATE bakery.self SET membership = membership + 1")
	}

	all := m.plan.Nodes
	m.plan.Nodes = all[:2]
	_, err := bakery.Remove(t.Context(), m.plan, "n3")
	require.NoError(t, err)
	for i := range 2 {
		require.Empty(t, queryStrings(t, m.session(t, i), "SELECT slot_name::text FROM pg_replication_slots WHERE database = current_database() AND slot_name ~ '_3_'"))
	}

	_, err = bakery.Remove(t.Context(), m.plan, "n3")
	require.ErrorContains(t, err, "it is not a peer of any member")
	m.requireUsable(t, "t")
}

func TestRemove_WaitsForClaimBeingInserted(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 2, 18)
	writer, queued, observer := m.session(t, 1), m.session(t, 1), m.session(t, 1)
	isBlocked := func(lockType string) func() bool {
		return func() bool {
			return queryValue[bool](t, observer, "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = $1 AND NOT granted)", lockType)
		}
	}

	mustExec(t, writer, "BEGIN")
	ticket := insertClaim(t, writer, keyOf("t"), "uncommitted")
	rejected, removed := make(chan error, 1), make(chan error, 1)
	go func() {
		_, err := queued.Exec(t.Context(), "SELECT bakery.claim($1)", keyOf("t"))
		rejected <- err
	}()
	eventually(t, "the second writer is queued", isBlocked("advisory"))

	go func() {
		_, err := bakery.Remove(t.Context(), m.plan, "n2")
		removed <- err
	}()
	eventually(t, "the removal waits for the insert", isBlocked("relation"))
	require.Equal(t, "active", queryValue[string](t, observer, "SELECT state FROM bakery.self"))
	mustExec(t, writer, "COMMIT")
	eventually(t, "the node is leaving", func() bool { return queryValue[string](t, observer, "SELECT state FROM bakery.self") == "leaving" })

	mustExec(t, writer, "SELECT bakery.release($1, $2)", keyOf("t"), ticket)
	require.ErrorContains(t, <-rejected, "does not accept claims")
	require.NoError(t, <-removed)
}

// The installer's sessions must be able to wait regardless of role and database timeouts.
func TestRemove_IgnoresDatabaseTimeouts(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 3, 18)
	writer := m.session(t, 2)
	ticket := acquire(t, writer, keyOf("t"), "slow writer")
	for _, name := range []string{"idle_session_timeout", "statement_timeout", "lock_timeout", "transaction_timeout"} {
		for _, db := range m.dbs {
			db.Exec(t, "ALTER DATABASE "+db.Name+" SET "+name+" = '1s'")
		}
	}

	removed := make(chan error, 1)
	go func() {
		_, err := bakery.Remove(t.Context(), m.plan, "n3")
		removed <- err
	}()
	eventually(t, "the node is leaving", func() bool { return queryValue[string](t, writer, "SELECT state FROM bakery.self") == "leaving" })

	mustExec(t, writer, "SELECT pg_sleep(2)")
	mustExec(t, writer, `SELECT bakery.release('lake"s"."t"', $1)`, ticket)
	require.NoError(t, <-removed)
}

// A database restored from a backup is missing the peers that joined after the backup.
func TestInstall_RepairsRestoredNode(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 3, 18)
	conn := m.session(t, 0)
	mustExec(t, conn, "DELETE FROM bakery.peers WHERE name = 'n3'")
	mustExec(t, conn, "UPDATE bakery.self SET membership = 2")
	changes, _, err := bakery.Preview(t.Context(), m.plan)
	require.NoError(t, err)
	require.Contains(t, changes, bakery.Change{Node: "n1", Text: "restore node n3 as a peer, and link both nodes"})
	report, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	require.EqualValues(t, 3, report.Membership)
	require.Equal(t, []string{"n2", "n3"}, queryStrings(t, conn, "SELECT name FROM bakery.peers ORDER BY 1"))
	m.requireUsable(t, "t")
	requireHealthy(t, m.plan.Nodes[0])
}

// A promoted standby has no replication slots and lacks the last rows that its peers sent.
func TestInstall_ResyncsAfterFailover(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 3, 18)
	a, b := m.session(t, 0), m.session(t, 1)
	mustExec(t, b, "INSERT INTO bakery.registry (table_name, node, relation) VALUES ('x', 2, 'public.x')")
	relation := func() bool {
		return len(queryStrings(t, a, "SELECT relation FROM bakery.registry WHERE table_name = 'x'")) == 1
	}
	eventually(t, "node 1 has received the registration", relation)

	mustExec(t, a, "DELETE FROM bakery.registry")
	mustExec(t, a, "INSERT INTO bakery.claims (node, ticket, table_name, pid, holder) VALUES (2, 1, 't', 1, 'released since')")
	for _, node := range []string{"2", "3"} {
		eventually(t, "the slot is dropped", func() bool {
			mustExec(t, a, "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = 'bakery_main_"+node+"_from_1'")
			_, err := a.Exec(t.Context(), "SELECT pg_drop_replication_slot('bakery_main_"+node+"_from_1')")
			return err == nil
		})
	}

	changes, _, err := bakery.Preview(t.Context(), m.plan)
	require.NoError(t, err)
	require.Equal(t, bakery.Change{Node: "n1", Text: "recreate the link from node n2 and copy its rows, because this node lost its slots in a failover or restore"}, changes[0])

	_, err = bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	eventually(t, "node 1 has received the registration again", relation)
	require.Empty(t, queryStrings(t, a, "SELECT holder FROM bakery.claims"))
	m.requireUsable(t, "t")
	m.requireEmpty(t)
	requireHealthy(t, m.plan.Nodes[0])
}

// Slots are server-wide, so a second mesh with the same name would take over those of the first.
func TestInstall_RejectsDuplicateMeshName(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 2, 18)
	other := bakery.Plan{}
	for i := range 2 {
		other.Nodes = append(other.Nodes, bakery.Node{Name: m.plan.Nodes[i].Name, DSN: m.server.Database(t).DSN})
	}

	_, err := bakery.Install(t.Context(), other)
	require.ErrorContains(t, err, "another database of the server has a mesh with this name")
	m.requireUsable(t, "t")
	requireHealthy(t, m.plan.Nodes[0])

	for _, node := range other.Nodes {
		require.NoError(t, bakery.Uninstall(t.Context(), node, true))
	}
	other.Mesh = "second"
	_, err = bakery.Install(t.Context(), other)
	require.NoError(t, err)
	m.requireUsable(t, "t")

	for _, node := range other.Nodes {
		require.NoError(t, bakery.Uninstall(t.Context(), node, true))
	}
}

func TestInstall_ValidatesBeforeChanging(t *testing.T) {
	server := testenv.NewPostgres(t, testenv.PostgresOptions{Settings: map[string]string{"wal_level": "replica", "max_replication_slots": "1"}})
	bad := server.Database(t)
	good := testenv.Postgres(t)
	_, err := bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "good", DSN: good.DSN}, {Name: "bad", DSN: bad.DSN}}})
	var failed *bakery.CheckError
	require.ErrorAs(t, err, &failed)
	require.ErrorContains(t, err, "ALTER SYSTEM SET wal_level = 'logical'; then restart the server.")
	require.ErrorContains(t, err, "ALTER SYSTEM SET max_replication_slots = '10'; then restart the server.")
	require.False(t, queryValue[bool](t, good.Conn(t), "SELECT to_regnamespace('bakery') IS NOT NULL"), "the node that passed is untouched")

	for name, plan := range map[string]bakery.Plan{
		"at least one node": {},
		"listed twice":      {Nodes: []bakery.Node{{Name: "a", DSN: good.DSN}, {Name: "a", DSN: good.DSN}}},
		"connection string": {Nodes: []bakery.Node{{Name: "a", DSN: "port=x"}}},
		"mesh name":         {Mesh: "Bad-Name", Nodes: []bakery.Node{{Name: "a", DSN: good.DSN}}},
	} {
		_, err := bakery.Install(t.Context(), plan)
		require.ErrorContains(t, err, name)
	}
}

func TestInstall_RequiresSuperuserBefore16(t *testing.T) {
	db := testenv.Postgres(t)
	dsn := db.Role(t, "installer", "CREATE ON DATABASE "+db.Name)
	_, err := bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "a", DSN: dsn}}})
	require.ErrorContains(t, err, "only a superuser may create subscriptions")
}

func TestInstall_RequiresReadCommitted(t *testing.T) {
	db := testenv.Postgres(t)
	db.Exec(t, "ALTER DATABASE "+db.Name+" SET default_transaction_isolation = 'repeatable read'")
	_, err := bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "a", DSN: db.DSN}}})
	require.ErrorContains(t, err, "ALTER DATABASE "+db.Name+" RESET default_transaction_isolation;")

	server := testenv.NewPostgres(t, testenv.PostgresOptions{Settings: map[string]string{"default_transaction_isolation": "repeatable read"}})
	db = server.Database(t)
	_, err = bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "a", DSN: db.DSN}}})
	require.ErrorContains(t, err, "ALTER DATABASE "+db.Name+" SET default_transaction_isolation TO 'read committed';")
	db.Exec(t, "ALTER DATABASE "+db.Name+" SET default_transaction_isolation TO 'read committed'")
	_, err = bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "a", DSN: db.DSN}}})
	require.NoError(t, err)
}

func TestInstall_RemedyRemovesInheritedSetting(t *testing.T) {
	db := testenv.NewPostgres(t, testenv.PostgresOptions{}).Database(t)
	plan := bakery.Plan{Nodes: []bakery.Node{{Name: "a", DSN: db.DSN}}}
	for _, scope := range []string{"ROLE CURRENT_USER", "ROLE CURRENT_USER IN DATABASE " + db.Name, "ROLE ALL", "DATABASE " + db.Name} {
		db.Exec(t, "ALTER "+scope+" SET default_transaction_isolation = serializable")
		_, err := bakery.Install(t.Context(), plan)
		require.Error(t, err, scope)

		db.Exec(t, regexp.MustCompile(`ALTER [^;]+;`).FindString(err.Error()))
		_, err = bakery.Install(t.Context(), plan)
		require.NoError(t, err, scope)
	}
}

func TestInstall_ReportsOmittedMember(t *testing.T) {
	m := newMesh(t, 2, 15)
	short := m.plan
	short.Nodes = short.Nodes[:1]
	_, err := bakery.Install(t.Context(), short)
	require.ErrorContains(t, err, "peer n2")
	require.ErrorIs(t, bakery.Uninstall(t.Context(), m.plan.Nodes[1], false), bakery.ErrStillMember)
}

// A node whose database was recreated is still a member, but it cannot ack its own rejoin.
func TestInstall_RejectsRecreatedMember(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 3, 18)
	all := m.plan.Nodes
	require.NoError(t, bakery.Uninstall(t.Context(), all[2], true))

	m.plan.Timeout = 5 * time.Second
	_, _, err := bakery.Preview(t.Context(), m.plan)
	require.ErrorIs(t, err, bakery.ErrInvalidPlan)

	_, err = bakery.Install(t.Context(), m.plan)
	require.ErrorContains(t, err, "remove it without its --peer, then add it")
	m.plan.Nodes = all[:2]
	_, err = bakery.Remove(t.Context(), m.plan, "n3")
	require.NoError(t, err)
	m.plan.Nodes = all
	_, err = bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	m.requireUsable(t, "t")
}

func TestInstall_ResumesAfterCrash(t *testing.T) {
	m := newUninstalledMesh(t, 2, 18)
	both := m.plan.Nodes
	m.plan.Nodes = both[:1]
	_, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)

	// Simulate a crash after the announcement: the new node has its number but no links.
	steps, err := bakery.Migrations()
	require.NoError(t, err)
	conn := open(t, both[1].DSN)
	_, _, err = bakery.Migrate(t.Context(), conn, steps)
	require.NoError(t, err)
	mustExec(t, conn, "INSERT INTO bakery.self (mesh, node, name, state, membership) VALUES ('main', 2, 'n2', 'joining', 2)")
	_, err = conn.Exec(t.Context(), `SELECT bakery.claim('lake"s"."t"', 'too early')`)
	require.ErrorContains(t, err, "joining")

	m.plan.Nodes = both
	report, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	require.EqualValues(t, 2, report.Membership)
	m.requireUsable(t, "t")
}

func TestInstall_RepairsLostSlot(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 3, 15)
	a, b := m.session(t, 0), m.session(t, 1)
	// Node 2 is disconnected and its slot is dropped, so it misses the release and keeps a stale row.
	held := acquire(t, a, keyOf("stale"), "a")
	eventually(t, "node 2 has received the claim", func() bool { return queryValue[int](t, b, "SELECT count(*)::int FROM bakery.claims") == 1 })

	mustExec(t, b, "ALTER SUBSCRIPTION bakery_main_2_from_1 DISABLE")
	eventually(t, "the slot can be dropped", func() bool {
		_, err := a.Exec(t.Context(), "SELECT pg_drop_replication_slot('bakery_main_2_from_1')")
		return err == nil
	})

	mustExec(t, a, `SELECT bakery.release('lake"s"."stale"', $1)`, held)
	require.Subset(t, findingCodes(t, m.plan.Nodes[0]), []string{"slot_missing", "no_response"})
	require.Subset(t, findingCodes(t, m.plan.Nodes[1]), []string{"subscription_disabled"})

	_, err := bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	eventually(t, "the stale claim is deleted", func() bool { return queryValue[int](t, b, "SELECT count(*)::int FROM bakery.claims") == 0 })
	m.requireUsable(t, "stale")
	m.requireEmpty(t)
	requireHealthy(t, m.plan.Nodes[1])
}

func TestInstall_UpgradesLiveMesh(t *testing.T) {
	m := newMesh(t, 2, 18)
	holder := m.session(t, 0)
	held := acquire(t, holder, keyOf("t"), "holder")
	steps, err := bakery.Migrations()
	require.NoError(t, err)
	current, next := steps[len(steps)-1].Version, m.plan
	next.Migrations = append(steps, bakery.Migration{Version: current + 1, Name: "remark",
		SQL: "ALTER TABLE bakery.claims ADD COLUMN remark text NOT NULL DEFAULT ''"})

	changes, _, err := bakery.Preview(t.Context(), next)
	require.NoError(t, err)
	require.Contains(t, changes, bakery.Change{Node: "n1", Text: fmt.Sprintf("migrate schema bakery from version %d to %d", current, current+1)})
	report, err := bakery.Install(t.Context(), next)
	require.NoError(t, err)
	require.Equal(t, []string{"n1", "n2"}, report.Upgraded)
	require.True(t, queryValue[bool](t, holder, "SELECT bakery.holding($1)", held), "the claim survives the upgrade")
	require.True(t, queryValue[bool](t, holder, `SELECT bakery.release('lake"s"."t"', $1)`, held))
	m.requireUsable(t, "t")

	_, err = bakery.Install(t.Context(), m.plan)
	require.ErrorIs(t, err, bakery.ErrNewerSchema)

	mustExec(t, open(t, m.plan.Nodes[0].DSN), "UPDATE bakery.migrations SET version = version - $1", current-1)
	_, err = bakery.Install(t.Context(), m.plan)
	require.ErrorContains(t, err, "schema version 2 is from a development build")
	mustExec(t, open(t, m.plan.Nodes[0].DSN), "UPDATE bakery.migrations SET version = version + $1", current-1)
}

func TestRemove_DeadNode(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 3, 15)
	conn := m.session(t, 2)
	dead := acquire(t, conn, keyOf("t"), "dead")
	eventually(t, "node 1 has received the claim", func() bool {
		return queryValue[bool](t, m.session(t, 0), "SELECT EXISTS (SELECT FROM bakery.claims WHERE ticket = $1)", dead)
	})
	all := m.plan.Nodes
	m.plan.Nodes = all[:2]
	_, err := bakery.Remove(t.Context(), m.plan, "n3")
	require.NoError(t, err)
	m.requireUsable(t, "t")
	m.requireEmpty(t)

	// The node comes back and still considers itself a member.
	m.plan.Nodes = all
	_, err = bakery.Install(t.Context(), m.plan)
	require.ErrorContains(t, err, "has removed node n3")
}

func TestExamine_ReportsProblems(t *testing.T) {
	testenv.Integration(t)
	m := newMesh(t, 2, 18)
	a := m.session(t, 0)
	mustExec(t, a, "ALTER SUBSCRIPTION bakery_main_1_from_2 SET (synchronous_commit = off, origin = none)")
	mustExec(t, a, "ALTER PUBLICATION bakery SET (publish = 'insert, update, delete, truncate')")
	mustExec(t, a, "REVOKE pg_read_all_stats FROM bakery_owner")
	conn := m.session(t, 0)
	mustExec(t, a, `INSERT INTO bakery.claims (node, ticket, table_name, pid, holder) VALUES (1, 1, 'lake"s"."t"', 1, 'nobody')`)
	mustExec(t, a, "INSERT INTO bakery.acks VALUES (1, 2, 99)")
	_, err := conn.Exec(t.Context(), `SELECT bakery.claim('lake"s"."t"', 'x')`)
	require.ErrorContains(t, err, "heartbeats")

	_, err = examine(t, m.plan.Nodes[0])
	require.ErrorContains(t, err, "BK005", "the peers cannot be probed")
	mustExec(t, a, "GRANT pg_read_all_stats TO bakery_owner")
	require.Subset(t, findingCodes(t, m.plan.Nodes[0]),
		[]string{"subscription_commit", "subscription_origin", "publication", "orphan_claims", "orphan_acks"})
	require.Equal(t, 1, queryValue[int](t, a, "SELECT claims::int FROM bakery.sweep()"))

	_, err = bakery.Install(t.Context(), m.plan)
	require.NoError(t, err)
	requireHealthy(t, m.plan.Nodes[0])

	require.Equal(t, []string{"pooler"}, findingCodes(t, bakery.Node{Name: "n1", DSN: testenv.PgBouncer(t, m.dbs[0], "session")}))
	require.Equal(t, []string{"other_node"}, findingCodes(t, bakery.Node{Name: "n2", DSN: m.plan.Nodes[0].DSN}), "the DSN points to a different node")
	requireHealthy(t, bakery.Node{Name: bakery.LocalNode, DSN: m.plan.Nodes[0].DSN})
	require.Equal(t, []string{"not_installed"}, findingCodes(t, bakery.Node{Name: "n1", DSN: m.server.DSN("postgres")}))
}
