//go:build !long

package splice

import "compactor/internal/testing/rewritetest"

// corpusCells returns a covering subset of the test matrix. The "long" build tag selects all of it.
func corpusCells() []rewritetest.Cell { return rewritetest.PairwiseCells() }
