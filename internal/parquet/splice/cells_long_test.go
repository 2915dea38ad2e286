//go:build long

package splice

import "compactor/internal/testing/rewritetest"

func corpusCells() []rewritetest.Cell { return rewritetest.Cells() }
