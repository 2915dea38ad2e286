package commit_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// createWithWideSchemas creates an empty table with many equal schemas, of which the first is current.
func createWithWideSchemas(f *steptest.Fixture) {
	f.T.Helper()
	f.CreateTable(f.Ident)
	f.EditMetadata(func(meta map[string]any) { tabletest.SetWideSchemas(meta) })
}

func TestLargeMetadata_ParsedOncePerVersion(t *testing.T) {
	f, opens := steptest.NewOpenCountingFixture(t, ".metadata.json")
	createWithWideSchemas(f)
	load := func() *table.Table {
		tbl, err := f.Catalog.LoadTable(t.Context(), f.Ident)
		require.NoError(t, err)
		return tbl
	}

	first := load()
	load()
	require.Equal(t, map[string]int{first.MetadataLocation(): 1}, opens)

	_, err := f.From(first).Apply(maintenance.ExpireOptions{CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Len(t, load().Metadata().Schemas(), 1, "a new version is visible")

	schemas := first.Metadata().Schemas()
	require.Len(t, schemas, tabletest.WideSchemas)
	require.Same(t, schemas[1], first.Metadata().Schemas()[1], "schemas are not copied on access")
}
