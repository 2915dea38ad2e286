package glue_test

import (
	"maps"
	"net/http/httptest"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
)

func TestGlue_ResourceLinkIsNoSecondName(t *testing.T) {
	fake := &fakeGlue{hasLink: true, tables: map[any]map[string]any{
		"no_location": {"Name": "no_location", "VersionId": "1", "TableType": "EXTERNAL_TABLE", "Parameters": map[string]any{"table_type": "ICEBERG"}},
	}}
	server := httptest.NewServer(fake)
	t.Cleanup(server.Close)
	c := catalogtest.Open(t, catalog.Options{
		Catalog: catalog.Settings{Type: "glue", URI: server.URL, Warehouse: "file://" + t.TempDir()},
		Storage: store.Options{S3: store.S3Options{Region: "eu-west-1", AccessKeyID: "k", SecretAccessKey: "s"}},
	})
	catalogtest.CreateTable(t, c, "n", "t")
	search := func(database string) *ownership.Neighbors {
		found, err := new(ownership.Index).Search(t.Context(), c, catalogtest.Load(t, c, table.Identifier{database, "t"}), ownership.Nearest)
		require.NoError(t, err)
		return found
	}

	require.Empty(t, catalogtest.WalkNamespace(t, c, "link"), "a run visits the table once")
	for _, database := range []string{"n", "link"} {
		found := search(database)
		require.Empty(t, found.SecondName)
		require.Empty(t, found.Doubt)
		require.Empty(t, found.Gaps)
	}

	fake.mu.Lock()
	fake.tables["again"] = maps.Clone(fake.tables["t"])
	fake.tables["again"]["Name"] = "again"
	fake.mu.Unlock()
	require.Equal(t, "n.again", search("n").SecondName)
}
