package tableplan

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// planIdle returns the empty plan of a large table that has no work, for a third of the cost of a survey. Without
// deletes and a sort order, only files of the wrong size can be selected, so the planner needs no others.
//
// It returns snapshot.ErrNotScreened if the table may have work. New files come first in a manifest list, so
// that usually takes only a few reads.
func planIdle(ctx context.Context, tbl *table.Table, r planner.Request) (*planner.Plan, error) {
	o := r.Options
	if o.RewriteAll || o.Where != "" || len(r.Sorting.Keys) > 0 || r.SkipReason != "" {
		return nil, snapshot.ErrNotScreened
	}

	unmerged := make(map[string]int) // by partition
	s, err := snapshot.Screen(ctx, tbl, loadOptions(o, o.FilesPerBatch()), func(e *snapshot.Entry) (bool, error) {
		if !o.HasWrongSize(e) {
			return false, nil
		}
		if !planner.IsOutput(e) {
			unmerged[e.Scope()]++
		}
		if unmerged[e.Scope()] >= max(2, o.MinInputFiles) {
			return false, snapshot.ErrNotScreened
		}
		return true, nil
	})
	if err != nil {
		return nil, err
	}

	p, err := planner.New(tbl, r, s)
	if err != nil || len(p.Groups)+len(p.Skipped) > 0 {
		return nil, snapshot.ErrNotScreened
	}
	p.Loader = snapshot.NewLoader()
	return p, nil
}
