// Package catalogtest has the conformance suite that every catalog type must pass, and helpers for
// catalog tests.
package catalogtest

import (
	"context"
	"errors"
	"path/filepath"
	"testing"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
)

// LakeOptions returns the options for the test REST catalog, reached at uri.
func LakeOptions(lake *testenv.Lake, uri string) catalog.Options {
	return catalog.Options{
		Catalog: catalog.Settings{
			Type: "rest", URI: uri, Warehouse: lake.Warehouse, Credential: lake.AccessKey + ":" + lake.SecretKey,
		},
		Storage: store.Options{S3: store.S3Options{
			Endpoint: lake.S3Endpoint, Region: lake.Region, AccessKeyID: lake.AccessKey, SecretAccessKey: lake.SecretKey,
		}},
		UserAgent: "compactor/test",
	}
}

// SQLOptions returns the options for a new SQLite catalog in dir.
func SQLOptions(dir string) catalog.Options {
	return catalog.Options{Catalog: catalog.Settings{
		Type: "sql", URI: filepath.Join(dir, "db", "catalog.db"), Warehouse: "file://" + filepath.Join(dir, "wh"),
	}}
}

// Open opens a catalog that is closed when the test ends.
func Open(t *testing.T, o catalog.Options) *catalog.Catalog {
	t.Helper()
	c, err := registry.Open(t.Context(), o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// Schema returns the schema of the tables that CreateTable creates.
func Schema() *iceberg.Schema {
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String})
}

// CreateTable creates an empty table, and its namespace if necessary.
func CreateTable(t *testing.T, c *catalog.Catalog, ns, name string) table.Identifier {
	t.Helper()
	ctx := storetest.Context(t.Context(), c.Store())
	err := c.Client().CreateNamespace(ctx, table.Identifier{ns}, nil)
	if !errors.Is(err, icecat.ErrNamespaceAlreadyExists) {
		require.NoError(t, err)
	}

	ident := table.Identifier{ns, name}
	_, err = c.Client().CreateTable(ctx, ident, Schema())
	require.NoError(t, err)
	return ident
}

// Commit sets the table property "mark" to value and returns the commit's error.
func Commit(ctx context.Context, t *testing.T, c *catalog.Catalog, tbl *table.Table, value string) error {
	t.Helper()
	meta, location, err := c.CommitTable(ctx, tbl.Identifier(),
		[]table.Requirement{table.AssertTableUUID(tbl.Metadata().TableUUID()), table.AssertRefSnapshotID(table.MainBranch, nil)},
		[]table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"mark": value})})
	if err == nil {
		require.Equal(t, value, meta.Properties()["mark"])
		require.NotEmpty(t, location)
	}
	return err
}

// CommitStale attempts a commit based on a snapshot that is not the head of the main branch.
func CommitStale(ctx context.Context, c *catalog.Catalog, ident table.Identifier) error {
	old := int64(42)
	_, _, err := c.CommitTable(ctx, ident, []table.Requirement{table.AssertRefSnapshotID(table.MainBranch, &old)},
		[]table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"mark": "stale"})})
	return err
}

// Load loads a table that must exist.
func Load(t *testing.T, c *catalog.Catalog, ident table.Identifier) *table.Table {
	t.Helper()
	tbl, err := c.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	return tbl
}

// CommitPath matches the URL path of a commit to a REST catalog.
const CommitPath = "/v1/**/namespaces/*/tables/*"
