package rest_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
)

// A table that a listing omits is not maintained, and its files are not protected from the cleanup
// of another table.
func TestList_IsComplete(t *testing.T) {
	const count = 25 // More than iceberg-go's default page size.
	lake := testenv.SharedLake(t)
	direct := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI))
	ctx, root := storetest.Context(t.Context(), direct.Store()), table.Identifier{lake.Namespace}
	for i := range count {
		catalogtest.CreateTable(t, direct, lake.Namespace, fmt.Sprintf("t%02d", i))
		require.NoError(t, direct.Client().CreateNamespace(ctx, table.Identifier{lake.Namespace, fmt.Sprintf("n%02d", i)}, nil))
	}

	for name, kind := range map[string]struct {
		path string
		list func(*testing.T, *catalog.Catalog) []table.Identifier
		drop func(table.Identifier) error
	}{
		"tables": {
			path: "/v1/namespaces/*/tables",
			list: func(t *testing.T, c *catalog.Catalog) (tables []table.Identifier) {
				for ident, err := range c.ListTables(t.Context(), root) {
					require.NoError(t, err)
					tables = append(tables, ident)
				}
				return tables
			},
			drop: func(ident table.Identifier) error { return direct.Client().DropTable(ctx, ident) },
		},
		"namespaces": {
			path: "/v1/namespaces",
			list: func(t *testing.T, c *catalog.Catalog) []table.Identifier {
				namespaces, err := c.ListNamespaces(t.Context(), root)
				require.NoError(t, err)
				return namespaces
			},
			drop: func(ident table.Identifier) error { return direct.Client().DropNamespace(ctx, ident) },
		},
	} {
		all := kind.list(t, direct)
		require.Len(t, all, count)
		listWith := func(t *testing.T, rule testenv.Rule) []table.Identifier {
			proxy := testenv.NewProxy(t, lake.CatalogURI)
			rule.Match = testenv.MethodPath(http.MethodGet, kind.path)
			proxy.Handle(rule)
			return kind.list(t, catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL)))
		}

		t.Run(name+" in pages that the server chooses", func(t *testing.T) {
			var pages atomic.Int32
			require.ElementsMatch(t, all, listWith(t, testenv.Rule{Before: func(r *http.Request) {
				pages.Add(1)
				query := r.URL.Query()
				query.Set("pageSize", "10")
				r.URL.RawQuery = query.Encode()
			}}))
			require.EqualValues(t, 3, pages.Load())
		})

		t.Run(name+" during a drop", func(t *testing.T) {
			dropFirst := func(*http.Request, int) { assert.NoError(t, kind.drop(all[0])) }
			require.Subset(t, listWith(t, testenv.Rule{Times: 1, OnForwarded: dropFirst}), all[1:])
			require.Len(t, kind.list(t, direct), count-1)
		})
	}
}
