package inspect

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"
)

// minNameWidth is the width to which a flexible column shrinks before other columns are dropped.
const minNameWidth = 20

// column is a column of a grid.
type column struct {
	cells     []string // the title comes first
	alignLeft bool
	// dropOrder decides which columns a narrow terminal omits: the highest first, and none with 0.
	dropOrder int
	flexible  bool // a cell that is too wide gets its own line; only for the first column
}

func (c column) width() (width int) {
	for _, cell := range c.cells {
		width = max(width, utf8.RuneCountInString(cell))
	}
	return width
}

// fitColumns returns the columns that fit in a terminal, and the width of the flexible one.
func fitColumns(columns []column, terminal int) (_ []column, flexibleWidth int) {
	for {
		left := terminal + 2
		wanted := 0
		for _, c := range columns {
			left -= 2
			if c.flexible {
				wanted = c.width()
			} else {
				left -= c.width()
			}
		}

		drop := slices.MaxFunc(columns, func(a, b column) int { return cmp.Compare(a.dropOrder, b.dropOrder) }).dropOrder
		switch {
		case terminal == 0:
			return columns, wanted
		case left >= min(wanted, minNameWidth) || drop == 0:
			return columns, min(wanted, max(left, minTextWidth))
		}
		columns = slices.DeleteFunc(slices.Clone(columns), func(c column) bool { return c.dropOrder == drop })
	}
}

// formatGrid aligns columns of equal length, with the titles in bold.
func formatGrid(columns []column, o TextOptions) string {
	columns, flexibleWidth := fitColumns(columns, o.Width)
	lines := make([]string, len(columns[0].cells))
	for _, c := range columns {
		width := c.width()
		if c.flexible {
			width = flexibleWidth
		}
		for i, cell := range c.cells {
			switch space := width - utf8.RuneCountInString(cell); {
			case space < 0:
				lines[i] += cell + "\n" + pad("", width) + "  "
			case c.alignLeft:
				lines[i] += cell + pad("", space) + "  "
			default:
				lines[i] += pad("", space) + cell + "  "
			}
		}
	}

	for i, line := range lines {
		lines[i] = strings.TrimRight(line, " ")
	}
	lines[0] = (&textLayout{opts: o}).colorize(styleTitle, lines[0])
	return strings.Join(lines, "\n") + "\n"
}

// cellsOf returns the title followed by one cell for each row.
func cellsOf[T any](title string, rows []T, cell func(T) string) []string {
	cells := []string{title}
	for _, row := range rows {
		cells = append(cells, cell(row))
	}
	return cells
}
