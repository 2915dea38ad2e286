package maintenance

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

const wideSchemas, wideColumns = 20, 500

// createWithWideSchemas creates an empty table with many equal schemas, of which the first is current.
func (f *fixture) createWithWideSchemas() {
	f.t.Helper()
	f.createTable(f.ident)

	fields, schemas := make([]iceberg.NestedField, wideColumns), make([]*iceberg.Schema, wideSchemas)
	for i := range fields {
		fields[i] = iceberg.NestedField{ID: i + 1, Name: fmt.Sprint("c", i), Type: iceberg.PrimitiveTypes.Int64}
	}
	for i := range schemas {
		schemas[i] = iceberg.NewSchema(i, fields...)
	}
	f.editMetadata(func(meta map[string]any) { meta["schemas"], meta["last-column-id"] = schemas, wideColumns })
}

func TestLargeMetadata_AllocationsDoNotGrowPerColumn(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithWideSchemas()
	tbl := f.load()

	for name, run := range map[string]func(){
		"unused schemas": func() {
			schemas, _ := unusedMetadata(tbl.Metadata(), nil, map[int]bool{}, false)
			require.Len(t, schemas, wideSchemas-1)
		},
		"logged version": func() {
			_, err := readLoggedVersion(t.Context(), tbl, tbl.MetadataLocation())
			require.NoError(t, err)
		},
	} {
		require.Less(t, testing.AllocsPerRun(1, run), float64(wideSchemas*wideColumns), name)
	}
}

func TestLargeMetadata_ParsedOncePerVersion(t *testing.T) {
	f, opens := newOpenCountingFixture(t, ".metadata.json")
	f.createWithWideSchemas()
	load := func() *table.Table {
		tbl, err := f.cat.LoadTable(t.Context(), f.ident)
		require.NoError(t, err)
		return tbl
	}

	first := load()
	load()
	require.Equal(t, map[string]int{first.MetadataLocation(): 1}, opens)

	_, err := f.maintainer.Expire(t.Context(), first, ExpireOptions{CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Len(t, load().Metadata().Schemas(), 1, "a new version is visible")

	schemas := first.Metadata().Schemas()
	require.Len(t, schemas, wideSchemas)
	require.Same(t, schemas[1], first.Metadata().Schemas()[1], "schemas are not copied on access")
}
