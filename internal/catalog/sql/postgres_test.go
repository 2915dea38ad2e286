package sql_test

import (
	"context"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func postgresOptions(t *testing.T, uri string) catalog.Options {
	t.Helper()
	return catalog.Options{Catalog: catalog.Settings{Type: "sql", URI: uri, Warehouse: "file://" + t.TempDir(), MustExist: true}}
}

func TestPostgres_ErrorsNameTheFix(t *testing.T) {
	db := testenv.JDBCCatalog(t, 1)
	address, err := url.Parse(db.DSN)
	require.NoError(t, err)
	password, _ := address.User.Password()

	for want, uri := range map[string]string{
		"cannot be reached: check catalog.uri": strings.Replace(db.DSN, address.Host, "127.0.0.1:1", 1),
		"check the user and password":          strings.Replace(db.DSN, password, password+"x", 1),
		"check the database name":              db.Server.DSN("missing"),
		"no Iceberg catalog was found":         testenv.Postgres(t).DSN,
		"SELECT and UPDATE on iceberg_tables":  db.Role(t, "stranger"),
		"invalid PostgreSQL URI":               strings.Replace(db.DSN, address.Host, "db:port", 1),
	} {
		_, err := registry.Open(t.Context(), postgresOptions(t, uri))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), password)
		require.NotContains(t, err.Error(), "\n")
	}
}

func TestPostgres_ReadOnlyAccessRejectsCommit(t *testing.T) {
	db := testenv.JDBCCatalog(t, 1)
	ident := catalogtest.CreateTable(t, catalogtest.Open(t, postgresOptions(t, db.DSN)), "n", "t")

	for want, uri := range map[string]string{
		"GRANT UPDATE ON public.iceberg_tables TO reader": db.Role(t, "reader", "SELECT ON iceberg_tables, iceberg_namespace_properties"),
		"the primary server":                              db.DSN + "&default_transaction_read_only=on",
	} {
		c := catalogtest.Open(t, postgresOptions(t, uri))
		require.ErrorContains(t, c.CheckWritable(), want)
		err := catalogtest.Commit(t.Context(), t, c, catalogtest.Load(t, c, ident), "x")
		require.Equal(t, catalog.Rejected, catalog.Classify(err), "%v", err)
	}
}

// pg_lake lists its tables in iceberg_tables, but rejects updates of their rows with a trigger.
func TestPostgres_UnsupportedUpdateRejectsCommit(t *testing.T) {
	db := testenv.JDBCCatalog(t, 1)
	c := catalogtest.Open(t, postgresOptions(t, db.DSN))
	db.Exec(t, `CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN RAISE 'injected fault' USING ERRCODE = NEW.table_name; END $$`,
		"CREATE TRIGGER reject BEFORE UPDATE ON iceberg_tables FOR EACH ROW WHEN (NEW.table_name <> 'healthy') EXECUTE FUNCTION reject()")

	for name, want := range map[string]catalog.Outcome{
		"healthy": catalog.Committed, "feature_not_supported": catalog.Rejected, "admin_shutdown": catalog.Unknown,
	} {
		err := catalogtest.Commit(t.Context(), t, c, catalogtest.Load(t, c, catalogtest.CreateTable(t, c, name, name)), "x")
		require.Equal(t, want, catalog.Classify(err), "%s: %v", name, err)
		if want == catalog.Rejected {
			require.ErrorContains(t, err, "exclude the table")
		}
	}
}

func TestPostgres_IgnoresViewsAndAcceptsUntypedRows(t *testing.T) {
	db := testenv.JDBCCatalog(t, 1)
	c := catalogtest.Open(t, postgresOptions(t, db.DSN))
	untyped, view := catalogtest.CreateTable(t, c, "n", "t"), catalogtest.Load(t, c, catalogtest.CreateTable(t, c, "n", "v"))
	db.Exec(t, "UPDATE iceberg_tables SET iceberg_type = CASE table_name WHEN 'v' THEN 'VIEW' END")

	require.Equal(t, []table.Identifier{untyped}, catalogtest.WalkNamespace(t, c, "n"))
	require.NoError(t, catalogtest.Commit(t.Context(), t, c, catalogtest.Load(t, c, untyped), "x"))

	_, err := c.LoadTable(t.Context(), view.Identifier())
	require.ErrorContains(t, err, "it is a view")
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
	require.Equal(t, catalog.Conflict, catalog.Classify(catalogtest.Commit(t.Context(), t, c, view, "x")))
}

func TestPostgres_UsesJDBCSettingsWithoutMigrating(t *testing.T) {
	db := testenv.JDBCCatalog(t, 0)
	ident := catalogtest.CreateTable(t, catalogtest.Open(t, postgresOptions(t, db.DSN)), "n", "t")
	db.Exec(t, "ALTER SCHEMA public RENAME TO lake", "CREATE SCHEMA other")
	address, err := url.Parse(db.DSN)
	require.NoError(t, err)
	password, _ := address.User.Password()

	for _, schemas := range []string{"lake", "other,lake"} {
		o := postgresOptions(t, "jdbc:postgresql://"+address.Host+address.Path+"?prepareThreshold=0&currentSchema="+schemas)
		o.Catalog.Properties = map[string]string{
			"jdbc.user": address.User.Username(), "jdbc.password": password, "jdbc.schema-version": "V1", "init_catalog_tables": "true",
		}
		c := catalogtest.Open(t, o)
		require.NoError(t, catalogtest.Commit(t.Context(), t, c, catalogtest.Load(t, c, ident), schemas))
	}

	var migrated bool
	require.NoError(t, db.Conn(t).QueryRow(t.Context(), "SELECT count(*) > 0 FROM pg_attribute WHERE attname = 'iceberg_type'").Scan(&migrated))
	require.False(t, migrated)
}

func TestPostgres_SearchPathFindsOnlyTables(t *testing.T) {
	for _, route := range []string{"direct", "transaction"} {
		for version, name := range []string{"V0 in a later schema", "V1 in public"} {
			t.Run(route+"/"+name, func(t *testing.T) {
				db := testenv.JDBCCatalog(t, version)
				if version == 0 {
					db.Exec(t, `ALTER SCHEMA public RENAME TO "Lake's"`, "CREATE SCHEMA public")
				}
				db.ShadowBuiltins(t)
				uri := db.DSN
				if version == 0 {
					db.Exec(t, "ALTER DATABASE "+db.Name+` SET search_path = public, pg_catalog, "Lake's"`)
				}
				if route != "direct" {
					uri = testenv.PgBouncer(t, db, route)
				}

				const namespace = `it's "iceberg_tables"`
				c := catalogtest.Open(t, postgresOptions(t, uri))
				ident := catalogtest.CreateTable(t, c, namespace, "t")
				require.NoError(t, catalogtest.Commit(t.Context(), t, c, catalogtest.Load(t, c, ident), "x"))
				require.Equal(t, []table.Identifier{ident}, catalogtest.WalkNamespace(t, c, namespace))
				testenv.RequireShadowedPath(t, uri)
			})
		}
	}
}

func TestPostgres_StalledServerTimesOut(t *testing.T) {
	testenv.Integration(t)
	db := testenv.JDBCCatalog(t, 1)
	direct := catalogtest.Open(t, postgresOptions(t, db.DSN))
	tbl := catalogtest.Load(t, direct, catalogtest.CreateTable(t, direct, "n", "t"))
	proxy, uri := testenv.ProxyDSN(t, db.DSN)
	o := postgresOptions(t, uri)
	o.Catalog.Timeout = 2 * time.Second
	c := catalogtest.Open(t, o)

	proxy.StallAt(regexp.MustCompile(testenv.SQLCommitResponse))
	defer proxy.Resume()
	err := catalogtest.Commit(t.Context(), t, c, tbl, "x")
	require.Equal(t, catalog.Unknown, catalog.Classify(err), "%v", err)

	_, err = c.LoadTable(t.Context(), tbl.Identifier())
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

func TestSQL_FindsCatalogName(t *testing.T) {
	for database, options := range map[string]func(*testing.T) catalog.Options{
		"SQLite":     func(t *testing.T) catalog.Options { return catalogtest.SQLOptions(t.TempDir()) },
		"PostgreSQL": func(t *testing.T) catalog.Options { return postgresOptions(t, testenv.JDBCCatalog(t, 0).DSN) },
	} {
		t.Run(database, func(t *testing.T) {
			o := options(t)
			named := func(name string, mustExist bool) catalog.Options {
				o.Catalog.Name, o.Catalog.MustExist = name, mustExist
				return o
			}
			ident := catalogtest.CreateTable(t, catalogtest.Open(t, named("prod", false)), "n", "t")
			unnamed := catalogtest.Open(t, named("", true))
			require.NoError(t, catalogtest.Commit(t.Context(), t, unnamed, catalogtest.Load(t, unnamed, ident), "x"))

			catalogtest.CreateTable(t, catalogtest.Open(t, named("default", false)), "n", "other")
			for _, name := range []string{"", "wrong"} {
				_, err := registry.Open(t.Context(), named(name, true))
				require.ErrorContains(t, err, `"default", "prod": select one with --catalog NAME`)
			}
			require.Equal(t, []table.Identifier{ident}, catalogtest.WalkNamespace(t, catalogtest.Open(t, named("prod", true)), "n"))
		})
	}
}

func TestSQL_MistypedPathCreatesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("empty.db", nil, 0o600))

	for uri, want := range map[string]string{
		"sqlite:///data/typo.db": "four slashes", "jdbc:sqlite:typo.db": "an existing catalog", "sqlite:///empty.db": "no such table",
	} {
		_, err := registry.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{Type: "sql", URI: uri, MustExist: true}})
		require.ErrorContains(t, err, want)
	}

	entries, err := os.ReadDir(".")
	require.NoError(t, err)
	require.Len(t, entries, 1)
}

func TestOpen_MistypedURIHidesPassword(t *testing.T) {
	for _, uri := range []string{
		"postgresql:/u:hush@h/d", "postgresql:u:hush/@h/d", "postgresql://u:hush/d",
		"jdbc:postgresql://h/d?user=u;password=hush", "postgresql://h/d&password=hush",
	} {
		_, err := registry.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{Type: "sql", URI: uri, MustExist: true}})
		require.ErrorContains(t, err, "invalid", uri)
		require.NotContains(t, err.Error(), "hush")
	}
}
