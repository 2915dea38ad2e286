package sql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	icesql "github.com/apache/iceberg-go/catalog/sql"
	"github.com/uptrace/bun/driver/sqliteshim"

	"compactor/internal/catalog"
)

// busyTimeout is how long, in milliseconds, one process waits for another that writes to the same
// SQLite file.
const busyTimeout = "10000"

const sqliteFileAdvice = "set catalog.uri to the SQLite file of an existing catalog"

// openSQLite opens a database file. Unless MustExist is set, it creates the file and the catalog's tables.
func (b *backend) openSQLite(ctx context.Context, uri databaseURI) error {
	path, err := uri.sqlitePath()
	if err != nil {
		return err
	}

	if !b.settings.MustExist {
		err = os.MkdirAll(filepath.Dir(path), 0o755)
	} else if _, err = os.Stat(path); errors.Is(err, os.ErrNotExist) {
		advice := sqliteFileAdvice
		if strings.HasPrefix(uri.address, "///") && !filepath.IsAbs(path) {
			advice += " (this path is relative; an absolute path has four slashes, as in sqlite:////data/catalog.db)"
		}
		return catalog.WithAdvice(os.ErrNotExist, advice)
	}
	if err != nil {
		return fmt.Errorf("open database: %w", err)
	}

	if b.database, err = filepath.Abs(path); err != nil {
		return fmt.Errorf("open database: %w", err)
	}
	b.db, err = sql.Open(sqliteshim.ShimName, sqliteDSN(path, b.settings.MustExist))
	if err != nil {
		return fmt.Errorf("open database: %w", err)
	}

	if !b.settings.MustExist {
		if _, err := icesql.NewCatalog(b.settings.Name, b.db, icesql.SQLite, nil); err != nil {
			return fmt.Errorf("create catalog tables: %w", err)
		}
	}
	if _, err := b.db.ExecContext(ctx, "SELECT 1 FROM iceberg_tables, iceberg_namespace_properties LIMIT 0"); err != nil {
		return catalog.WithAdvice(fmt.Errorf("open database: %w", err), sqliteFileAdvice)
	}
	return nil
}

// sqliteDSN returns a DSN that waits for locks and makes commits durable. A new database uses a
// write-ahead log, so that readers do not block the writer. An existing database keeps its journal
// mode, which users with read-only access may depend on.
func sqliteDSN(path string, initialized bool) string {
	pragmas := url.Values{"_pragma": {"busy_timeout(" + busyTimeout + ")", "synchronous(FULL)"}}
	if initialized {
		pragmas.Set("mode", "rw") // Never create the file.
	} else {
		pragmas.Add("_pragma", "journal_mode(WAL)")
	}
	return "file:" + (&url.URL{Path: path}).EscapedPath() + "?" + pragmas.Encode()
}

// SQLite's primary result codes.
const (
	sqliteBusy     = 5
	sqliteReadOnly = 8
	sqliteFull     = 13
	sqliteCantOpen = 14
)

// isSQLiteRejection reports whether err shows that SQLite did not apply a change. SQLITE_BUSY shows
// that only for the UPDATE itself: after a busy COMMIT, the transaction is still open.
func isSQLiteRejection(err error) bool {
	var coded interface{ Code() int }
	if !errors.As(err, &coded) {
		return false
	}

	switch coded.Code() & 0xff {
	case sqliteReadOnly, sqliteFull, sqliteCantOpen:
		return true
	case sqliteBusy:
		return strings.HasPrefix(err.Error(), swapFailed)
	}
	return false
}
