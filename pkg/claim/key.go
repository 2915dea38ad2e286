package claim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
)

// DefaultCatalogAlias is the name under which ColdFront attaches the Iceberg catalog. It is therefore the first part of
// every table name that ColdFront locks, as in "ice"."public"."events".
const DefaultCatalogAlias = "ice"

// uuidRealm is the realm of the keys that lock a table by its UUID instead of its name. It is the same for all writers,
// whatever realm they are configured with.
const uuidRealm = "uuid:"

// Key identifies the Iceberg table to claim. Two writers exclude each other if their keys are equal as strings or have
// the same UUID. (Only the namespace and the table name count in coldfront mode.) Other writers may know only the
// string, so use the names that the catalog returns rather than user input.
type Key struct {
	// Realm distinguishes tables with the same name in different warehouses that share one
	// PostgreSQL database. It must not contain a double quote. Bakery mode requires it.
	Realm string
	// Namespace holds the namespace levels, outermost first. It must not be empty.
	Namespace []string
	// Table is the unqualified table name.
	Table string
	// UUID is the table-uuid from the table's metadata. It is optional and not part of String.
	UUID string
}

// String returns the string that is locked, except in coldfront mode: the realm followed by the quoted, dot-separated
// namespace levels and table name, for example analytics"sales"."orders". Distinct names yield distinct strings,
// because the realm has no quotes and quotes in names are doubled.
func (k Key) String() string {
	return k.Realm + k.quoted()
}

// byUUID returns the key that locks the table by its UUID, such as uuid:"table"."9c12…". It is the same for all writers
// of the table, however they spell its name and realm.
func (k Key) byUUID() Key {
	return Key{Realm: uuidRealm, Namespace: []string{"table"}, Table: strings.ToLower(k.UUID)}
}

// locks returns the keys that a claim on the table locks: k itself, followed by the key for its UUID if k has a UUID.
func (k Key) locks() []Key {
	if k.UUID == "" {
		return []Key{k}
	}
	return []Key{k, k.byUUID()}
}

// ColdFront returns the string that coldfront mode locks for a table that is not in coldfront.tiered_views. It consists
// of the catalog alias (DefaultCatalogAlias when empty), the namespace and the table, each quoted, for example
// "ice"."public"."events". It omits the realm, because a ColdFront database serves one warehouse.
func (k Key) ColdFront(alias string) string {
	return pgx.Identifier{cmp.Or(alias, DefaultCatalogAlias)}.Sanitize() + "." + k.quoted()
}

// Validate returns an error that lists every problem with the key, or nil if it is valid.
func (k Key) Validate() error {
	var problems []error
	if strings.Contains(k.Realm, `"`) {
		problems = append(problems, fmt.Errorf("realm %q contains a double quote", k.Realm))
	}
	if len(k.Namespace) == 0 {
		problems = append(problems, errors.New("namespace is empty"))
	}
	if k.Table == "" {
		problems = append(problems, errors.New("table name is empty"))
	}
	for _, level := range k.Namespace {
		if level == "" {
			problems = append(problems, errors.New("a namespace level is empty"))
		}
	}
	if name := k.Realm + strings.Join(k.Namespace, ".") + k.Table + k.UUID; strings.ContainsRune(name, 0) || !utf8.ValidString(name) {
		problems = append(problems, fmt.Errorf("name %q contains a NUL byte or invalid UTF-8", name))
	}

	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("claim key %q: %w", k.String(), errors.Join(problems...))
}

// quoted joins the quoted namespace levels and table name with dots.
func (k Key) quoted() string {
	return append(pgx.Identifier(slices.Clone(k.Namespace)), k.Table).Sanitize()
}
