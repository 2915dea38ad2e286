//nolint:wrapcheck // database/sql inspects the errors of its driver.
package sql

import (
	"context"
	"database/sql/driver"
	"errors"
	"regexp"

	"github.com/jackc/pgx/v5/stdlib"
)

// schemaName is the PostgreSQL schema of the catalog's tables, in both quoted forms.
type schemaName struct{ identifier, literal string }

// pinnedConnector opens pinnedConns. The schema must be filled in before iceberg-go uses them.
type pinnedConnector struct {
	driver.Connector
	schema *schemaName
}

func (c pinnedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return pinnedConn{conn.(*stdlib.Conn), c.schema}, nil
}

// pinnedConn keeps iceberg-go, which runs every statement in a transaction, from calling functions and
// operators that other roles have created. Even the catalog's schema must stay out of the search path:
// an operator for varchar there would be a better match than the built-in operator for text.
//
// This package's own statements run outside transactions, and qualify their functions and operators.
type pinnedConn struct {
	*stdlib.Conn
	schema *schemaName
}

// BeginTx pins the search path for one transaction, so a pooler can neither lose nor leak it.
func (c pinnedConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := c.Conn.BeginTx(ctx, opts)
	if err != nil {
		return nil, err
	}
	if _, err := c.ExecContext(ctx, "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL standard_conforming_strings = on", nil); err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return tx, nil
}

func (c pinnedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.Conn.QueryContext(ctx, c.qualify(query), args)
}

func (c pinnedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.Conn.ExecContext(ctx, c.qualify(query), args)
}

// schemaReference matches the names that iceberg-go resolves through the search path. It also matches
// string literals, so that their contents are skipped.
var schemaReference = regexp.MustCompile(`'[^']*'|"iceberg_(tables|namespace_properties)"|current_schema\(\)`)

// qualify adds the catalog's schema to a statement of iceberg-go, which has no option for that.
func (c pinnedConn) qualify(query string) string {
	return schemaReference.ReplaceAllStringFunc(query, func(match string) string {
		switch match[0] {
		case '\'':
			return match
		case '"':
			return c.schema.identifier + "." + match
		}
		return c.schema.literal
	})
}
