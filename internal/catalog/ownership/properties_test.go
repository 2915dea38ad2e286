package ownership

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
)

func TestTableProperties_GCEnabledIsParsedLikeJava(t *testing.T) {
	require.ErrorIs(t, MayDelete(iceberg.Properties{"gc.enabled": "1"}), outcome.ErrSkipped)
	require.ErrorIs(t, MayDelete(iceberg.Properties{"gc.enabled": "t"}), outcome.ErrSkipped)
	require.NoError(t, MayDelete(iceberg.Properties{"gc.enabled": "tRUE"}))
	require.ErrorIs(t, MayDelete(iceberg.Properties{table.GCEnabledKey: "off"}), outcome.ErrSkipped)
	require.NoError(t, MayDelete(iceberg.Properties{table.GCEnabledKey: "TRUE"}))
	require.NoError(t, MayDelete(nil))
}
