package engine

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestFallbackReason_CorruptFile(t *testing.T) {
	fallback := fallbackReason(fmt.Errorf("column id: %w: 3 values", parquet.ErrCorrupt))
	require.NotNil(t, fallback)
	assert.Equal(t, ruleCorrupt, fallback.Rule)

	assert.Nil(t, fallbackReason(fmt.Errorf("column id: %w", parquet.ErrChecksum)), "the general engine would fail too")
	assert.Nil(t, fallbackReason(errors.New("read file: no such host")))
}
