package rowsort

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Both curves visit every cell once. Consecutive cells on the Hilbert curve are neighbors.
func TestCurve_VisitsEveryCellOnce(t *testing.T) {
	const side = 32 // side length of the tested square, independent of rankBits
	for _, name := range []string{ZOrder, Hilbert} {
		type cell struct {
			index string
			x, y  int
		}
		var cells []cell
		for x := range side {
			for y := range side {
				ranks := []uint32{uint32(x), uint32(y)}
				if name == Hilbert {
					hilbertTransform(ranks)
				}
				cells = append(cells, cell{string(appendInterleaved(nil, ranks)), x, y})
			}
		}

		slices.SortFunc(cells, func(a, b cell) int { return strings.Compare(a.index, b.index) })
		for i := 1; i < len(cells); i++ {
			a, b := cells[i-1], cells[i]
			assert.NotEqual(t, a.index, b.index)
			if name == Hilbert {
				assert.Equal(t, 1, abs(a.x-b.x)+abs(a.y-b.y), "from %v to %v", a, b)
			}
		}
	}
}

func abs(n int) int { return max(n, -n) }
