package bakery

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

//go:embed sql
var sqlFiles embed.FS

// baseVersion is the schema version of the first migration, which consists of the files in sql/schema. Development
// builds used the lower versions. Those numbers are not reused, so that a database from such a build can never appear
// to be current.
const baseVersion = 12

// Migration is one schema change. Migrations are numbered consecutively and never change once released.
type Migration struct {
	Version int
	Name    string
	SQL     string
}

// Migrations returns the embedded migrations in order. The first creates the schema. Each later one is a
// file sql/VERSION_NAME.sql.
func Migrations() ([]Migration, error) {
	base := Migration{Version: baseVersion, Name: "schema"}
	for _, part := range []string{"tables", "internals", "writers", "peers", "registry", "plain_sql", "grants"} {
		sql, err := sqlFiles.ReadFile("sql/schema/" + part + ".sql")
		if err != nil {
			return nil, fmt.Errorf("read schema: %w", err)
		}
		base.SQL += string(sql)
	}

	names, err := fs.Glob(sqlFiles, "sql/[0-9]*.sql")
	if err != nil {
		return nil, fmt.Errorf("list migrations: %w", err)
	}
	steps := []Migration{base}
	for _, name := range names {
		sql, err := sqlFiles.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("read migration %s: %w", name, err)
		}
		number, title, _ := strings.Cut(strings.TrimSuffix(path.Base(name), ".sql"), "_")
		version, err := strconv.Atoi(number)
		if next := latestVersion(steps) + 1; err != nil || version != next {
			return nil, fmt.Errorf("read migration %s: its number is not %d", name, next)
		}
		steps = append(steps, Migration{Version: version, Name: title, SQL: string(sql)})
	}
	return steps, nil
}

// latestVersion returns the schema version after all of steps have been applied, or 0 if there are none.
func latestVersion(steps []Migration) int {
	if len(steps) == 0 {
		return 0
	}
	return steps[len(steps)-1].Version
}

// ErrNewerSchema means that the schema was installed by a newer version of compactor.
var ErrNewerSchema = errors.New("the schema was installed by a newer compactor")

// checkUpgradable returns an error if the migrations in steps cannot be applied to a schema of the given version. The
// schema is then either newer than the last migration (ErrNewerSchema), or from a development build. Version 0 means
// that there is no schema, and is accepted.
func checkUpgradable(version int, steps []Migration) error {
	if latest := latestVersion(steps); version > latest {
		return fmt.Errorf("schema version %d, this compactor supports version %d: %w", version, latest, ErrNewerSchema)
	}
	return checkNotObsolete(version)
}

// checkNotObsolete returns an error if a schema version is below baseVersion. Such a schema is from a development build
// and cannot be upgraded. Version 0 means that there is no schema, and is accepted.
func checkNotObsolete(version int) error {
	if version > 0 && version < baseVersion {
		return fmt.Errorf("schema version %d is from a development build and cannot be upgraded; "+
			"remove the node with that build, then install it again", version)
	}
	return nil
}

// Migrate creates or upgrades the bakery's schema in one database. In one transaction, it creates the roles and applies
// those of steps that the database lacks. steps is normally the result of [Migrations]. Migrate returns the schema
// versions before and after, where 0 means that there was no schema.
//
// Migrate is idempotent and safe to run concurrently. Existing claims stay valid, but their statements may block until
// the transaction ends. If Spock replicates the database, turn spock.enable_ddl_replication off in the session first,
// as [Install] does.
func Migrate(ctx context.Context, conn *pgx.Conn, steps []Migration) (from, to int, err error) {
	roles, err := sqlFiles.ReadFile("sql/roles.sql")
	if err != nil {
		return 0, 0, fmt.Errorf("read roles: %w", err)
	}

	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(hashtextextended('bakery migrations', 0))"); err != nil {
			return fmt.Errorf("lock migrations: %w", err)
		}
		if _, err := tx.Exec(ctx, string(roles)); err != nil { // Without arguments, pgx accepts multiple statements.
			return fmt.Errorf("create roles and schema: %w", err)
		}
		from, to, err = applyMigrations(ctx, tx, steps)
		return err
	})
	if err != nil {
		return 0, 0, fmt.Errorf("migrate schema bakery: %w", err)
	}
	return from, to, nil
}

// applyMigrations applies and records those of steps that are newer than the database's schema, and returns the schema
// versions before and after. It switches the transaction to the role bakery_owner, so that this role owns every object.
func applyMigrations(ctx context.Context, tx pgx.Tx, steps []Migration) (from, to int, err error) {
	const table = `SET LOCAL ROLE bakery_owner;
CREATE TABLE IF NOT EXISTS bakery.migrations (
  version integer PRIMARY KEY, name text NOT NULL, applied_at timestamptz NOT NULL DEFAULT clock_timestamp())`
	if _, err := tx.Exec(ctx, table); err != nil {
		return 0, 0, fmt.Errorf("create list of migrations: %w", err)
	}

	if err := tx.QueryRow(ctx, "SELECT coalesce(max(version), 0) FROM bakery.migrations").Scan(&from); err != nil {
		return 0, 0, fmt.Errorf("read schema version: %w", err)
	}
	if err := checkUpgradable(from, steps); err != nil {
		return 0, 0, err
	}

	for _, step := range steps {
		if step.Version <= from {
			continue
		}
		if _, err := tx.Exec(ctx, step.SQL); err != nil {
			return 0, 0, fmt.Errorf("run migration %d %s: %w", step.Version, step.Name, err)
		}
		_, err := tx.Exec(ctx, "INSERT INTO bakery.migrations (version, name) VALUES ($1, $2)", step.Version, step.Name)
		if err != nil {
			return 0, 0, fmt.Errorf("record migration %d %s: %w", step.Version, step.Name, err)
		}
	}
	return from, latestVersion(steps), nil
}
