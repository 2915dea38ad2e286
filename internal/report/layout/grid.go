package layout

import (
	"cmp"
	"slices"
	"strings"
)

// minNameWidth is the width to which a flexible column shrinks before other columns are dropped.
const minNameWidth = 20

// Column is a column of a grid.
type Column struct {
	Title     string
	Cells     []Span
	AlignLeft bool
	// DropOrder decides which columns a narrow terminal omits: the highest first, and none with 0.
	DropOrder int
	// IsFlexible gives a cell that is too wide its own line. It is only for the first column.
	IsFlexible bool
}

// Cells returns a cell in the plain tone for each row.
func Cells[T any](rows []T, cell func(T) string) (cells []Span) {
	for _, row := range rows {
		cells = append(cells, Span{Text: cell(row)})
	}
	return cells
}

func (c Column) width() int {
	width := length(c.Title)
	for _, cell := range c.Cells {
		width = max(width, length(cell.Text))
	}
	return width
}

// fitColumns returns the columns that fit in a terminal, and the width of the flexible one.
func fitColumns(columns []Column, terminal int) (_ []Column, flexibleWidth int) {
	for {
		left := terminal + 2
		wanted := 0
		for _, c := range columns {
			left -= 2
			if c.IsFlexible {
				wanted = c.width()
			} else {
				left -= c.width()
			}
		}

		drop := slices.MaxFunc(columns, func(a, b Column) int { return cmp.Compare(a.DropOrder, b.DropOrder) }).DropOrder
		switch {
		case terminal == 0:
			return columns, wanted
		case left >= min(wanted, minNameWidth) || drop == 0:
			return columns, min(wanted, max(left, minTextWidth))
		}
		columns = slices.DeleteFunc(slices.Clone(columns), func(c Column) bool { return c.DropOrder == drop })
	}
}

// Grid writes columns of equal length, with the titles in bold.
func (t *Text) Grid(columns []Column) {
	columns, flexibleWidth := fitColumns(columns, t.opts.Width)
	lines := make([]string, 1+len(columns[0].Cells))
	for _, c := range columns {
		width := c.width()
		if c.IsFlexible {
			width = flexibleWidth
		}
		for i, cell := range append([]Span{{title, c.Title}}, c.Cells...) {
			text := t.paint(cell.Tone, sanitize(cell.Text))
			space := width - length(cell.Text)
			switch {
			case space < 0:
				lines[i] += text + "\n" + spaces(width+2)
			case c.AlignLeft:
				lines[i] += text + spaces(space+2)
			default:
				lines[i] += spaces(space) + text + "  "
			}
		}
	}

	for _, line := range lines {
		t.writeLine(strings.TrimRight(line, "\n "))
	}
}
