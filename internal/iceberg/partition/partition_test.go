package partition

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Partition names keep non-ASCII characters readable and distinguish null from the string "null".
func TestName_Escaping(t *testing.T) {
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String})

	for want, value := range map[string]any{"s=null": nil, "s='null'": "null", "s=東京 駅/Österreich": "東京 駅/Österreich", "s=a\\x1bb": "a\x1bb"} {
		b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, "f", iceberg.ParquetFile, map[int]any{1000: value}, nil, nil, 1, 1)
		require.NoError(t, err)
		require.Equal(t, want, Name(spec, schema, b.Build()))
	}
}

func TestKey_DistinguishesTypes(t *testing.T) {
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})

	keys := make(map[string]any)
	for _, v := range []any{nil, "<nil>", "null", "n", "", "1", int64(1), 1.0, true, []byte("1")} {
		key := Key(spec, map[int]any{1000: v})
		assert.NotContains(t, keys, key, "%v", v)
		keys[key] = v
	}

	assert.Equal(t, Key(spec, map[int]any{1000: int32(7)}), Key(spec, map[int]any{1000: int64(7)}),
		"type promotion must not change the partition key")
}
