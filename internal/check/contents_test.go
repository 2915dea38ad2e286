package check

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// Every encoding of the same rows yields the same values.
func TestContentReader_DecodesAllEncodings(t *testing.T) {
	testenv.SkipIfShort(t)
	type occurrence struct {
		leaf  int
		value string
	}
	reader := newContentReader(Options{Memory: defaultMemory})
	rec, err := rewritetest.CorpusBatch(rewritetest.CorpusSchema(), "some", 50, 1)
	require.NoError(t, err)

	var want map[occurrence]int64
	for _, cell := range rewritetest.PairwiseCells() {
		if cell.Nulls != "some" {
			continue
		}
		raw, err := rewritetest.WriteCell(cell, rec)
		require.NoError(t, err)
		scanner, err := reader.newScanner(t.Context(), bytes.NewReader(raw), int64(len(raw)))
		require.NoError(t, err, cell)

		got := map[occurrence]int64{}
		require.NoError(t, scanner.Scan(func(leaf int, value []byte, n int64) { got[occurrence{leaf, string(value)}] += n }), cell)
		if want == nil {
			want = got
		}
		require.Equal(t, want, got, cell)
	}
	require.NotEmpty(t, want)
}
