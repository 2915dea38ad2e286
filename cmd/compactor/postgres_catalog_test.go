package main

import (
	"path/filepath"
	"regexp"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newPostgresCatalogFixture returns a fragmented local table in a JDBC catalog. The configuration
// has no catalog name, and the caller sets the URI.
func newPostgresCatalogFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{
		t: t, db: testenv.JDBCCatalog(t, 0), ident: table.Identifier{"sales", "events"},
		env: map[string]string{}, config: filepath.Join(t.TempDir(), "compactor.yaml"),
	}
	writeTextFile(t, f.config, "catalog: {type: sql}\nclaim: {mode: none}\n")

	var err error
	f.directCatalog, err = registry.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{
		Type: "sql", Name: "prod", URI: f.db.DSN, Warehouse: "file://" + t.TempDir(),
	}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.directCatalog.Close()) })

	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
	return f
}

func TestPostgresCatalog_LostResponseIsConfirmedByReload(t *testing.T) {
	t.Parallel()
	f := newPostgresCatalogFixture(t)
	before := f.load()
	proxy, uri := testenv.ProxyDSN(t, f.db.DSN)
	f.env["COMPACTOR_CATALOG_URI"] = uri
	proxy.CutAt(t, regexp.MustCompile(testenv.SQLCommitResponse))

	r := f.compact()
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	rounds := r.step(t).Rounds
	require.Len(t, rounds, 1)
	require.True(t, rounds[0].Found)
	require.Len(t, f.load().Metadata().Snapshots(), len(before.Metadata().Snapshots())+1)
	require.ElementsMatch(t, tabletest.Rows(t, before), tabletest.Rows(t, f.load()))
}

func TestPostgresCatalog_CommandsIgnoreSearchPath(t *testing.T) {
	t.Parallel()
	f := newPostgresCatalogFixture(t)
	f.db.ShadowBuiltins(t)
	f.env["COMPACTOR_CATALOG_URI"] = f.db.DSN
	f.env["COMPACTOR_CLAIM_POSTGRES"] = f.db.DSN
	f.env["COMPACTOR_CLAIM_MODE"] = "advisory"
	f.env["COMPACTOR_CLAIM_REALM"] = "lake"

	for _, r := range []execution{f.runOnTable("doctor"), f.runOnTable("run")} {
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
	}
}

func TestPostgresCatalog_MissingUpdatePrivilegeFailsEarly(t *testing.T) {
	t.Parallel()
	f := newPostgresCatalogFixture(t)
	f.env["COMPACTOR_CATALOG_URI"] = f.db.Role(t, "reader", "SELECT ON iceberg_tables, iceberg_namespace_properties")

	for _, r := range []execution{f.runOnTable("inspect"), f.compact("--dry-run")} {
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
	}

	r := f.compact()
	require.Equal(t, 1, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stdout+r.stderr, "GRANT UPDATE ON public.iceberg_tables TO reader")
	require.Contains(t, f.compactor("doctor", "--config", f.config, "--output", "json").stdout, "GRANT UPDATE")
}

func TestPostgresCatalog_PasswordInFlagIsRedacted(t *testing.T) {
	t.Parallel()
	f := &fixture{t: t, env: map[string]string{}}
	for _, uri := range []string{
		"postgresql+psycopg2://u:hunter2@" + unreachableAddr + "/d",
		"postgresql://u:a@hunter2#b@" + unreachableAddr + "/d",
		"jdbc:postgresql://u:hunter2?b@" + unreachableAddr + "/d",
		"jdbc:postgresql://" + unreachableAddr + "/d?user=u&password=hunter2",
	} {
		shown, compacted := f.compactor("config", "show", "--catalog-uri", uri), f.compactor("compact", "--catalog-uri", uri, "a.b")
		require.Equal(t, 0, shown.code, shown.stderr)
		require.Contains(t, compacted.stdout+compacted.stderr, "connect to database")

		for _, r := range []execution{shown, compacted, f.compactor("doctor", "--catalog-uri", uri)} {
			require.NotContains(t, r.stdout+r.stderr, "hunter2", uri)
		}
	}
}
