package inspect

import (
	"cmp"
	"slices"
)

// Ranked returns a copy of tables sorted by the benefit of compaction, and then by the steps that are due
// and the bytes that are not live.
func Ranked(tables []Health) []Health {
	sorted := slices.Clone(tables)
	slices.SortStableFunc(sorted, func(a, b Health) int {
		return cmp.Or(cmp.Compare(b.Compaction.Benefit, a.Compaction.Benefit), cmp.Compare(b.countDue(), a.countDue()),
			cmp.Compare(b.Storage.Reclaimable, a.Storage.Reclaimable), cmp.Compare(b.Storage.Retained, a.Storage.Retained))
	})
	return sorted
}

func (h Health) countDue() (steps int) {
	for _, v := range h.Steps {
		if v.Due {
			steps++
		}
	}
	return steps
}
