//go:build long

package rewrite

import "compactor/internal/testing/rewritetest"

func corpusCells() []rewritetest.Cell { return rewritetest.Cells() }
