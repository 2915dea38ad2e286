package column

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestChunkWriter_DoesNotRetainLongPageBounds(t *testing.T) {
	desc := parquet.ColumnDescriptor{Type: parquet.ByteArray}
	for _, lower := range []string{"", strings.Repeat("a", 1000)} {
		exact := parquet.NewSummary(desc, []byte(lower), []byte(strings.Repeat("€", 1000)))
		w := newChunkWriter(desc, &Decisions{}, Options{}, &buffers{})
		require.NoError(t, w.writePage(encodedPage{values: 2, rows: 2, summary: exact}))
		require.Less(t, cap(w.pageSummaries[0].Min)+cap(w.pageSummaries[0].Max), 200)

		require.Equal(t, parquet.NewColumnIndex(desc, []parquet.Summary{exact}, []int{2}), w.finish().Index)
	}
}
