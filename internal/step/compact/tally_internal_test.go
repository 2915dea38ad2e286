package compact

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/engine"
	"compactor/internal/parquet/column"
	"compactor/internal/result"
)

func TestReport_SumsPagesOfAllRounds(t *testing.T) {
	res := engine.Result{
		Pages:     column.Counts{Moved: 1, Recompressed: 2, Encoded: 3, ChunksConverted: 4, BytesMoved: 5, BytesEncoded: 6, BytesCopied: 7},
		NotCopied: map[string]int{"rows were deleted": 1},
	}

	var step result.Step
	addPages(&step, []engine.Result{res, res})
	addPages(&step, []engine.Result{res})

	assert.Equal(t, &result.Pages{
		Moved: 3, Recompressed: 6, Encoded: 9, ChunksConverted: 12, BytesMoved: 15, BytesEncoded: 18, BytesCopied: 21, NotCopied: map[string]int{"rows were deleted": 3},
	}, step.Pages)
}
