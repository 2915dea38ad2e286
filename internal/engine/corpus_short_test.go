//go:build !long

package engine

import "compactor/internal/testing/rewritetest"

// corpusCells returns one cell per page version and encoding, with varying codecs and null
// patterns. With the build tag "long", it returns all combinations.
func corpusCells() (out []rewritetest.Cell) {
	for i, c := range rewritetest.PairwiseCells() {
		if i%4 == i/4%4 {
			out = append(out, c)
		}
	}
	return out
}
