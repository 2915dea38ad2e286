package rest_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
)

// specialNames contains names that need escaping, and the names that incorrect escaping would turn
// them into.
var specialNames = []string{
	"a b", "a%20b", "a+b", "a%2Bb", "a%2520b", "100%", "a/b", "a%2Fb", "a", "b", "a.b", "..", "%2E%2E", "a?b", "a#b", "a&b=c", "a;b", `a"b'c`,
	"été", "e\u0301te\u0301", "表", "A", "tables",
}

// createTableViaHTTP creates a table with a raw request, because iceberg-go rejects some names.
// The location is derived from n, not the name, because Java's FileIO truncates paths at a
// question mark.
func createTableViaHTTP(t *testing.T, lake *testenv.Lake, prefix string, ident table.Identifier, n int) {
	t.Helper()
	schema, err := json.Marshal(catalogtest.Schema())
	require.NoError(t, err)

	levels, name := slices.Clone(ident[:len(ident)-1]), ident[len(ident)-1]
	for i, level := range levels {
		levels[i] = strings.ReplaceAll(url.PathEscape(level), "+", "%2B")
	}
	separator := "%1F"
	if prefix == "" {
		separator = "%2E" // used by the reference server
	}

	body, err := json.Marshal(map[string]any{
		"name": name, "schema": json.RawMessage(schema), "location": fmt.Sprintf("s3://%s/%s/%d", lake.Bucket, lake.Namespace, n),
		"properties": map[string]string{"own": strings.Join(ident, "|")},
	})
	require.NoError(t, err)
	resp, err := http.Post(lake.CatalogURI+"/v1"+prefix+"/namespaces/"+strings.Join(levels, separator)+"/tables", "application/json", bytes.NewReader(body))
	require.NoError(t, err)
	response, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusOK, resp.StatusCode, "%q: %s", ident, response)
}

func TestNames_AreEscaped(t *testing.T) {
	testenv.Integration(t)
	t.Run("lakekeeper", func(t *testing.T) { // Lakekeeper's names are case-insensitive.
		testNamesResolve(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{}), "/"+testenv.LakekeeperPrefix,
			slices.DeleteFunc(slices.Clone(specialNames), func(name string) bool { return name == "A" }))
	})
	t.Run("reference", func(t *testing.T) { // This server decodes a plus as a space and rejects some escapes.
		testNamesResolve(t, testenv.SharedLake(t), "", slices.DeleteFunc(slices.Clone(specialNames), func(name string) bool {
			return strings.ContainsAny(name, "%/") || name == ".."
		}))
	})
}

func testNamesResolve(t *testing.T, lake *testenv.Lake, prefix string, names []string) {
	t.Helper()
	c := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI))
	ctx := storetest.Context(t.Context(), c.Store())
	root := table.Identifier{lake.Namespace}
	require.NoError(t, c.Client().CreateNamespace(ctx, root, nil))

	want := map[string][]table.Identifier{}
	var all []table.Identifier
	add := func(ident ...string) {
		createTableViaHTTP(t, lake, prefix, ident, len(all))
		all = append(all, ident)
		ns := strings.Join(ident[:len(ident)-1], "|")
		want[ns] = append(want[ns], ident)
	}
	for _, name := range names {
		add(lake.Namespace, name)
		if strings.ContainsAny(name, "/") || name == ".." || (prefix == "" && strings.Contains(name, ".")) {
			continue // In a namespace, iceberg-go rejects "/" and "..", and "." is the reference server's separator.
		}
		require.NoError(t, c.Client().CreateNamespace(ctx, table.Identifier{lake.Namespace, name}, nil))
		add(lake.Namespace, name, "t")
	}

	for _, idents := range want {
		var listed []table.Identifier
		for id, err := range c.ListTables(ctx, idents[0][:len(idents[0])-1]) {
			require.NoError(t, err)
			listed = append(listed, id)
		}
		require.ElementsMatch(t, idents, listed)
	}

	for _, ident := range all {
		tbl := catalogtest.Load(t, c, ident)
		require.Equal(t, ident, tbl.Identifier())
		require.Equal(t, strings.Join(ident, "|"), tbl.Properties()["own"])
		require.NoError(t, catalogtest.Commit(ctx, t, c, tbl, strings.Join(ident, "|")))
	}

	for _, ident := range all {
		require.Equal(t, strings.Join(ident, "|"), catalogtest.Load(t, c, ident).Properties()["mark"])
	}
}

// In a case-insensitive catalog, every spelling of a name resolves to the listed spelling.
func TestCanonicalName(t *testing.T) {
	for name, lake := range map[string]*testenv.Lake{
		"lakekeeper": testenv.NewLakekeeper(t, testenv.LakekeeperOptions{}), "reference": testenv.SharedLake(t),
	} {
		t.Run(name, func(t *testing.T) {
			proxy := testenv.NewProxy(t, lake.CatalogURI)
			c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
			root := lake.Namespace
			catalogtest.CreateTable(t, c, root, "items")
			catalogtest.CreateTable(t, c, root, "Orders")
			listed := func(names ...string) table.Identifier {
				ident, err := c.CanonicalName(t.Context(), names)
				require.NoError(t, err)
				return ident
			}

			want := table.Identifier{root, "Orders"}
			require.Equal(t, want, listed(want...))
			for _, input := range []table.Identifier{{root, "orders"}, {strings.ToUpper(root), "ORDERS"}} {
				if name == "reference" {
					want = input
				}
				require.Equal(t, want, listed(input...))
			}
			require.Equal(t, name == "lakekeeper", c.IsCaseInsensitive(t.Context(), table.Identifier{root, "Orders"}))
			require.Equal(t, table.Identifier{root, "None"}, listed(root, "None"))

			proxy.Handle(testenv.Rule{
				Match:  func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/tables") },
				Action: testenv.RespondWithoutForward(http.StatusForbidden, `{"error":{"message":"not yours","type":"ForbiddenException","code":403}}`),
			})
			input := table.Identifier{root, "orders"}
			ident, err := c.CanonicalName(t.Context(), input)
			require.Equal(t, input, ident)
			require.Equal(t, name == "lakekeeper", err != nil, "%v", err)
		})
	}
}

func TestNames_EscapedWhenRenewingCredentials(t *testing.T) {
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{CredentialTTL: time.Millisecond})
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	o := catalogtest.LakeOptions(lake, proxy.URL)
	o.Storage.S3 = store.S3Options{}
	c := catalogtest.Open(t, o)
	require.NoError(t, c.Client().CreateNamespace(t.Context(), table.Identifier{lake.Namespace}, nil))
	ident := table.Identifier{lake.Namespace, "a%20b"}
	createTableViaHTTP(t, lake, "/"+testenv.LakekeeperPrefix, ident, 0)
	tbl := catalogtest.Load(t, c, ident)

	proxy.ResetRequests()
	_, err := tableFileIO(t, tbl).ReadFile(tbl.MetadataLocation())
	require.NoError(t, err)

	require.NotZero(t, proxy.Count(func(r testenv.Request) bool {
		return strings.HasSuffix(r.Path, "/tables/a%20b") && r.Status == http.StatusOK
	}))
}

func TestNames_SigV4CommitRejectsEscapedName(t *testing.T) {
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	o := catalogtest.LakeOptions(lake, proxy.URL)
	o.Catalog.Credential, o.Catalog.SigV4, o.Catalog.SigningRegion = "", true, lake.Region
	c := catalogtest.Open(t, o)
	tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "a b"))

	err := catalogtest.Commit(t.Context(), t, c, tbl, "x")
	require.ErrorContains(t, err, "cannot be committed to with SigV4")
	require.Equal(t, catalog.Rejected, catalog.Classify(err))
	require.Zero(t, proxy.Count(isCommit))
}

func TestLoadTable_ReportsView(t *testing.T) {
	lake := testenv.SharedLake(t)
	c := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI))
	require.NoError(t, c.Client().CreateNamespace(t.Context(), table.Identifier{lake.Namespace}, nil))
	resp, err := http.Post(lake.CatalogURI+"/v1/namespaces/"+lake.Namespace+"/views", "application/json", strings.NewReader(`{
		"name": "a+view", "properties": {},
		"schema": {"type": "struct", "schema-id": 0, "fields": [{"id": 1, "name": "one", "type": "int", "required": false}]},
		"view-version": {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "summary": {}, "default-namespace": [],
			"representations": [{"type": "sql", "dialect": "spark", "sql": "SELECT 1 AS one"}]}}`))
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusOK, resp.StatusCode)

	_, err = c.LoadTable(t.Context(), table.Identifier{lake.Namespace, "a+view"})
	require.ErrorIs(t, err, catalog.ErrView)
	_, err = c.LoadTable(t.Context(), table.Identifier{lake.Namespace, "missing"})
	require.ErrorContains(t, err, "has no tables")
}
