package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/claimcmd"
	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/bakery"
)

// meshFixture runs compactor against a mesh of three databases on a dedicated PostgreSQL 18 server.
type meshFixture struct {
	t      *testing.T
	server *testenv.PostgresServer
	dbs    []*testenv.Database
	// env holds additional environment variables for every command.
	env map[string]string
	// output accumulates the output of all commands, which is checked for leaked secrets.
	output strings.Builder
}

// installerRole is the non-superuser role that runs claim install.
const installerRole = "installer"

func newMeshFixture(t *testing.T) *meshFixture {
	t.Helper()
	m := &meshFixture{t: t, env: map[string]string{}}
	m.server = testenv.NewPostgres(t, testenv.PostgresOptions{Major: 18, Settings: map[string]string{
		"max_slot_wal_keep_size": "1GB", "max_replication_slots": "40", "max_wal_senders": "40",
		"max_logical_replication_workers": "30", "max_worker_processes": "40", "max_active_replication_origins": "40",
	}})

	for i := range 3 {
		db := m.server.Database(t)
		m.dbs = append(m.dbs, db)
		t.Cleanup(func() {
			require.NoError(t, bakery.Uninstall(context.Background(), bakery.Node{Name: m.nodeName(i), DSN: db.DSN}, true))
		})
		m.env[fmt.Sprintf("N%d_DSN", i+1)] = dsnForRole(t, db.DSN, installerRole)
	}
	return m
}

func (m *meshFixture) nodeName(node int) string { return fmt.Sprintf("n%d", node+1) }

// password returns the password of a role created by the test.
func password(role string) string { return "the secret of " + role }

// dsnForRole returns dsn with the credentials of role.
func dsnForRole(t *testing.T, dsn, role string) string {
	t.Helper()
	u, err := url.Parse(dsn)
	require.NoError(t, err)
	u.User = url.UserPassword(role, password(role))
	return u.String()
}

// runOn runs compactor connected to a node as role, or as superuser if role is empty.
func (m *meshFixture) runOn(node int, role string, args ...string) execution {
	m.t.Helper()
	dsn := m.dbs[node].DSN
	if role != "" {
		dsn = dsnForRole(m.t, dsn, role)
	}
	return m.runWithDSN(dsn, args...)
}

// runWithDSN runs compactor with claim.postgres set to dsn.
func (m *meshFixture) runWithDSN(dsn string, args ...string) execution {
	m.t.Helper()
	var stdout, stderr bytes.Buffer
	err := run(context.Background(), cmdline.Env{
		Args: append([]string{"compactor"}, args...),
		Getenv: func(name string) (string, bool) {
			switch name {
			case "COMPACTOR_CLAIM_POSTGRES":
				return dsn, true
			case "COMPACTOR_CLAIM_MODE":
				return "bakery", true
			case "COMPACTOR_CLAIM_REALM":
				return "lake", true
			}
			v, ok := m.env[name]
			return v, ok
		},
		Stdout: &stdout, Stderr: &stderr,
	})

	if err != nil && !cmdline.WasReported(err) {
		fmt.Fprintln(&stderr, "compactor:", err)
	}
	r := execution{code: cmdline.ExitCode(err), stdout: stdout.String(), stderr: stderr.String()}
	m.output.WriteString(r.stdout + r.stderr)
	return r
}

// nodeFlags returns the flags for a mesh of n nodes: --node for the first and --peer for the rest.
func (m *meshFixture) nodeFlags(n int) []string {
	flags := []string{"--node", "n1"}
	for i := 1; i < n; i++ {
		flags = append(flags, "--peer", fmt.Sprintf("n%d=env:N%d_DSN", i+1, i+1))
	}
	return flags
}

// install runs claim install for the first n nodes and returns its report.
func (m *meshFixture) install(n int, flags ...string) claimcmd.InstallReport {
	m.t.Helper()
	r := m.runOn(0, installerRole, slices.Concat([]string{"claim", "install", "--output", "json"}, m.nodeFlags(n), flags)...)
	require.Equal(m.t, 0, r.code, r.stderr)

	var doc claimcmd.InstallReport
	require.NoError(m.t, json.Unmarshal([]byte(r.stdout), &doc), r.stdout)
	return doc
}

// execSQL runs statements on a node as superuser.
func (m *meshFixture) execSQL(node int, statements ...string) {
	m.t.Helper()
	m.dbs[node].Exec(m.t, statements...)
}

// queryString runs a single-value query on a node and returns the result as a string.
func (m *meshFixture) queryString(node int, sql string, args ...any) string {
	m.t.Helper()
	conn := m.dbs[node].Conn(m.t)
	var value string
	require.NoError(m.t, conn.QueryRow(context.Background(), "SELECT ("+sql+")::text", args...).Scan(&value), sql)
	require.NoError(m.t, conn.Close(context.Background()))
	return value
}

// acquire acquires a claim on a node with plain SQL, and returns the session and the ticket.
func (m *meshFixture) acquire(node int, key, holder string) (*pgx.Conn, int64) {
	m.t.Helper()
	conn := m.dbs[node].Conn(m.t)
	var ticket int64
	require.NoError(m.t, conn.QueryRow(context.Background(), "CALL bakery.acquire($1, $2)", key, holder).Scan(&ticket))
	return conn, ticket
}

// waitUntil polls done for up to a minute. It calls done on the test's goroutine, so done may use
// require and t.Fatal.
func waitUntil(t *testing.T, description string, done func() bool) {
	t.Helper()
	deadline := time.NewTimer(time.Minute)
	defer deadline.Stop()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()

	for !done() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("timed out after a minute waiting for: %s", description)
		}
	}
}

// TestClaimCommands_MeshLifecycle installs, operates and shrinks a three-node mesh from the command
// line, as an operator without superuser privileges would. Some of its steps are defined in
// claim_mesh_steps_test.go and claim_doctor_test.go.
func TestClaimCommands_MeshLifecycle(t *testing.T) {
	testenv.Integration(t)
	m := newMeshFixture(t)
	for _, step := range []struct {
		name string
		do   func(*testing.T, *meshFixture)
	}{
		{"install reports missing permissions", testInstallPermissions},
		{"a dry run changes nothing", testInstallDryRun},
		{"install adds nodes while a claim is held", testInstallAddsNodes},
		{"a second run changes nothing", testInstallIdempotent},
		{"install repairs altered replication settings", testInstallRepairs},
		{"the writer's grants are all needed", testWriterGrants},
		{"list, status and release", testListAndRelease},
		{"adopt and registry", testAdoptAndRegistry},
		{"doctor", testClaimDoctor},
		{"a dead node is removed and rejoins", testRemoveDeadNode},
		{"a live node is removed", testRemoveLiveNode},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			m.t = t
			step.do(t, m)
		}) {
			t.Fatalf("step %q failed, and later steps depend on it", step.name)
		}
	}

	m.t = t
	require.NotContains(t, m.output.String(), "the secret of", "no password is printed")
	require.NotContains(t, m.output.String(), url.QueryEscape(password(installerRole)))
	require.NotContains(t, m.output.String(), url.PathEscape(password(installerRole)))
}

func testInstallPermissions(t *testing.T, m *meshFixture) {
	m.execSQL(0, "CREATE ROLE "+installerRole+" LOGIN PASSWORD '"+password(installerRole)+"'")

	args := slices.Concat([]string{"claim", "install"}, m.nodeFlags(3))
	r := m.runOn(0, installerRole, args...)
	require.Equal(t, 2, r.code, r.stderr)
	remedies := []string{
		"GRANT pg_create_subscription TO installer;", "ALTER ROLE installer REPLICATION;",
		"ALTER ROLE installer CREATEROLE;", "GRANT pg_read_all_stats TO installer WITH ADMIN OPTION;",
	}
	for _, db := range m.dbs {
		remedies = append(remedies, "GRANT CREATE ON DATABASE "+db.Name+" TO installer;")
	}
	for _, remedy := range remedies {
		require.Contains(t, r.stderr, remedy)
	}
	for i := range m.dbs {
		require.Equal(t, "true", m.queryString(i, "SELECT to_regnamespace('bakery') IS NULL AND to_regrole('bakery_owner') IS NULL"))
	}

	for _, remedy := range remedies {
		m.execSQL(0, remedy)
	}
	noPassword := strings.Replace(m.env["N2_DSN"], ":"+url.UserPassword("", password(installerRole)).String()[1:], "", 1)
	m.env["NO_PASSWORD"] = noPassword
	r = m.runOn(0, installerRole, append(args, "--link", "n2=env:NO_PASSWORD")...)
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "the connection string to node n2 has no password")
	require.Equal(t, "true", m.queryString(0, "SELECT to_regnamespace('bakery') IS NULL"))
}

func testInstallDryRun(t *testing.T, m *meshFixture) {
	doc := m.install(3, "--dry-run")
	require.True(t, doc.DryRun)
	require.Equal(t, []string{"n1", "n2", "n3"}, doc.Added)
	require.EqualValues(t, 3, doc.Membership)

	changes := make([]string, 0, len(doc.Changes))
	for _, c := range doc.Changes {
		changes = append(changes, c.Node+": "+c.Text)
	}
	steps, err := bakery.Migrations()
	require.NoError(t, err)
	schema := fmt.Sprintf("create the roles bakery_owner and bakery_writer where they are missing, and schema bakery (version %d)", steps[len(steps)-1].Version)
	require.Equal(t, []string{
		"n1: " + schema, "n2: " + schema, "n3: " + schema,
		"n1: create mesh main with this node, publish its rows",
		"n2: join mesh main as membership version 2, publish its rows",
		"n1: let node n2 subscribe, subscribe to it, and add it as a peer",
		"n3: join mesh main as membership version 3, publish its rows",
		"n1: let node n3 subscribe, subscribe to it, and add it as a peer",
		"n2: let node n3 subscribe, subscribe to it, and add it as a peer",
	}, changes)

	for i := range m.dbs {
		require.Equal(t, "true", m.queryString(i, "SELECT to_regnamespace('bakery') IS NULL AND to_regrole('bakery_owner') IS NULL"))
	}
}

// testInstallAddsNodes starts from a single node with a held claim.
func testInstallAddsNodes(t *testing.T, m *meshFixture) {
	_, err := bakery.Install(t.Context(), bakery.Plan{Nodes: []bakery.Node{{Name: "n1", DSN: dsnForRole(t, m.dbs[0].DSN, installerRole)}}})
	require.NoError(t, err)
	session, ticket := m.acquire(0, `lake"s"."old"`, "old writer")

	planned := m.install(3, "--dry-run")

	doc := m.install(3)
	require.Empty(t, doc.Upgraded, "new nodes had no schema to upgrade")
	require.Equal(t, []string{"n2", "n3"}, doc.Added)
	require.EqualValues(t, 3, doc.Membership)
	require.Equal(t, planned.Added, doc.Added, "the result must match the dry run")
	require.Equal(t, planned.Upgraded, doc.Upgraded)
	require.Equal(t, planned.Membership, doc.Membership)

	var holding bool
	require.NoError(t, session.QueryRow(t.Context(), "SELECT bakery.holding($1)", ticket).Scan(&holding))
	require.True(t, holding, "the claim must survive the new nodes")
	blocked := m.runOn(2, "", "claim", "exec", "--no-catalog", "--claim-timeout", "1s", "--conflict-exit-code", "75", "s.old", "--", "true")
	require.Equal(t, 75, blocked.code, blocked.stderr)
	require.Contains(t, blocked.stderr, "old writer")

	_, err = session.Exec(t.Context(), "SELECT bakery.release($1, $2)", `lake"s"."old"`, ticket)
	require.NoError(t, err)
	require.NoError(t, session.Close(t.Context()))
	for i := range m.dbs {
		r := m.runOn(i, "", "claim", "exec", "--no-catalog", "--claim-timeout", "30s", "s.old", "--", "true")
		require.Equal(t, 0, r.code, r.stderr)
	}
}

func testInstallIdempotent(t *testing.T, m *meshFixture) {
	require.Empty(t, m.install(3, "--dry-run").Changes)
	r := m.runOn(0, installerRole, slices.Concat([]string{"claim", "install"}, m.nodeFlags(3))...)
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stdout, "all up to date")

	r = m.runOn(0, installerRole, slices.Concat([]string{"claim", "install"}, m.nodeFlags(2))...)
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "node n1 has the peer n3 (number 3), which is not listed")

	r = m.runOn(0, installerRole, slices.Concat([]string{"claim", "install", "--mesh", "other"}, m.nodeFlags(3))...)
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "belongs to mesh main, not other")
}

func testInstallRepairs(t *testing.T, m *meshFixture) {
	m.execSQL(1, "ALTER SUBSCRIPTION bakery_main_2_from_1 SET (synchronous_commit = off, origin = none)")
	m.execSQL(2, "ALTER PUBLICATION bakery DROP TABLE bakery.registry")
	repairs := []bakery.Change{
		{Node: "n3", Text: "update publication bakery"},
		{Node: "n2", Text: "alter the subscription to node n1: synchronous_commit = local, origin = any"},
	}
	require.Equal(t, repairs, m.install(3, "--dry-run").Changes)

	require.Equal(t, repairs, m.install(3).Changes)
	m.awaitHealthy()
	require.Empty(t, m.install(3, "--dry-run").Changes)
}
