package claim

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// otherLockSQL looks for signs that other writers use ColdFront or the bakery although this database has neither. It
// returns whether this database was removed from a mesh, the databases with the bakery, the databases with ColdFront
// settings, this database's name, and the other databases to which the role may connect.
//
// It reads catalogs that every role can see and that cover the whole server. pg_shdepend lists the functions and
// schemas of bakery_owner in all databases.
const otherLockSQL = `
SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'bakery_removed'),
       (SELECT string_agg(d.datname, ', ' ORDER BY d.datname) FROM pg_database d WHERE d.oid IN (
          SELECT dbid FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = to_regrole('bakery_owner')
             AND classid IN ('pg_proc'::regclass, 'pg_namespace'::regclass) AND deptype = 'o')),
       (SELECT string_agg(d.datname, ', ' ORDER BY d.datname) FROM pg_database d WHERE d.oid IN (
          SELECT setdatabase FROM pg_db_role_setting, unnest(setconfig) AS line WHERE line LIKE 'coldfront.%')),
       current_database(),
       ARRAY(SELECT datname::text FROM pg_database WHERE datallowconn AND NOT datistemplate AND datname <> current_database()
                AND has_database_privilege(oid, 'CONNECT') ORDER BY 1)`

// checkNoOtherLock guards mode auto before it falls back to advisory locks. It returns a *SetupError if the DSN seems
// to name the wrong database: ColdFront or the bakery is set up elsewhere on the server, or this database was removed
// from a mesh. The other writers would then not take the advisory lock, so it would exclude nobody.
func (s *pgServer) checkNoOtherLock(ctx context.Context) error {
	var (
		removed, coldFrontSettings bool
		bakeryIn, coldFrontIn      *string
		current                    string
		others                     []string
	)
	err := s.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if err = conn.QueryRow(ctx, otherLockSQL).Scan(&removed, &bakeryIn, &coldFrontIn, &current, &others); err == nil {
			coldFrontSettings, err = hasColdFrontSettings(ctx, conn)
		}
		if err != nil {
			return fmt.Errorf("look for ColdFront and the bakery at PostgreSQL %s: %w", s.address, err)
		}
		return nil
	})
	if err != nil {
		return err
	}

	// Search the other databases for ColdFront only if the DSN seems to have left the database at its default.
	// Connecting to every database is too slow and noisy for a DSN that names its database on purpose.
	if isDefault := s.connConfig.Database == "" || current == "postgres"; isDefault && bakeryIn == nil && coldFrontIn == nil {
		coldFrontIn = s.findColdFront(ctx, others)
	}

	const optIn = ", or set claim.mode to advisory if all writers of the tables use this database"
	elsewhere := func(where string) error {
		return &SetupError{What: fmt.Sprintf("%s, but is not installed in database %s", where, current), Where: s.address,
			Advice: "name the database that the other writers use in the DSN" + optIn}
	}
	switch {
	case removed:
		return &SetupError{What: "this database was removed from a bakery mesh, whose writers take no advisory lock", Where: s.address,
			Advice: "connect to a member of the mesh; if the mesh no longer exists, run DROP SCHEMA bakery_removed" + optIn}
	case bakeryIn != nil:
		return elsewhere("the bakery is or was in database " + *bakeryIn)
	case coldFrontIn != nil:
		return elsewhere("ColdFront is set up for database " + *coldFrontIn)
	case coldFrontSettings:
		return elsewhere("ColdFront is set up on this server")
	}
	return nil
}

// checkNotHeldElsewhere returns a *SetupError if the advisory lock on key, a table's UUID, is also held in another
// database of the server. Advisory locks in different databases do not exclude each other, so two writers can hold the
// table if one DSN omits the database name. Each process checks after it has its own lock, so at least one of the two
// finds the other.
func (s *pgServer) checkNotHeldElsewhere(ctx context.Context, conn *pgx.Conn, key Key) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Verify)
	defer cancel()

	heldElsewhereSQL := `SELECT string_agg(d.datname, ', ') FROM ` + advisoryKey.locksInAnyDatabase() + `
  JOIN pg_database d ON d.oid = l.database WHERE l.granted AND d.datname <> current_database()`
	var databases *string
	if err := conn.QueryRow(ctx, heldElsewhereSQL, key.String()).Scan(&databases); err != nil {
		return fmt.Errorf("look for claims in other databases at PostgreSQL %s: %w", s.address, err)
	}
	if databases == nil {
		return nil
	}
	return &SetupError{What: "another writer holds this table's claim in database " + *databases, Where: s.address,
		Advice: "name the same database in every DSN, or set claim.mode to advisory if that writer's table is a copy"}
}

// hasColdFrontSettings reports whether the server's configuration sets ColdFront's warehouse or catalog endpoint. A
// role that may not read these settings also gets true, because only a loaded extension can hide a setting.
func hasColdFrontSettings(ctx context.Context, conn *pgx.Conn) (found bool, err error) {
	err = conn.QueryRow(ctx, `SELECT concat(current_setting('coldfront.warehouse', true), current_setting('coldfront.lakekeeper_endpoint', true)) <> ''`).
		Scan(&found)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "42501" {
		return true, nil
	}
	return found, err //nolint:wrapcheck // The caller names the server.
}

// findColdFront returns the first of the databases that has ColdFront's claim function, or nil. It
// skips the databases that it cannot inspect within Timing.Connect in total.
func (s *pgServer) findColdFront(ctx context.Context, databases []string) *string {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Connect)
	defer cancel()

	for _, name := range databases {
		other := &pgServer{cfg: s.cfg, connConfig: s.connConfig.Copy(), address: s.address}
		other.connConfig.Database = name
		var info serverInfo
		err := other.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
			info, err = other.inspect(ctx, conn)
			return err
		})
		if err == nil && info.hasColdFront {
			return &name
		}
	}
	return nil
}
