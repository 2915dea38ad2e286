package store_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
)

// With remote signing, the client has no storage credentials and the catalog signs each request.
func TestRemoteSigning_Conforms(t *testing.T) {
	testenv.Integration(t)
	runConformance(t, func(t *testing.T) fixture {
		lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: true})
		c, err := registry.Open(t.Context(), catalog.Options{
			Catalog: catalog.Settings{Type: "rest", URI: lake.CatalogURI, Warehouse: lake.Warehouse},
			Storage: store.Options{PartSize: 5 * mib, SmallObject: mib},
		})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close()) })

		ctx, ident := storetest.Context(t.Context(), c.Store()), table.Identifier{lake.Namespace, "t"}
		require.NoError(t, c.Client().CreateNamespace(ctx, ident[:1], nil))
		_, err = c.Client().CreateTable(ctx, ident, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}))
		require.NoError(t, err)
		tbl, err := c.LoadTable(t.Context(), ident)
		require.NoError(t, err)
		f, err := tbl.FS(t.Context())
		require.NoError(t, err)

		return fixture{
			Store: c.Store(), Props: f.(*store.FS).Properties(), Root: tbl.Location() + "/data",
			PendingWrites: func(t *testing.T) []string {
				return slices.DeleteFunc(listUploads(t, lake, lake.Bucket), func(key string) bool {
					return !strings.HasPrefix("s3://"+lake.Bucket+"/"+key, tbl.Location())
				})
			},
		}
	})
}
