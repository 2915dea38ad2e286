package tableplan

import (
	"context"
	"maps"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// planWithAges plans s. Old files are rewritten with fewer deleted rows, but the table's metadata may no longer have
// their ages. If such ages could change the plan, planWithAges asks the object store for the modification times of the
// files, and plans again.
func planWithAges(ctx context.Context, tbl *table.Table, r planner.Request, s *snapshot.Snapshot) (*planner.Plan, error) {
	p, err := planInObservedOrder(ctx, tbl, r, s)
	if err != nil {
		return nil, err
	}
	undated := p.Undated()
	if len(undated) == 0 {
		return p, nil
	}

	r = p.Request // It has the observed orders.
	known := r.Modified
	if r.Modified, err = snapshot.ModificationTimes(ctx, tbl, undated); err != nil {
		return nil, err
	}
	maps.Copy(r.Modified, known)
	return planInObservedOrder(ctx, tbl, r, s)
}
