package expire

import (
	"testing"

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
