package expire

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

func TestUnusedMetadata_AllocationsDoNotGrowPerColumn(t *testing.T) {
	meta, err := table.ParseMetadataBytes(tabletest.WideMetadata(t))
	require.NoError(t, err)

	require.Less(t, testing.AllocsPerRun(1, func() {
		schemas, _ := unusedMetadata(meta, nil, map[int]bool{}, false)
		require.Len(t, schemas, tabletest.WideSchemas-1)
	}), float64(tabletest.WideSchemas*tabletest.WideColumns))
}

// evolvedTable is metadata with the given schemas, of which the last is current, and specs, of which 0 is the default.
type evolvedTable struct {
	table.Metadata

	schemas []*iceberg.Schema
	specs   []iceberg.PartitionSpec
}

func (e evolvedTable) Schemas() []*iceberg.Schema              { return e.schemas }
func (e evolvedTable) CurrentSchema() *iceberg.Schema          { return e.schemas[len(e.schemas)-1] }
func (e evolvedTable) PartitionSpecs() []iceberg.PartitionSpec { return e.specs }
func (evolvedTable) DefaultPartitionSpec() int                 { return 0 }

// Old manifests cannot be decoded without the types that their bounds and partition values were written with.
func TestUnusedMetadata_KeepsWhatOldFilesNeed(t *testing.T) {
	t.Parallel()
	type columns = []iceberg.NestedField
	key, added := iceberg.NestedField{ID: 1, Name: "key", Type: iceberg.PrimitiveTypes.String}, iceberg.NestedField{ID: 4, Name: "added", Type: iceberg.PrimitiveTypes.String}
	narrow, wide := iceberg.NestedField{ID: 2, Name: "n", Type: iceberg.PrimitiveTypes.Int32}, iceberg.NestedField{ID: 2, Name: "n", Type: iceberg.PrimitiveTypes.Int64}
	nested := func(f iceberg.NestedField) iceberg.NestedField {
		return iceberg.NestedField{ID: 3, Name: "parent", Type: &iceberg.StructType{FieldList: columns{f}}}
	}
	byN := iceberg.NewPartitionSpecID(1, iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "n", Transform: iceberg.IdentityTransform{}})

	for name, c := range map[string]struct {
		schemas  []columns
		kept     []table.Snapshot
		usesSpec bool // a retained manifest is partitioned by n
		unused   []int
	}{
		"dropped column":                      {schemas: []columns{{key, narrow}, {key}}, unused: []int{0}},
		"dropped partition column":            {schemas: []columns{{key, narrow}, {key}}, usesSpec: true},
		"promoted column":                     {schemas: []columns{{narrow}, {wide}}},
		"promoted nested column":              {schemas: []columns{{nested(narrow)}, {nested(wide)}}},
		"two schemas have the old type":       {schemas: []columns{{narrow}, {narrow, added}, {wide, added}}, unused: []int{0}},
		"a snapshot uses the schema":          {schemas: []columns{{key}, {key, added}}, kept: []table.Snapshot{{SchemaID: new(0)}}},
		"a snapshot may use any schema":       {schemas: []columns{{key}, {key, added}}, kept: []table.Snapshot{{}}},
		"no snapshot uses the current schema": {schemas: []columns{{key, added}, {key}}, kept: []table.Snapshot{{SchemaID: new(0)}}},
	} {
		meta := evolvedTable{specs: []iceberg.PartitionSpec{*iceberg.UnpartitionedSpec, byN}}
		for id, fields := range c.schemas {
			meta.schemas = append(meta.schemas, iceberg.NewSchema(id, fields...))
		}

		schemas, specs := unusedMetadata(meta, c.kept, map[int]bool{1: c.usesSpec}, false)
		require.Equal(t, c.unused, schemas, name)
		require.NotContains(t, specs, 0, name)
		require.Equal(t, c.usesSpec, len(specs) == 0, name)
	}
}
