package bakery

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Severity says how serious a [Finding] is: [Error] or [Warning].
type Severity string

// An Error makes claims unavailable or unsafe. A Warning does neither, but may cost time or disk space.
const (
	Error   Severity = "error"
	Warning Severity = "warning"
)

// Finding describes a problem on a node and how to fix it.
type Finding struct {
	Severity Severity `json:"severity"`
	// Code is a machine-readable category, such as "setting" or "slot_inactive".
	Code string `json:"code"`
	// Node is the name of the node that was checked.
	Node string `json:"node"`
	// Text describes the problem. Remedy gives the commands that fix it.
	Text   string `json:"text"`
	Remedy string `json:"remedy"`
}

// String formats the finding on one line.
func (f Finding) String() string {
	return fmt.Sprintf("%s: node %s: %s; to fix: %s", f.Severity, f.Node, f.Text, f.Remedy)
}

// CheckError is the error of an operation that did not start, because a node failed the checks that precede it.
// Findings lists the problems and how to fix them. Nothing was changed, except in one case: if a writer arrives just as
// [Install] is about to change the window, the schema may already have been created or upgraded.
type CheckError struct{ Findings []Finding }

// Error lists the findings, one per line.
func (e *CheckError) Error() string {
	lines := make([]string, 0, len(e.Findings)+1)
	lines = append(lines, "nothing was changed:")
	for _, f := range e.Findings {
		lines = append(lines, f.String())
	}
	return strings.Join(lines, "\n")
}

// settingRule is a requirement or recommendation for one numeric PostgreSQL setting of a node.
type settingRule struct {
	name       string
	isViolated func(value int64) bool // The value is in the setting's own unit, as in pg_settings.
	want       string                 // The value that the finding recommends, which may exceed the minimum.
	restart    bool                   // Changing the setting requires a server restart.
	severity   Severity
	reason     string // Why the setting matters, for the finding's text.
}

// settingRules returns the rules for the PostgreSQL settings of a node with the given number of peers. version is the
// node's server_version_num, such as 180000. With 2 peers, for example, max_wal_senders must be at least 4, and a
// finding recommends 10.
func settingRules(peers, version int) []settingRule {
	links := int64(peers)
	below := func(n int64) func(int64) bool { return func(v int64) bool { return v < n } }
	above := func(n int64) func(int64) bool { return func(v int64) bool { return v > n || v < 0 } }
	rules := []settingRule{
		{"max_wal_senders", below(2 * links), fmt.Sprint(max(10, 4*links)), true, Error, "each peer needs one, plus one during the initial sync"},
		{"max_replication_slots", below(2 * links), fmt.Sprint(max(10, 4*links)), true, Error, "each peer needs one, plus one during the initial sync"},
		{"max_logical_replication_workers", below(links + 1), fmt.Sprint(max(4, 2*links+2)), true, Error, "each subscription needs one, plus one during the initial sync"},
		{"max_worker_processes", below(links + 2), fmt.Sprint(max(8, 2*links+6)), true, Error, "replication workers count toward this limit"},
		{"wal_retrieve_retry_interval", above(1000), "500ms", false, Warning, "it delays the restart of a failed apply worker"},
		{"wal_receiver_status_interval", above(2), "1s", false, Warning, "it is the heartbeat interval of an idle node"},
		{"max_slot_wal_keep_size", below(0), "8GB", false, Warning, "without it the slot of a dead peer keeps WAL until the disk is full"},
	}
	if version >= 180000 {
		rules = append(rules, settingRule{"max_active_replication_origins", below(2 * links), fmt.Sprint(max(10, 4*links)), true, Error,
			"each subscription needs one, plus one during the initial sync"})
	}
	return rules
}

// checkSettings returns a finding for each PostgreSQL setting of the node that is unsuitable for a mesh in which it has
// the given number of peers. A node without peers does not replicate, so its replication settings do not matter. An
// error means that the settings could not be read.
func (m *member) checkSettings(ctx context.Context, peers int) ([]Finding, error) {
	var findings []Finding
	add := func(s Severity, message, name, value string, restart bool) {
		nextStep := "SELECT pg_reload_conf();"
		if restart {
			nextStep = "then restart the server."
		}
		findings = append(findings, Finding{Severity: s, Code: "setting", Node: m.Name, Text: message,
			Remedy: fmt.Sprintf("ALTER SYSTEM SET %s = '%s'; %s", name, value, nextStep)})
	}

	var level string
	if err := m.queryRow(ctx, "read wal_level", []any{&level}, "SELECT current_setting('wal_level')"); err != nil {
		return nil, err
	}
	if level != "logical" && peers > 0 {
		add(Error, "wal_level is "+level+", the mesh needs logical", "wal_level", "logical", true)
	}

	for _, rule := range settingRules(peers, m.version) {
		var value int64
		err := m.queryRow(ctx, "read "+rule.name, []any{&value}, "SELECT setting::bigint FROM pg_settings WHERE name = $1", rule.name)
		if err != nil {
			return nil, err
		}
		if peers > 0 && rule.isViolated(value) {
			add(rule.severity, fmt.Sprintf("%s is %d, recommended %s: %s", rule.name, value, rule.want, rule.reason), rule.name, rule.want, rule.restart)
		}
	}

	inherited, err := m.checkInheritedSettings(ctx)
	return append(findings, inherited...), err
}

// checkInheritedSettings returns a finding for each server, database or role default that would keep the node from
// responding to its peers, such as default_transaction_read_only=on. The responses are written by triggers in
// PostgreSQL's replication apply workers, which inherit those defaults.
func (m *member) checkInheritedSettings(ctx context.Context) ([]Finding, error) {
	const query = `SELECT CASE WHEN d.setdatabase = 0 THEN 'ROLE ' || coalesce(quote_ident(r.rolname), 'ALL')
            WHEN d.setrole = 0 THEN format('DATABASE %I', current_database())
            ELSE format('ROLE %I IN DATABASE %I', r.rolname, current_database()) END,
       'RESET ' || split_part(s.line, '=', 1), s.line
  FROM pg_db_role_setting d CROSS JOIN LATERAL unnest(d.setconfig) AS s (line) LEFT JOIN pg_roles r ON r.oid = d.setrole
 WHERE (d.setdatabase = 0 OR d.setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database()))
   AND (r.rolname IS NULL OR r.rolname = current_user OR r.rolname = 'bakery_owner')
   AND ((s.line LIKE 'default_transaction_isolation=%' AND s.line <> 'default_transaction_isolation=read committed')
     OR s.line IN ('default_transaction_read_only=on', 'default_transaction_read_only=true', 'session_replication_role=replica'))
UNION ALL SELECT format('DATABASE %I', current_database()), format('SET %s TO %L', name, boot_val), name || '=' || setting FROM pg_settings
 WHERE name IN ('default_transaction_isolation', 'default_transaction_read_only') AND setting <> boot_val AND source IN ('configuration file', 'command line')`
	rows, _ := m.conn.Query(ctx, query) // ForEachRow returns the error.

	var findings []Finding
	var scope, fix, line string
	_, err := pgx.ForEachRow(rows, []any{&scope, &fix, &line}, func() error {
		findings = append(findings, Finding{Severity: Error, Code: "setting_leaks", Node: m.Name,
			Text:   line + " is inherited by the apply workers and prevents them from responding",
			Remedy: fmt.Sprintf("ALTER %s %s;", scope, fix)})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read settings of roles and database on node %s: %w", m.Name, err)
	}
	return findings, nil
}
