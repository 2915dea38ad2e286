//go:build long

package engine

import "compactor/internal/testing/rewritetest"

func corpusCells() []rewritetest.Cell { return rewritetest.Cells() }
