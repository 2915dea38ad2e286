package manifests

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/outcome"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// Missing or duplicate entries prevent the commit.
func TestRewriteManifests_VerifiesEntries(t *testing.T) {
	ctx, dir, ident := t.Context(), t.TempDir(), table.Identifier{"ns", "events"}
	cat, err := registry.Open(ctx, catalog.Options{Catalog: catalog.Settings{
		Type: "sql", Name: "test", URI: "sqlite:" + filepath.Join(dir, "catalog.db"), Warehouse: "file://" + dir,
	}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cat.Close()) })
	tabletest.Create(storetest.Context(ctx, cat.Store()), t, cat.Client(), ident, tabletest.Schema())
	tbl, err := cat.LoadTable(ctx, ident)
	require.NoError(t, err)
	tbl = tabletest.AppendFiles(t, tbl, 4, 3)

	plan, err := newPlan(ctx, tbl, Options{TargetSize: DefaultTargetSize}, nil)
	require.NoError(t, err)
	r, err := newRewrite(ctx, tbl, tableio.New(), Options{TargetSize: DefaultTargetSize, Memory: 1 << 30})
	require.NoError(t, err)
	require.NoError(t, r.run(ctx, plan))
	require.NoError(t, r.verify(ctx, tbl))

	complete := r.written
	r.written = nil
	require.ErrorIs(t, r.verify(ctx, tbl), outcome.ErrIntegrity, "a manifest is missing")

	r.written = slices.Concat(complete, complete)
	require.ErrorIs(t, r.verify(ctx, tbl), outcome.ErrIntegrity, "a manifest is duplicated")
}
