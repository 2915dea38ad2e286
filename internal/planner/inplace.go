package planner

import (
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
)

// NewInPlace is like New, but rows stay in their partition spec even with Options.RewriteAll. Only the rows of a spec
// whose source column was dropped move to the current spec.
func NewInPlace(tbl *table.Table, r Request, s *snapshot.Snapshot) (*Plan, error) {
	p := newEmptyPlan(tbl, r, s)
	if p.Snapshot == nil {
		return p, nil
	}

	g := newGrouper(tbl, p)
	g.coarseSpecs = make(map[int]bool)
	for _, spec := range tbl.Metadata().PartitionSpecs() {
		g.coarseSpecs[spec.ID()] = spec.ID() != p.specID && !lacksSourceColumn(spec, tbl.Schema())
	}
	return p, g.run()
}
