package bakery

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// privileges describes what the role that runs Install is allowed to do on one node.
type privileges struct {
	// canSubscribe, canCreate and canReplicate are true if the role can create subscriptions, objects in the database,
	// and replication slots.
	superuser, canSubscribe, canCreate, canReplicate bool
	// canOwn is true if the role can act as bakery_owner, or can create or grant itself that role.
	canOwn bool
	// canReadStats is true if bakery_owner has pg_read_all_stats, or if the role can grant it. The protocol needs that
	// privilege to see whether the peers are alive.
	canReadStats bool
	// otherOwner names a role that owns the publication or a subscription and whose privileges the
	// installing role lacks. It is empty if there is none.
	otherOwner string
	standby    bool   // The server is in recovery.
	role, db   string // The current role and database, quoted for use in SQL.
}

// privilegesSQL reads what the current role may do on a node, for the fields of the type privileges. The role needs
// CREATEROLE only if bakery_owner or bakery_writer does not exist yet. Otherwise it must be a member of bakery_owner.
// ADMIN OPTION alone is enough, because the role can then grant itself SET and INHERIT.
const privilegesSQL = `
SELECT r.rolsuper, CASE WHEN to_regrole('pg_create_subscription') IS NULL THEN r.rolsuper ELSE pg_has_role('pg_create_subscription', 'USAGE') END,
       has_database_privilege(current_database(), 'CREATE'), r.rolreplication,
       CASE WHEN to_regrole('bakery_owner') IS NULL OR to_regrole('bakery_writer') IS NULL THEN r.rolcreaterole
            ELSE pg_has_role('bakery_owner', 'MEMBER') END,
       r.rolsuper OR coalesce(pg_has_role(to_regrole('bakery_owner'), 'pg_read_all_stats', 'USAGE'), false)
         OR EXISTS (SELECT FROM pg_auth_members a WHERE a.member = r.oid AND a.admin_option AND a.roleid = 'pg_read_all_stats'::regrole),
       coalesce((SELECT min(k.owner::regrole::text) FROM (
         SELECT pubowner AS owner FROM pg_publication WHERE pubname = 'bakery' UNION ALL
         SELECT subowner FROM pg_subscription
          WHERE subname LIKE 'bakery\_%' AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())) k
          WHERE NOT pg_has_role(k.owner, 'USAGE')), ''),
       pg_is_in_recovery(), quote_ident(current_user), quote_ident(current_database())
  FROM pg_roles r WHERE r.rolname = current_user`

// checkPrivileges returns a finding for each privilege that a role lacks on the node. It checks the role that runs
// Install, and the role with which the peers connect. It also reports a server that is too old or a standby, and sets
// m.superuser.
func (m *member) checkPrivileges(ctx context.Context) ([]Finding, error) {
	var r privileges
	err := m.queryRow(ctx, "read privileges", []any{&r.superuser, &r.canSubscribe, &r.canCreate, &r.canReplicate, &r.canOwn, &r.canReadStats, &r.otherOwner, &r.standby, &r.role, &r.db}, privilegesSQL)
	if err != nil {
		return nil, err
	}
	m.superuser = r.superuser

	findings := r.missing(m.version)
	if user := dsnUser(m.PeerDSN); user != "" {
		var exists, replicates bool
		err := m.queryRow(ctx, "read role "+user, []any{&exists, &replicates},
			"SELECT count(*) > 0, coalesce(bool_or(rolcanlogin AND (rolsuper OR rolreplication)), false) FROM pg_roles WHERE rolname = $1", user)
		if err != nil {
			return nil, err
		}
		if !exists || !replicates {
			findings = append(findings, Finding{Code: "link_role", Text: fmt.Sprintf("the other nodes log in as %q, which may not replicate", user),
				Remedy: fmt.Sprintf("ALTER ROLE %q LOGIN REPLICATION; (create it if it does not exist)", user)})
		}
	}

	for i := range findings {
		findings[i].Node = m.Name
		findings[i].Severity = Error
	}
	return findings, nil
}

// missing returns a finding for each requirement of Install that the role or its server does not meet, with the
// statement that fixes it. version is the server_version_num. The caller sets the findings' Node and Severity.
func (p privileges) missing(version int) []Finding {
	var findings []Finding
	add := func(code, message, remedy string) {
		findings = append(findings, Finding{Code: code, Text: message, Remedy: remedy})
	}

	if version < 150000 {
		add("version", fmt.Sprintf("PostgreSQL %d has no row filters", version/10000), "upgrade to PostgreSQL 15 or later.")
	}
	if p.standby {
		add("standby", "the server is a standby", "connect to the primary.")
	}
	if p.superuser {
		return findings
	}
	if version < 160000 {
		add("privileges", "role "+p.role+" is not a superuser, and before PostgreSQL 16 only a superuser may create subscriptions", "install as a superuser.")
		return findings
	}

	for _, need := range []struct {
		has          bool
		text, remedy string
	}{
		{p.canSubscribe, "create subscriptions", "GRANT pg_create_subscription TO " + p.role + ";"},
		{p.canCreate, "create in database " + p.db, "GRANT CREATE ON DATABASE " + p.db + " TO " + p.role + ";"},
		{p.canReplicate, "create replication slots", "ALTER ROLE " + p.role + " REPLICATION;"},
		{p.canOwn, "create the roles bakery_owner and bakery_writer, or act as them", "ALTER ROLE " + p.role + " CREATEROLE; or, if they exist: GRANT bakery_owner TO " + p.role + ";"},
		{p.canReadStats, "grant pg_read_all_stats", "GRANT pg_read_all_stats TO " + p.role + " WITH ADMIN OPTION;"},
	} {
		if !need.has {
			add("privileges", "role "+p.role+" may not "+need.text, need.remedy)
		}
	}
	if p.otherOwner != "" {
		add("privileges", "publication and subscriptions belong to role "+p.otherOwner, "install as "+p.otherOwner+", or: GRANT "+p.otherOwner+" TO "+p.role+";")
	}
	return findings
}

// checkLinkPasswords returns a finding for each subscription that PostgreSQL would reject for lack of a password. If
// the subscription's owner is not a superuser, the peer's connection string must itself contain the password.
// checkPrivileges must have run on every node, because it finds out who is a superuser.
func (in *installer) checkLinkPasswords() []Finding {
	var findings []Finding
	for _, to := range in.members {
		for _, from := range in.members {
			if to != from && !to.superuser && !dsnHasKeyword(from.PeerDSN, "password") {
				findings = append(findings, Finding{Severity: Error, Code: "link_password", Node: to.Name,
					Text:   "the connection string to node " + from.Name + " has no password, which a non-superuser subscription requires",
					Remedy: "give node " + from.Name + " a connection string with a password, or install as a superuser."})
			}
		}
	}
	return findings
}

// grantReplicationAccess lets the role with which the peers connect to m read the published tables. That role is the
// user in m.PeerDSN. It does nothing if PeerDSN names no user, or if the role already has access.
func (m *member) grantReplicationAccess(ctx context.Context) error {
	user := dsnUser(m.PeerDSN)
	if user == "" {
		return nil
	}
	var sql string
	err := m.queryRow(ctx, "read grants of role "+user, []any{&sql}, `
SELECT CASE WHEN NOT has_schema_privilege(r.oid, 'bakery', 'USAGE') OR EXISTS (
         SELECT FROM unnest(ARRAY['claims', 'acks', 'hellos', 'answers', 'registry']) t WHERE NOT has_table_privilege(r.oid, 'bakery.' || t, 'SELECT'))
       THEN format('GRANT USAGE ON SCHEMA bakery TO %1$I; GRANT SELECT ON bakery.claims, bakery.acks, bakery.hellos, bakery.answers, bakery.registry TO %1$I', r.rolname)
       ELSE '' END FROM pg_roles r WHERE r.rolname = $1`, user)
	if err != nil || sql == "" {
		return err
	}

	return m.exec(ctx, "grant the published tables to role "+user, sql)
}

// classifyDenied converts PostgreSQL's permission error into a *CheckError that advises granting bakery_owner to the
// connecting role. It returns any other error unchanged.
func (m *member) classifyDenied(err error) error {
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) || pgErr.Code != "42501" {
		return err
	}
	role := fmt.Sprintf("%q", m.conn.Config().User)
	return &CheckError{Findings: []Finding{{Severity: Error, Code: "privileges", Node: m.Name,
		Text: "role " + role + " is not a member of bakery_owner: " + pgErr.Message, Remedy: "GRANT bakery_owner TO " + role + ";"}}}
}
