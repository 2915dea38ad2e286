package planner

import (
	"fmt"

	"github.com/apache/iceberg-go"
)

// TruncationNotes returns advice for each leading sort column or clustering column whose bounds are
// too short to tell the outputs of a group apart.
func (o *Overlap) TruncationNotes(outputs []iceberg.DataFile) (notes []string) {
	for _, order := range o.orders {
		key := order.Keys[0]
		length := boundsLength(o.meta.Properties(), key.Name)
		files, shared := make(map[string]int), false
		for _, df := range outputs {
			if prefix, ok := key.TruncatedPrefix(df, length); ok {
				files[prefix]++
				shared = shared || files[prefix] > 1
			}
		}

		if shared {
			notes = append(notes, fmt.Sprintf("values of %s share a prefix that fills their truncate(%d) bounds, so queries cannot skip files by it: "+
				"set the table property %s to truncate(%d) or full, then sort with --rewrite-all", key.Name, length, MetricsColumnPrefix+key.Name, 4*length))
		}
	}
	return notes
}
