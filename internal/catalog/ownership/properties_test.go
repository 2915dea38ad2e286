package ownership_test

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
)

func TestTableProperties_GCEnabledIsParsedLikeJava(t *testing.T) {
	require.ErrorIs(t, ownership.MayDelete(iceberg.Properties{"gc.enabled": "1"}), outcome.ErrSkipped)
	require.ErrorIs(t, ownership.MayDelete(iceberg.Properties{"gc.enabled": "t"}), outcome.ErrSkipped)
	require.NoError(t, ownership.MayDelete(iceberg.Properties{"gc.enabled": "tRUE"}))
	require.ErrorIs(t, ownership.MayDelete(iceberg.Properties{table.GCEnabledKey: "off"}), outcome.ErrSkipped)
	require.NoError(t, ownership.MayDelete(iceberg.Properties{table.GCEnabledKey: "TRUE"}))
	require.NoError(t, ownership.MayDelete(nil))
}
