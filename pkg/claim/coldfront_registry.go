package claim

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// referencePart matches one quoted or unquoted part of a ColdFront table name such as ice.public."Events".
var referencePart = regexp.MustCompile(`"(?:[^"]|"")*"|[^".]+`)

// parseReference converts ColdFront's name for a table, such as ice.public."Events", into a Key with a namespace and a
// table name. It drops the first part, which is the catalog alias. It returns false if ref has fewer than three parts.
func parseReference(ref string) (Key, bool) {
	parts := referencePart.FindAllString(ref, -1)
	if len(parts) < 3 {
		return Key{}, false
	}
	for i, part := range parts {
		if part[0] == '"' {
			parts[i] = strings.ReplaceAll(part[1:len(part)-1], `""`, `"`)
		}
	}
	return Key{Namespace: parts[1 : len(parts)-1], Table: parts[len(parts)-1]}, true
}

// namesTable reports whether ref, a ColdFront table name such as ice.public."Events", refers to the table of key. It
// ignores quotes, case and the catalog alias.
func namesTable(ref string, key Key) bool {
	named, ok := parseReference(ref)
	sameNamespace := strings.EqualFold(strings.Join(named.Namespace, "."), strings.Join(key.Namespace, "."))
	return ok && sameNamespace && strings.EqualFold(named.Table, key.Table)
}

// coldFrontReferences returns the strings that ColdFront's writers claim for a table, in the order in which to claim
// them. They are the table's names in coldfront.tiered_views. For a table that is not listed there, it returns the name
// under which ColdFront would list it.
//
// ColdFront locks the string as it is stored, but DuckDB and Lakekeeper ignore the case of names, so
// several strings can name one table. A false match only causes a wait for another table's writer.
func (s *pgServer) coldFrontReferences(ctx context.Context, conn *pgx.Conn, key Key) ([]string, error) {
	refs, err := s.registeredReferences(ctx, conn)
	if err != nil {
		return nil, err
	}

	refs = slices.DeleteFunc(refs, func(ref string) bool { return !namesTable(ref, key) })
	if len(refs) == 0 {
		return []string{key.ColdFront("")}, nil
	}
	slices.Sort(refs)
	return slices.Compact(refs), nil
}

// registeredReferences returns the names of all Iceberg tables in coldfront.tiered_views, spelled as ColdFront locks
// them, such as "ice"."sales"."orders".
func (s *pgServer) registeredReferences(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Connect)
	defer cancel()

	var refs []string
	err := conn.QueryRow(ctx, "SELECT ARRAY(SELECT iceberg_table::text FROM coldfront.tiered_views WHERE iceberg_table IS NOT NULL)").Scan(&refs)
	if err != nil {
		return nil, s.queryError(err, "read coldfront.tiered_views", "SELECT ON coldfront.tiered_views")
	}
	return refs, nil
}

// coldFrontWritableSQL is a SQL condition that is true unless v, a row of coldfront.tiered_views, is marked read-only.
// It reads is_writable through JSON, because betas do not have that column.
const coldFrontWritableSQL = `(to_jsonb(v) ->> 'is_writable' IS DISTINCT FROM 'false')`

// ReadOnlyTables is the set of tables that ColdFront has adopted read-only. Other systems write them, and do
// not acquire ColdFront's claim. The zero value is empty.
type ReadOnlyTables struct{ refs []string }

// Contains reports whether the set has the table of key, ignoring case.
func (t ReadOnlyTables) Contains(key Key) bool {
	return slices.ContainsFunc(t.refs, func(ref string) bool { return namesTable(ref, key) })
}

// FindReadOnlyTables returns the tables that coldfront.tiered_views marks as read-only. The claim does not exclude the
// writers of those tables. It connects to the server of c, which must be a result of [Open]. The set is empty unless c
// uses [ModeColdFront]. It acquires no claim, and its errors are those of [ReadColdFrontSettings].
func FindReadOnlyTables(ctx context.Context, c Claimer) (tables ReadOnlyTables, err error) {
	opened, _ := c.(validatingClaimer)
	coldFront, ok := opened.Claimer.(*coldFrontClaimer)
	if !ok {
		return tables, nil
	}

	s := coldFront.server
	err = s.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		const query = "SELECT ARRAY(SELECT iceberg_table::text FROM coldfront.tiered_views v WHERE iceberg_table IS NOT NULL AND NOT " + coldFrontWritableSQL + ")"
		if err := conn.QueryRow(ctx, query).Scan(&tables.refs); err != nil {
			return s.queryError(err, "read coldfront.tiered_views", "SELECT ON coldfront.tiered_views")
		}
		return nil
	})
	return tables, err
}
