package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/claimcmd"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
)

// writerRole is an application role whose only privilege is membership in bakery_writer.
const writerRole = "app"

// testWriterGrants revokes each privilege of bakery_writer in turn. compactor must fail before it
// changes anything, and print the statement that restores the privilege.
func testWriterGrants(t *testing.T, m *meshFixture) {
	m.execSQL(0, "CREATE ROLE "+writerRole+" LOGIN PASSWORD '"+password(writerRole)+"'", "GRANT bakery_writer TO "+writerRole)
	exec := []string{"claim", "exec", "--no-catalog", "--claim-timeout", "30s", "s.t", "--", "true"}
	commands := map[string][]string{
		"bakery.status(text)": {"claim", "list"}, "bakery.registered()": {"claim", "registry"},
		"bakery.register(bigint,text)": {"claim", "adopt", "--no-catalog", "s.t"},
		// Only plain SQL writers call these routines. They get PostgreSQL's own permission error.
		"bakery.keep(bigint)": nil, "bakery.acquire(text,text,bigint,interval)": nil,
	}

	var granted []string
	require.NoError(t, json.Unmarshal([]byte(m.queryString(0, `SELECT json_agg(p.oid::regprocedure::text ORDER BY 1) FROM pg_proc p
		JOIN pg_namespace n ON n.oid = p.pronamespace, aclexplode(p.proacl) a WHERE n.nspname = 'bakery' AND a.grantee = 'bakery_writer'::regrole`)), &granted))
	require.Len(t, granted, 18)

	for _, command := range [][]string{exec, {"claim", "list"}, {"claim", "registry"}} {
		r := m.runOn(0, writerRole, command...)
		require.Equal(t, 0, r.code, r.stderr)
	}

	for _, function := range granted {
		command, hasCommand := commands[function]
		if !hasCommand {
			command = exec
		}
		kind := "FUNCTION"
		if strings.HasPrefix(function, "bakery.acquire") {
			kind = "PROCEDURE"
		}

		m.execSQL(0, fmt.Sprintf("REVOKE EXECUTE ON %s %s FROM bakery_writer", kind, function))
		if command == nil {
			conn, err := pgx.Connect(t.Context(), dsnForRole(t, m.dbs[0].DSN, writerRole))
			require.NoError(t, err)
			call := map[string]string{"FUNCTION": "SELECT bakery.keep(1)", "PROCEDURE": "CALL bakery.acquire('t', 'w')"}[kind]
			_, err = conn.Exec(t.Context(), call)
			require.ErrorContains(t, err, "permission denied for "+strings.ToLower(kind))
			require.NoError(t, conn.Close(t.Context()))
		} else {
			r := m.runOn(0, writerRole, command...)
			require.Equal(t, map[bool]int{true: 125, false: 2}[command[1] == "exec"], r.code, "%s: %s", function, r.stderr)
			grant := "GRANT EXECUTE ON FUNCTION " + strings.ReplaceAll(function, ",", ", ") + " TO bakery_writer"
			require.Contains(t, r.stderr, grant, "%s: %s", function, r.stderr)
		}

		m.execSQL(0, fmt.Sprintf("GRANT EXECUTE ON %s %s TO bakery_writer", kind, function))
	}

	for revoke, c := range map[string]struct{ grant, wantOutput string }{
		"REVOKE bakery_writer FROM " + writerRole:                      {"GRANT bakery_writer TO " + writerRole, `GRANT bakery_writer TO "app"`},
		"REVOKE USAGE ON SCHEMA bakery FROM bakery_writer":             {"GRANT USAGE ON SCHEMA bakery TO bakery_writer", "GRANT USAGE ON SCHEMA bakery TO bakery_writer"},
		"REVOKE CONNECT ON DATABASE " + m.dbs[0].Name + " FROM PUBLIC": {"GRANT CONNECT ON DATABASE " + m.dbs[0].Name + " TO PUBLIC", "grant CONNECT on the database"},
		"REVOKE pg_read_all_stats FROM bakery_owner GRANTED BY " + installerRole: {
			"SET ROLE " + installerRole + "; GRANT pg_read_all_stats TO bakery_owner", "GRANT pg_read_all_stats TO bakery_owner",
		},
	} {
		m.execSQL(0, revoke)
		r := m.runOn(0, writerRole, exec...)
		require.Equal(t, 125, r.code, "%s: %s", revoke, r.stderr)
		require.Contains(t, r.stderr, c.wantOutput, revoke)
		r = m.runOn(0, writerRole, "claim", "release", "--force", "1")
		require.Equal(t, 2, r.code, "%s: %s", revoke, r.stderr)
		m.execSQL(0, c.grant)
	}

	r := m.runOn(0, writerRole, "claim", "release", "--force", "--yes", "1")
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, `GRANT bakery_owner TO "app"`)

	r = m.runOn(0, writerRole, "claim", "doctor")
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stdout, `GRANT bakery_owner TO "app";`)

	r = m.runOn(0, writerRole, exec...)
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "0", m.queryString(0, "SELECT count(*) FROM bakery.claims"), "failed commands must not leave a claim behind")
}

// claimedTableDoc is a table's entry in the JSON output of claim list and claim status.
type claimedTableDoc struct {
	Key     string        `json:"key"`
	Holder  *claimantDoc  `json:"holder"`
	Waiters []claimantDoc `json:"waiters"`
}

type claimantDoc struct {
	Name    string             `json:"name"`
	PID     int                `json:"server_process"`
	Node    string             `json:"node"`
	Ticket  string             `json:"ticket"`
	Seconds float64            `json:"seconds"`
	Detail  string             `json:"detail"`
	Missing []claim.MissingAck `json:"missing_acks"`
}

// claimedTables runs a command as writerRole and returns the tables in its JSON output.
func (m *meshFixture) claimedTables(node int, args ...string) []claimedTableDoc {
	m.t.Helper()
	r := m.runOn(node, writerRole, append(args, "--output", "json")...)
	require.Equal(m.t, 0, r.code, r.stderr)
	var doc struct {
		Tables []claimedTableDoc `json:"tables"`
	}
	require.NoError(m.t, json.Unmarshal([]byte(r.stdout), &doc), r.stdout)
	return doc.Tables
}

// stableFields returns p without the fields that vary between runs.
func stableFields(p claimantDoc) claimantDoc {
	p.PID, p.Seconds = 0, 0
	return p
}

func testListAndRelease(t *testing.T, m *meshFixture) {
	require.Empty(t, m.claimedTables(0, "claim", "list"))
	require.Equal(t, "no table has a claim\n", m.runOn(0, writerRole, "claim", "list").stdout)

	const key, other = `lake"s"."held"`, `lake"s"."other"`
	holder, ticket := m.acquire(0, key, "compactor@one")
	second, otherTicket := m.acquire(1, other, "loader@two")
	waiter := m.dbs[1].Conn(t)
	var waiterTicket int64
	require.NoError(t, waiter.QueryRow(t.Context(), "SELECT bakery.claim($1, 'writer@two')", key).Scan(&waiterTicket))
	heldTicket := fmt.Sprint(ticket)
	missingAcks := []claim.MissingAck{{Node: "n1", Reason: "ticket " + heldTicket + " of compactor@one is ahead"}}

	var all []claimedTableDoc
	waitUntil(t, "all claims to replicate to node 3", func() bool {
		all = m.claimedTables(2, "claim", "list")
		return len(all) == 2 && all[0].Holder != nil && all[1].Holder != nil && len(all[0].Waiters) == 1 && len(all[0].Waiters[0].Missing) == 1
	})
	require.Positive(t, all[0].Holder.Seconds)
	require.Equal(t, []string{key, other}, []string{all[0].Key, all[1].Key})
	require.Equal(t, claimantDoc{Name: "compactor@one", Node: "n1", Ticket: heldTicket}, stableFields(*all[0].Holder))
	require.Equal(t, claimantDoc{
		Name: "writer@two", Node: "n2", Ticket: fmt.Sprint(waiterTicket), Missing: missingAcks,
		Detail: "no ack yet from n1 (" + missingAcks[0].Reason + ")",
	}, stableFields(all[0].Waiters[0]))
	require.Equal(t, claimantDoc{Name: "loader@two", Node: "n2", Ticket: fmt.Sprint(otherTicket)}, stableFields(*all[1].Holder))

	status := m.claimedTables(2, "claim", "status", "--no-catalog", "s.held")
	require.Len(t, status, 1)
	require.Equal(t, stableFields(*all[0].Holder), stableFields(*status[0].Holder))
	require.Equal(t, stableFields(all[0].Waiters[0]), stableFields(status[0].Waiters[0]))

	out := m.runOn(2, writerRole, "claim", "list").stdout
	require.Contains(t, out, key)
	require.Contains(t, out, "no ack yet from n1 (ticket "+heldTicket+" of compactor@one is ahead)")

	release := []string{"claim", "release", "--force", heldTicket, "--output", "json"}
	r := m.runOn(1, installerRole, release...)
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "belongs to node n1: release it there")

	r = m.runOn(0, installerRole, release...)
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "If its commit arrives after another writer acquires")
	require.Contains(t, r.stderr, "compactor@one (node n1, server process "+fmt.Sprint(holder.PgConn().PID())+") holds "+key)
	require.Contains(t, r.stderr, "use --yes")
	var holding bool
	require.NoError(t, holder.QueryRow(t.Context(), "SELECT bakery.holding($1)", ticket).Scan(&holding))
	require.True(t, holding, "the claim must not be released without confirmation")

	for _, invalidArgs := range [][]string{{"claim", "release", heldTicket}, {"claim", "release", "--force"}, {"claim", "release", "--force", "x"}, {"claim", "release", "--force", "7"}} {
		require.Equal(t, 2, m.runOn(0, installerRole, invalidArgs...).code, invalidArgs)
	}

	r = m.runOn(0, installerRole, append(release, "--yes")...)
	require.Equal(t, 0, r.code, r.stderr)
	var doc claimcmd.ReleaseReport
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
	require.Equal(t, claimcmd.ReleaseReport{Table: key, Ticket: heldTicket, Holder: "compactor@one", PID: int(holder.PgConn().PID()), Released: true}, doc)
	require.NoError(t, holder.QueryRow(t.Context(), "SELECT bakery.holding($1)", ticket).Scan(&holding))
	require.False(t, holding)

	waitUntil(t, "the waiter to acquire the claim", func() bool {
		var entered bool
		require.NoError(t, waiter.QueryRow(t.Context(), "SELECT bakery.enter($1)", waiterTicket).Scan(&entered))
		return entered
	})
	_, err := waiter.Exec(t.Context(), "SELECT bakery.release($1, $2)", key, waiterTicket)
	require.NoError(t, err)
	_, err = second.Exec(t.Context(), "SELECT bakery.release($1, $2)", other, otherTicket)
	require.NoError(t, err)
}

func testAdoptAndRegistry(t *testing.T, m *meshFixture) {
	r := m.runOn(0, writerRole, "claim", "adopt", "--no-catalog", "--output", "json", "s.events")
	require.Equal(t, 0, r.code, r.stderr)
	var first, second claimcmd.AdoptReport
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &first))
	require.Equal(t, claimcmd.AdoptReport{Table: "s.events", Key: `lake"s"."events"`, Relation: "s.events", New: true}, first)

	r = m.runOn(1, writerRole, "claim", "adopt", "--no-catalog", "--output", "json", "s.events")
	require.Equal(t, 0, r.code, r.stderr)
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &second))
	require.Equal(t, claimcmd.AdoptReport{Table: "s.events", Key: `lake"s"."events"`, Relation: "s.events"}, second, "node 2 must see the registration made on node 1")

	r = m.runOn(2, writerRole, "claim", "adopt", "--no-catalog", "--relation", "public.other", "s.events")
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "already registered as s.events")

	r = m.runOn(2, writerRole, "claim", "adopt", "--no-catalog", "--relation", "public.clicks", "s.clicks")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, `lake"s"."clicks" is registered as public.clicks`+"\n", r.stdout)

	for i := range m.dbs {
		var doc struct{ Tables []bakery.Registration }
		waitUntil(t, "the registry to replicate", func() bool {
			r := m.runOn(i, writerRole, "claim", "registry", "--output", "json")
			require.Equal(t, 0, r.code, r.stderr)
			require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
			return len(doc.Tables) == 2
		})

		for j := range doc.Tables {
			require.False(t, doc.Tables[j].RegisteredAt.IsZero())
			doc.Tables[j].RegisteredAt = doc.Tables[0].RegisteredAt
		}
		at := doc.Tables[0].RegisteredAt
		require.Equal(t, []bakery.Registration{
			{Table: `lake"s"."clicks"`, Relation: "public.clicks", NodeName: "n3", RegisteredAt: at},
			{Table: `lake"s"."events"`, Relation: "s.events", NodeName: "n1", RegisteredAt: at},
		}, doc.Tables)
	}

	require.Contains(t, m.runOn(0, writerRole, "claim", "registry").stdout, "public.clicks")
}

// testRemoveDeadNode removes node 3 without connecting to it, which requires confirmation. The node
// can rejoin only after it has been uninstalled.
func testRemoveDeadNode(t *testing.T, m *meshFixture) {
	remove := slices.Concat([]string{"claim", "install", "--remove", "n3"}, m.nodeFlags(2))
	var doc claimcmd.InstallReport
	r := m.runOn(0, installerRole, append(remove, "--dry-run", "--output", "json")...)
	require.Equal(t, 0, r.code, r.stderr)
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
	drop := "drop the subscription to node n3, its replication slot, and its rows"
	require.Equal(t, []string{"n1 remove node n3 from the peer list", "n1 " + drop, "n2 remove node n3 from the peer list", "n2 " + drop, "n1 take over 1 registration of node n3"},
		describeChanges(doc))

	r = m.runOn(0, installerRole, remove...)
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "If it is still running, its writers may hold a claim")
	require.Equal(t, "2", m.queryString(0, "SELECT count(*) FROM bakery.peers"), "the node must not be removed without confirmation")

	r = m.runOn(0, installerRole, append(remove, "--yes")...)
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "1", m.queryString(0, "SELECT count(*) FROM bakery.peers"))

	r = m.runOn(0, writerRole, "claim", "exec", "--no-catalog", "--claim-timeout", "30s", "s.t", "--", "true")
	require.Equal(t, 0, r.code, "the remaining nodes must keep working: %s", r.stderr)

	r = m.runOn(2, installerRole, "claim", "uninstall", "--yes")
	require.Equal(t, 2, r.code, "node 3 still considers itself a member: %s", r.stderr)
	r = m.runOn(2, installerRole, "claim", "uninstall", "--force")
	require.Equal(t, 2, r.code, "--force must require confirmation: %s", r.stderr)
	require.Equal(t, "true", m.queryString(2, "SELECT to_regnamespace('bakery') IS NOT NULL"))

	r = m.runOn(2, installerRole, "claim", "uninstall", "--force", "--yes")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "true", m.queryString(2, "SELECT to_regnamespace('bakery') IS NULL"))

	require.Equal(t, []string{"n3"}, m.install(3).Added)
	m.awaitHealthy()
}

func describeChanges(doc claimcmd.InstallReport) []string {
	var out []string
	for _, c := range doc.Changes {
		out = append(out, c.Node+" "+c.Text)
	}
	return out
}

func testRemoveLiveNode(t *testing.T, m *meshFixture) {
	remove := slices.Concat([]string{"claim", "install", "--remove", "n3"}, m.nodeFlags(3))
	r := m.runOn(0, installerRole, append(remove, "--output", "json")...)
	require.Equal(t, 0, r.code, r.stderr)
	var doc claimcmd.InstallReport
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
	require.Equal(t, "n3", doc.Removed)
	require.EqualValues(t, 6, doc.Membership, "each node addition and removal must increment the membership version")

	r = m.runOn(2, writerRole, "claim", "exec", "--no-catalog", "s.t", "--", "true")
	require.Equal(t, 125, r.code, r.stderr)
	require.Contains(t, r.stderr, "not an active node")

	r = m.runOn(2, installerRole, "claim", "uninstall", "--yes", "--output", "json")
	require.Equal(t, 0, r.code, r.stderr)
	require.JSONEq(t, `{"uninstalled": true}`, r.stdout)

	r = m.runOn(0, installerRole, slices.Concat([]string{"claim", "install", "--remove", "n9"}, m.nodeFlags(2))...)
	require.Equal(t, 2, r.code, r.stderr)
	require.Contains(t, r.stderr, "it is not a peer of any member")

	r = m.runOn(0, writerRole, "claim", "exec", "--no-catalog", "--claim-timeout", "30s", "s.t", "--", "true")
	require.Equal(t, 0, r.code, r.stderr)
}
