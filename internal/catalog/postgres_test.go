package catalog_test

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
	"compactor/internal/testing/testenv"
)

func postgresOptions(t *testing.T, uri string) catalog.Options {
	t.Helper()
	return catalog.Options{Catalog: catalog.Settings{Type: catalog.TypeSQL, URI: uri, Warehouse: "file://" + t.TempDir(), MustExist: true}}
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
		_, err := catalog.Open(t.Context(), postgresOptions(t, uri))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), password)
		require.NotContains(t, err.Error(), "\n")
	}
}

func TestPostgres_ReadOnlyAccessRejectsCommit(t *testing.T) {
	db := testenv.JDBCCatalog(t, 1)
	ident := createTable(t, open(t, postgresOptions(t, db.DSN)), "n", "t")

	for want, uri := range map[string]string{
		"GRANT UPDATE ON public.iceberg_tables TO reader": db.Role(t, "reader", "SELECT ON iceberg_tables, iceberg_namespace_properties"),
		"the primary server":                              db.DSN + "&default_transaction_read_only=on",
	} {
		c := open(t, postgresOptions(t, uri))
		require.ErrorContains(t, c.CheckWritable(), want)
		err := commit(t.Context(), t, c, load(t, c, ident), "x")
		require.Equal(t, catalog.Rejected, catalog.Classify(err), "%v", err)
	}
}

func TestPostgres_IgnoresViewsAndAcceptsUntypedRows(t *testing.T) {
	db := testenv.JDBCCatalog(t, 1)
	c := open(t, postgresOptions(t, db.DSN))
	untyped, view := createTable(t, c, "n", "t"), load(t, c, createTable(t, c, "n", "v"))
	db.Exec(t, "UPDATE iceberg_tables SET iceberg_type = CASE table_name WHEN 'v' THEN 'VIEW' END")

	require.Equal(t, []table.Identifier{untyped}, walkNamespace(t, c, "n"))
	require.NoError(t, commit(t.Context(), t, c, load(t, c, untyped), "x"))

	_, err := c.LoadTable(t.Context(), view.Identifier())
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
	require.Equal(t, catalog.Conflict, catalog.Classify(commit(t.Context(), t, c, view, "x")))
}

func TestPostgres_UsesJDBCSettingsWithoutMigrating(t *testing.T) {
	db := testenv.JDBCCatalog(t, 0)
	ident := createTable(t, open(t, postgresOptions(t, db.DSN)), "n", "t")
	db.Exec(t, "ALTER SCHEMA public RENAME TO lake", "CREATE SCHEMA other")
	address, err := url.Parse(db.DSN)
	require.NoError(t, err)
	password, _ := address.User.Password()

	for _, schemas := range []string{"lake", "other,lake"} {
		o := postgresOptions(t, "jdbc:postgresql://"+address.Host+address.Path+"?prepareThreshold=0&currentSchema="+schemas)
		o.Catalog.Properties = map[string]string{
			"jdbc.user": address.User.Username(), "jdbc.password": password, "jdbc.schema-version": "V1", "init_catalog_tables": "true",
		}
		c := open(t, o)
		require.NoError(t, commit(t.Context(), t, c, load(t, c, ident), schemas))
	}

	var migrated bool
	require.NoError(t, db.Conn(t).QueryRow(t.Context(), "SELECT count(*) > 0 FROM pg_attribute WHERE attname = 'iceberg_type'").Scan(&migrated))
	require.False(t, migrated)
}

func TestPostgres_StalledServerTimesOut(t *testing.T) {
	db := testenv.JDBCCatalog(t, 1)
	direct := open(t, postgresOptions(t, db.DSN))
	tbl := load(t, direct, createTable(t, direct, "n", "t"))
	proxy, uri := testenv.ProxyDSN(t, db.DSN)
	o := postgresOptions(t, uri)
	o.Catalog.Timeout = 2 * time.Second
	c := open(t, o)

	proxy.StallAt(regexp.MustCompile(testenv.SQLCommitResponse))
	defer proxy.Resume()
	err := commit(t.Context(), t, c, tbl, "x")
	require.Equal(t, catalog.Unknown, catalog.Classify(err), "%v", err)

	_, err = c.LoadTable(t.Context(), tbl.Identifier())
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

func TestSQL_FindsCatalogName(t *testing.T) {
	for database, options := range map[string]func(*testing.T) catalog.Options{
		"SQLite":     func(t *testing.T) catalog.Options { return sqlOptions(t.TempDir()) },
		"PostgreSQL": func(t *testing.T) catalog.Options { return postgresOptions(t, testenv.JDBCCatalog(t, 0).DSN) },
	} {
		t.Run(database, func(t *testing.T) {
			o := options(t)
			named := func(name string, mustExist bool) catalog.Options {
				o.Catalog.Name, o.Catalog.MustExist = name, mustExist
				return o
			}
			ident := createTable(t, open(t, named("prod", false)), "n", "t")
			unnamed := open(t, named("", true))
			require.NoError(t, commit(t.Context(), t, unnamed, load(t, unnamed, ident), "x"))

			createTable(t, open(t, named("default", false)), "n", "other")
			for _, name := range []string{"", "wrong"} {
				_, err := catalog.Open(t.Context(), named(name, true))
				require.ErrorContains(t, err, `"default", "prod": select one with --catalog NAME`)
			}
			require.Equal(t, []table.Identifier{ident}, walkNamespace(t, open(t, named("prod", true)), "n"))
		})
	}
}

func TestSQL_MistypedPathCreatesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("empty.db", nil, 0o600))

	for uri, want := range map[string]string{
		"sqlite:///data/typo.db": "four slashes", "jdbc:sqlite:typo.db": "an existing catalog", "sqlite:///empty.db": "no such table",
	} {
		_, err := catalog.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{Type: catalog.TypeSQL, URI: uri, MustExist: true}})
		require.ErrorContains(t, err, want)
	}

	entries, err := os.ReadDir(".")
	require.NoError(t, err)
	require.Len(t, entries, 1)
}
