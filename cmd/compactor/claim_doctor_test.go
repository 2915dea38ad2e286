package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/claimcmd"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/bakery"
)

// runDoctor runs claim doctor on all three nodes.
func (m *meshFixture) runDoctor(flags ...string) (code int, doc claimcmd.DoctorReport) {
	m.t.Helper()
	r := m.runOn(0, installerRole, slices.Concat([]string{"claim", "doctor", "--output", "json", "--timeout", "2s"}, m.nodeFlags(3), flags)...)
	require.NoError(m.t, json.Unmarshal([]byte(r.stdout), &doc), "%s %s", r.stdout, r.stderr)
	require.Len(m.t, doc.Nodes, 3)
	for i, n := range doc.Nodes {
		require.Equal(m.t, m.nodeName(i), n.Node)
	}
	return r.code, doc
}

// awaitHealthy waits until claim doctor reports no findings.
func (m *meshFixture) awaitHealthy() {
	m.t.Helper()
	var doc claimcmd.DoctorReport
	defer func() {
		if m.t.Failed() {
			m.t.Logf("last report: %+v", doc)
		}
	}()

	waitUntil(m.t, "a healthy mesh", func() bool {
		var code int
		code, doc = m.runDoctor()
		return code == 0 && doc.Healthy
	})
}

// meshFault is a problem that claim doctor must detect.
type meshFault struct {
	name string
	// inject holds the statements that cause the fault, by node index. They run as superuser.
	inject map[int][]string
	flags  []string
	// code is the expected exit code. findings lists the expected findings as "NODE CODE", and text
	// must appear in at least one finding.
	code     int
	findings []string
	text     string
	// repair holds the statements that undo the fault. If it is nil, the suggested remedies are used.
	repair map[int][]string
}

func meshFaults() []meshFault {
	return []meshFault{
		{
			name: "a subscription is missing", code: 2, findings: []string{"n2 subscription_missing", "n1 slot_inactive", "n2 no_response"},
			inject: map[int][]string{1: {
				"ALTER SUBSCRIPTION bakery_main_2_from_1 DISABLE", "ALTER SUBSCRIPTION bakery_main_2_from_1 SET (slot_name = NONE)",
				"DROP SUBSCRIPTION bakery_main_2_from_1",
			}},
		},
		{
			name: "a subscription is disabled and its slot keeps WAL", code: 2, flags: []string{"--max-retained", "4MiB"},
			findings: []string{"n2 subscription_disabled", "n1 slot_inactive", "n1 slot_retains", "n2 no_response"}, text: "MiB of WAL",
			inject: map[int][]string{
				1: {"ALTER SUBSCRIPTION bakery_main_2_from_1 DISABLE"},
				0: {"SELECT count(pg_logical_emit_message(false, 'test', repeat('x', 1000000))) FROM generate_series(1, 8)"},
			},
		},
		{
			name: "an apply worker fails", code: 2, findings: []string{"n2 subscription_errors", "n1 no_response"},
			inject: map[int][]string{
				1: {"ALTER TABLE bakery.hellos ADD CONSTRAINT broken CHECK (node <> 1) NOT VALID"},
				0: {"INSERT INTO bakery.hellos (node, id, table_name, pid) VALUES (1, -1000000, 'x', 1)"},
			},
			repair: map[int][]string{
				1: {"ALTER TABLE bakery.hellos DROP CONSTRAINT broken"},
				0: {"DELETE FROM bakery.hellos WHERE id = -1000000"},
			},
		},
		{
			name: "orphaned claims and acks", code: 3, findings: []string{"n1 orphan_claims", "n2 orphan_acks"},
			inject: map[int][]string{
				0: {"INSERT INTO bakery.claims (node, ticket, table_name, pid, holder) VALUES (1, 1, 'orphan', 1, 'nobody')"},
				1: {"INSERT INTO bakery.acks (acker, node, ticket) VALUES (2, 3, 99)"},
			},
		},
		{
			name: "a clock is behind", code: 3, findings: []string{"n1 clock", "n3 clock"}, text: "the clock of node n2 is off by -10m",
			inject: map[int][]string{1: {replaceClockSQL("clock_timestamp()", "(clock_timestamp() - interval '10 min')")}},
			repair: map[int][]string{1: {replaceClockSQL("(clock_timestamp() - interval '10 min')", "clock_timestamp()")}},
		},
		{
			name: "schema versions differ", code: 3, findings: []string{"n2 schema_version", "n1 schema_version", "n3 schema_version"}, text: "node n2 has schema version 99",
			inject: map[int][]string{1: {"INSERT INTO bakery.migrations (version, name) VALUES (99, 'of the future')"}},
			repair: map[int][]string{1: {"DELETE FROM bakery.migrations WHERE version = 99"}},
		},
		{
			name: "membership versions differ", code: 2, findings: []string{"n1 membership", "n2 membership", "n3 membership"}, text: "has membership version",
			inject: map[int][]string{1: {"UPDATE bakery.self SET membership = membership + 1"}},
			repair: map[int][]string{1: {"UPDATE bakery.self SET membership = membership - 1"}},
		},
		{
			name: "a setting adds latency", code: 3, findings: []string{"n1 setting", "n2 setting", "n3 setting"}, text: "wal_retrieve_retry_interval is 5000",
			inject: map[int][]string{0: {"ALTER SYSTEM SET wal_retrieve_retry_interval = '5s'", "SELECT pg_reload_conf()"}},
		},
		{
			name: "a database setting leaks into sessions", code: 2, findings: []string{"n3 setting_leaks"}, text: "default_transaction_isolation=serializable",
			inject: map[int][]string{2: {"DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_isolation = serializable', current_database()); END $$"}},
		},
		{
			name: "the heartbeats cannot be read", code: 2, findings: []string{"n1 stats"}, text: "no claim can be acquired",
			inject: map[int][]string{0: {"REVOKE pg_read_all_stats FROM bakery_owner GRANTED BY " + installerRole}},
			repair: map[int][]string{0: {"SET ROLE " + installerRole + "; GRANT pg_read_all_stats TO bakery_owner"}},
		},
		{
			name: "a node is being removed", code: 2, findings: []string{"n3 state"}, text: "takes no claims",
			inject: map[int][]string{2: {"UPDATE bakery.self SET state = 'leaving'"}},
			repair: map[int][]string{2: {"UPDATE bakery.self SET state = 'active'"}},
		},
		{
			name: "a publication includes extra operations", code: 2, findings: []string{"n2 publication"},
			inject: map[int][]string{1: {"ALTER PUBLICATION bakery SET (publish = 'insert, update, delete, truncate')"}},
		},
	}
}

// replaceClockSQL returns a statement that replaces the clock expression in bakery._answer.
func replaceClockSQL(oldExpr, newExpr string) string {
	quote := func(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
	return "DO $outer$ BEGIN EXECUTE replace(pg_get_functiondef('bakery._answer(integer,bigint,bigint,text)'::regprocedure), " +
		quote(oldExpr) + ", " + quote(newExpr) + "); END $outer$"
}

// testClaimDoctor injects each fault into a healthy mesh, waits for claim doctor to report it,
// repairs it, and waits for the mesh to recover.
func testClaimDoctor(t *testing.T, m *meshFixture) {
	m.awaitHealthy()
	for _, fault := range meshFaults() {
		t.Run(fault.name, func(t *testing.T) {
			m.t = t
			for _, node := range []int{0, 1, 2} {
				m.execSQL(node, fault.inject[node]...)
			}

			var code int
			var doc claimcmd.DoctorReport
			defer func() {
				if t.Failed() {
					t.Logf("exit %d, last report: %+v", code, doc)
				}
			}()
			waitUntil(t, "the expected findings", func() bool {
				code, doc = m.runDoctor(fault.flags...)
				return fault.isReported(code, doc)
			})

			for _, node := range []int{0, 1, 2} {
				m.execSQL(node, fault.repair[node]...)
			}
			if fault.repair == nil {
				m.applyRemedies(doc)
			}
			m.awaitHealthy()
		})
	}

	m.t = t
	testDoctorPooler(t, m)
	testDoctorUnreachableNode(t, m)
}

func (mf meshFault) isReported(code int, doc claimcmd.DoctorReport) bool {
	var found, messages []string
	for _, n := range doc.Nodes {
		for _, f := range n.Findings {
			found, messages = append(found, n.Node+" "+f.Code), append(messages, f.Text)
		}
	}

	return code == mf.code && !slices.ContainsFunc(mf.findings, func(f string) bool { return !slices.Contains(found, f) }) &&
		strings.Contains(strings.Join(messages, "\n"), mf.text)
}

// applyRemedies runs the SQL statements or the claim install command that the findings suggest.
func (m *meshFixture) applyRemedies(doc claimcmd.DoctorReport) {
	m.t.Helper()
	for i, n := range doc.Nodes {
		for _, f := range n.Findings {
			switch {
			case strings.HasPrefix(f.Remedy, "compactor claim install"):
				m.install(3)
			case strings.HasSuffix(f.Remedy, ";"):
				for _, statement := range strings.Split(strings.TrimSuffix(f.Remedy, ";"), "; ") {
					m.execSQL(i, statement)
				}
			}
		}
	}
}

func testDoctorPooler(t *testing.T, m *meshFixture) {
	pooled := testenv.PgBouncer(t, m.dbs[0], "session")
	r := m.runWithDSN(pooled, "claim", "doctor", "--claim-pooler", "session")
	require.Zero(t, r.code, r.stdout+r.stderr)

	r = m.runWithDSN(pooled, "claim", "doctor", "--output", "json")
	require.Equal(t, 2, r.code, r.stderr)

	var doc claimcmd.DoctorReport
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
	require.Len(t, doc.Nodes, 1)
	require.Len(t, doc.Nodes[0].Findings, 1)
	require.Equal(t, bakery.Finding{
		Severity: bakery.Error, Code: "pooler", Node: bakery.LocalNode,
		Remedy: "connect directly, or set claim.pooler to session if the pooler runs in session mode.",
		Text:   "connection pooler detected; claims need a dedicated session",
	}, doc.Nodes[0].Findings[0])
}

// testDoctorUnreachableNode verifies that an unreachable node does not prevent checking the others.
func testDoctorUnreachableNode(t *testing.T, m *meshFixture) {
	m.env["GONE"] = "postgres://nobody@127.0.0.1:1/none"
	r := m.runOn(0, installerRole, "claim", "doctor", "--peer", "gone=env:GONE", "--peer", "n2=env:N2_DSN")
	require.Equal(t, 1, r.code, r.stderr)
	require.Contains(t, r.stdout, "node gone\n  failed   bakery: connect to node gone:")
	require.Equal(t, 2, strings.Count(r.stdout, "no problems found"), r.stdout)
}
