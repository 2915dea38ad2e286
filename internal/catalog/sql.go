package catalog

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"slices"
	"strings"
	"sync"
	"time"

	icecat "github.com/apache/iceberg-go/catalog"
	icesql "github.com/apache/iceberg-go/catalog/sql"
	"github.com/apache/iceberg-go/table"
)

func (c *Catalog) openSQL(ctx context.Context, _ Options) error {
	ctx, cancel := context.WithTimeout(ctx, c.settings.Timeout)
	defer cancel()

	var m sqlMetastore
	var err error
	switch uri := parseSQLURI(c.settings.URI); uri.scheme {
	case "", "file", "sqlite":
		m.dialect = icesql.SQLite
		m.db, err = c.openSQLite(ctx, uri)
	case "postgres", "postgresql":
		m.dialect, m.timeout = icesql.Postgres, c.settings.Timeout
		m.db, err = c.openPostgres(ctx, uri)
	default:
		err = fmt.Errorf("%s is not supported, only SQLite and PostgreSQL are: set catalog.uri to a sqlite: or postgresql: URI, "+
			"or to a REST catalog server in front of this database", uri.scheme)
	}
	if err != nil {
		return err
	}

	if m.hasViews, err = hasTypeColumn(ctx, m.db); err != nil {
		return fmt.Errorf("detect schema version: %w", err)
	}
	names, err := catalogNames(ctx, m.db)
	if err != nil {
		return fmt.Errorf("read catalog names: %w", err)
	}
	if m.catalogName, err = chooseCatalogName(c.settings, names); err != nil {
		return err
	}

	props := c.settings.clientProperties()
	client, err := runCancelable(ctx, func() (*icesql.Catalog, error) { return m.newClient(props) }, nil)
	if err != nil {
		return fmt.Errorf("inspect database: %w", err)
	}
	c.client, c.metastore, c.settings.Name = client, m, m.catalogName
	return nil
}

// hasTypeColumn reports whether the database has the V1 schema, in which iceberg_tables also holds views.
//
//nolint:wrapcheck // The caller wraps the error.
func hasTypeColumn(ctx context.Context, db *sql.DB) (bool, error) {
	rows, err := db.QueryContext(ctx, "SELECT * FROM iceberg_tables LIMIT 0")
	if err != nil {
		return false, err
	}
	defer rows.Close() //nolint:errcheck // There are no rows.

	columns, err := rows.Columns()
	return slices.Contains(columns, "iceberg_type"), errors.Join(err, rows.Err())
}

// catalogNames returns the sorted names of the catalogs that have a table or a namespace.
//
//nolint:wrapcheck // The caller wraps the error.
func catalogNames(ctx context.Context, db *sql.DB) ([]string, error) {
	rows, err := db.QueryContext(ctx, "SELECT catalog_name FROM iceberg_tables UNION SELECT catalog_name FROM iceberg_namespace_properties ORDER BY 1")
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // Err reports failures.

	var names []string
	for rows.Next() {
		var name string
		if err := rows.Scan(&name); err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return names, rows.Err()
}

// ErrCatalogName means that the settings select none of the catalogs in a SQL database.
var ErrCatalogName = errors.New("select one with --catalog NAME or catalog.name")

// chooseCatalogName returns the configured name, or else the only existing one. An empty database
// accepts any name.
func chooseCatalogName(s Settings, existing []string) (string, error) {
	listed := `"` + strings.Join(existing, `", "`) + `"`
	switch {
	case len(existing) == 0:
		return cmp.Or(s.Name, defaultName), nil
	case s.Name == "" && len(existing) == 1:
		return existing[0], nil
	case s.Name == "":
		return "", fmt.Errorf("the database has several catalogs, %s: %w", listed, ErrCatalogName)
	case s.MustExist && !slices.Contains(existing, s.Name):
		return "", fmt.Errorf("no catalog named %q, only %s: %w", s.Name, listed, ErrCatalogName)
	}
	return s.Name, nil
}

// sqlMetastore keeps pointers in the iceberg_tables table of Iceberg's JDBC catalog schema.
type sqlMetastore struct {
	db          *sql.DB
	dialect     icesql.SupportedDialect
	catalogName string
	hasViews    bool          // the V1 schema
	timeout     time.Duration // 0 for SQLite, which has busyTimeout
}

// standardLogMu serializes changes to the standard logger's output.
var standardLogMu sync.Mutex

// newClient returns an iceberg-go catalog that neither creates nor migrates tables, even if props
// were copied from an engine that does. It modifies props.
func (m sqlMetastore) newClient(props map[string]string) (*icesql.Catalog, error) {
	props["init_catalog_tables"] = "false"
	delete(props, icesql.SchemaVersionKey)

	// For V0, which is Iceberg Java's default, iceberg-go prints advice to set the property deleted
	// above. That line would also corrupt JSON logs.
	if !m.hasViews {
		standardLogMu.Lock()
		defer standardLogMu.Unlock()
		defer log.SetOutput(log.Writer())
		log.SetOutput(io.Discard)
	}
	return icesql.NewCatalog(m.catalogName, m.db, m.dialect, props) //nolint:wrapcheck // The caller wraps the error.
}

// withTimeout limits the wait for a database server.
func (m sqlMetastore) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if m.timeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, m.timeout)
}

const (
	selectPointerSQL = `SELECT metadata_location FROM iceberg_tables
 WHERE catalog_name = $1 AND table_namespace = $2 AND table_name = $3 AND metadata_location IS NOT NULL`

	// Rows written before a migration to V1, or by a client that only knows V0, have no type.
	excludeViewsSQL = ` AND (iceberg_type = 'TABLE' OR iceberg_type IS NULL)`

	swapPointerSQL = `UPDATE iceberg_tables SET metadata_location = $1, previous_metadata_location = $2
 WHERE catalog_name = $3 AND table_namespace = $4 AND table_name = $5 AND metadata_location = $6`

	// sqlSwapFailed begins the message of an error returned by swapPointerSQL.
	sqlSwapFailed = "error updating table information"
)

func (m sqlMetastore) readPointer(ctx context.Context, ident table.Identifier) (metadataPointer, error) {
	if err := icecat.ValidateTableIdentifier(ident); err != nil {
		return metadataPointer{}, fmt.Errorf("read metadata location: %w", err)
	}
	namespace, name := sqlNamespace(ident[:len(ident)-1]), ident[len(ident)-1]

	query := selectPointerSQL
	if m.hasViews {
		query += excludeViewsSQL
	}
	ctx, cancel := m.withTimeout(ctx)
	defer cancel()

	var current string
	err := m.db.QueryRowContext(ctx, query, m.catalogName, namespace, name).Scan(&current)
	if errors.Is(err, sql.ErrNoRows) {
		err = icecat.ErrNoSuchTable
	}
	if err != nil {
		return metadataPointer{}, fmt.Errorf("read metadata location: %w", err)
	}

	swap := func(ctx context.Context, a *commitAttempt, next string, _ table.Metadata) error {
		ctx, cancel := m.withTimeout(ctx)
		defer cancel()

		// Unlike sql.DB, sql.Conn never repeats a statement on another connection.
		conn, err := m.db.Conn(ctx)
		if err != nil {
			return fmt.Errorf("connect to catalog database: %w", err)
		}
		defer conn.Close() //nolint:errcheck // This only returns the connection to the pool.

		a.sent.Store(true)
		result, err := conn.ExecContext(ctx, swapPointerSQL, next, current, m.catalogName, namespace, name, current)
		if sqlState(err) == pgSerializationFailure { // A lost race, at isolation levels above READ COMMITTED.
			return fmt.Errorf("%w: %w", table.ErrCommitFailed, err)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", sqlSwapFailed, err)
		}

		swapped, err := result.RowsAffected()
		if err != nil {
			return fmt.Errorf("count updated rows: %w", err)
		}
		if swapped == 0 {
			return fmt.Errorf("%w: the metadata location is no longer %s", table.ErrCommitFailed, current)
		}
		return nil
	}
	return metadataPointer{location: current, swap: swap}, nil
}

// sqlNamespace returns the table_namespace value under which iceberg-go loads a table. Levels are
// joined with dots, unless that would be ambiguous.
func sqlNamespace(levels []string) string {
	const encodedPrefix = "__iceberg_namespace_v1__:"

	isAmbiguous := func(level string) bool { return strings.Contains(level, ".") || strings.Contains(level, encodedPrefix) }
	if !slices.ContainsFunc(levels, isAmbiguous) {
		return strings.Join(levels, ".")
	}

	encoded, _ := json.Marshal(levels) // Encoding strings cannot fail.
	return encodedPrefix + string(encoded)
}
