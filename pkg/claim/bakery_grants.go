package claim

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// The following lists name the SQL functions that each operation calls. Privileges are checked up
// front, because a role that can acquire a claim but not release it would leave the claim behind.

// claimFunctions lists the SQL functions that a writer calls to acquire, check and release a bakery claim.
func claimFunctions() []string {
	return []string{
		"bakery.node()", "bakery.sweep()", "bakery.lock(text)", "bakery.claim(text, text)", "bakery.hello(text)", "bakery.goodbye()",
		"bakery.waiting(bigint)", "bakery.poke(bigint)", "bakery.enter(bigint, integer[], text[])", "bakery.holding(bigint)",
		"bakery.withdraw(bigint)", "bakery.release(text, bigint)", "bakery.local_owner(text)",
	}
}

// statusFunctions lists the SQL functions that reading the status of bakery claims requires.
func statusFunctions() []string { return []string{"bakery.status(text)"} }

// registryFunctions lists the SQL functions that Mesh.Registry requires.
func registryFunctions() []string { return []string{"bakery.registered()"} }

// registerFunctions lists the SQL functions that Mesh.Register requires.
func registerFunctions() []string { return []string{"bakery.register(bigint, text)"} }

// forceReleaseFunctions lists the SQL functions that Mesh.Find and Mesh.ForceRelease require.
func forceReleaseFunctions() []string {
	return []string{"bakery.status(text)", "bakery.node()", "bakery.release_force(bigint)"}
}

// Roles of the bakery schema. Writers acquire claims; owners can also repair the mesh.
const (
	writerRole = "bakery_writer"
	ownerRole  = "bakery_owner"
)

// checkPrivileges verifies that the session may call the listed SQL functions of the bakery, whether as a member of
// role or through other grants. If not, it returns a *SetupError whose advice is the missing GRANT statement.
func (s *pgServer) checkPrivileges(ctx context.Context, conn *pgx.Conn, role string, functions []string) error {
	var member, usage bool
	err := conn.QueryRow(ctx, `SELECT coalesce(pg_has_role(to_regrole($1::text), 'USAGE'), false), has_schema_privilege('bakery', 'USAGE')`, role).
		Scan(&member, &usage)
	if err != nil {
		return s.classifyBakery(fmt.Errorf("read grants at PostgreSQL %s: %w", s.address, err))
	}

	user := pgx.Identifier{s.connConfig.User}.Sanitize()
	missingGrant := func(action, grant string) error {
		if !member {
			return &SetupError{What: "the role may not " + action, Where: s.address, Advice: "GRANT " + role + " TO " + user}
		}
		return &SetupError{What: "role " + role + " may not " + action, Where: s.address, Advice: "GRANT " + grant + " TO " + role}
	}
	if !usage {
		return missingGrant("use schema bakery", "USAGE ON SCHEMA bakery")
	}

	var missing []string
	err = conn.QueryRow(ctx, `SELECT ARRAY(SELECT f FROM unnest($1::text[]) WITH ORDINALITY u (f, n)
 WHERE NOT has_function_privilege(f, 'EXECUTE') ORDER BY n)`, functions).Scan(&missing)
	if err != nil {
		return s.classifyBakery(fmt.Errorf("read grants at PostgreSQL %s: %w", s.address, err))
	}
	if len(missing) > 0 {
		names := strings.Join(missing, ", ")
		return missingGrant("execute "+names, "EXECUTE ON FUNCTION "+names)
	}
	return nil
}
