package column

import "math/bits"

// RowSet is a bitmap of row numbers within a row group. Nil is the empty set.
type RowSet []uint64

// NewRowSet returns an empty set for the row numbers below rows.
func NewRowSet(rows int64) RowSet { return make(RowSet, (rows+63)/64) }

// Add adds a row to the set.
func (s RowSet) Add(row int64) { s[row>>6] |= 1 << (row & 63) }

// Has reports whether the set contains a row.
func (s RowSet) Has(row int64) bool { return s != nil && s[row>>6]&(1<<(row&63)) != 0 }

// count returns the number of members in [from, to).
func (s RowSet) count(from, to int64) (n int64) {
	for s != nil && from < to {
		width := min(64-from&63, to-from)
		n += int64(bits.OnesCount64(s[from>>6] >> (from & 63) << (64 - width)))
		from += width
	}
	return n
}

// Selection is the rows [From, To) of a row group, except for deleted rows.
type Selection struct {
	From, To int64
	Deleted  RowSet
}

// Len returns the number of selected rows.
func (s Selection) Len() int64 { return s.count(s.From, s.To) }

// count returns the number of selected rows in [from, to).
func (s Selection) count(from, to int64) int64 {
	from, to = max(from, s.From), min(to, s.To)
	return max(0, to-from) - s.Deleted.count(from, to)
}

// includesAll reports whether every row of a page is selected.
func (s Selection) includesAll(rows rowRange) bool {
	return s.count(rows.from, rows.to) == rows.to-rows.from
}

// apply removes the unselected rows from a decoded page.
func (s Selection) apply(v *Vector, rows rowRange) {
	switch {
	case s.includesAll(rows):
	case v.desc.MaxRep == 0:
		s.applyFlat(v, rows)
	default:
		s.applyRepeated(v, rows)
	}
}

// applyFlat copies whole runs of live rows, because deleted rows are usually sparse.
func (s Selection) applyFlat(v *Vector, rows rowRange) {
	kept := v.slots[:0]
	for row, end := max(rows.from, s.From), min(rows.to, s.To); row < end; {
		deleted := s.Deleted.next(row, end)
		kept = append(kept, v.slots[row-rows.from:deleted-rows.from]...)
		row = deleted + 1
	}
	v.slots = kept
}

// next returns the first member in [from, to), or to if there is none.
func (s RowSet) next(from, to int64) int64 {
	for ; s != nil && from < to; from += 64 - from&63 {
		if word := s[from>>6] >> (from & 63); word != 0 {
			return min(to, from+int64(bits.TrailingZeros64(word)))
		}
	}
	return to
}

func (s Selection) applyRepeated(v *Vector, rows rowRange) {
	row := rows.from
	kept := 0
	for i, level := range v.rep {
		if level == 0 && i > 0 {
			row++
		}
		if row >= s.From && row < s.To && !s.Deleted.Has(row) {
			v.slots[kept] = v.slots[i]
			v.rep[kept] = level
			kept++
		}
	}
	v.slots = v.slots[:kept]
	v.rep = v.rep[:kept]
}
