package tableplan

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/planner"
)

// NewCopy plans a rewrite of every data file of s within its partition; see [planner.NewInPlace]. s is a part of the
// current snapshot of tbl. The options that select files are ignored, and so is an order that cannot be applied. The
// plan skips the files that findForeign returns, and cannot be refreshed.
func NewCopy(ctx context.Context, tbl *table.Table, s *snapshot.Snapshot, o planner.Options, findForeign planner.ForeignFinder) (*planner.Plan, error) {
	o.RewriteAll = true
	o.Where = ""
	o.MinPartitionIdle = 0
	o.MaxFiles = 0
	r, err := planner.NewRequest(tbl, o)
	if err != nil {
		return nil, err
	}
	if r.SkipReason != "" {
		o.Strategy = sortorder.StrategyBinpack
		o.SortBy = ""
		o.ClusterBy = ""
		if unsorted, err := planner.NewRequest(tbl, o); err == nil && unsorted.SkipReason == "" {
			r = unsorted
		}
	}

	var paths []string
	for _, e := range s.Data {
		paths = append(paths, e.Path())
	}
	for _, e := range s.Deletes.All {
		paths = append(paths, e.Path())
	}
	if r.Foreign, err = findForeign(ctx, tbl, paths); err != nil {
		return nil, err
	}
	if err := s.ReadRanges(ctx, tbl, s.Data, r.Sorting); err != nil {
		return nil, err
	}

	p, err := planner.NewInPlace(tbl, r, s)
	if err != nil {
		return nil, err
	}
	return p, readMetrics(ctx, tbl, p)
}
