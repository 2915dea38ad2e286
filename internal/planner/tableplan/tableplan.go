// Package tableplan plans a stored table. It reads a snapshot with package snapshot, and passes it to package
// planner, which makes all decisions.
package tableplan

import (
	"context"
	"fmt"
	"maps"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// Replan makes a new plan for the current snapshot of tbl, a later version of the table that p was made for. Unlike
// Refresh, it selects files and forms groups again. It reuses the options and cached manifests of p, and covers the
// same batch if p covers only a part of the table. It does not modify p.
func Replan(ctx context.Context, tbl *table.Table, p *planner.Plan) (*planner.Plan, error) {
	r, err := planner.NewRequest(tbl, p.Request.Given)
	if err != nil {
		return nil, err
	}
	r.EarlierGroups = p.Request.EarlierGroups
	r.Modified = p.Request.Modified
	r.Foreign = p.Request.Foreign
	r.FindForeign = p.Request.FindForeign
	if len(r.Sorting.Keys) == 0 {
		r.Observed = maps.Clone(p.Request.Observed)
	}
	return build(ctx, tbl, r, p.Loader, 0)
}

// Refresh returns a plan with the groups of p, brought up to date with the current snapshot of tbl, a later version of
// the table. It selects no new files; see [planner.Refresh]. It reuses cached manifests and does not modify p. It fails
// if a manifest cannot be read, and can be retried.
func Refresh(ctx context.Context, tbl *table.Table, p *planner.Plan) (*planner.Plan, error) {
	r := p.Request.Reapply(tbl)
	s, err := p.Loader.Load(ctx, tbl, loadOptions(r.Options, 0))
	if err != nil {
		return nil, err
	}

	next, err := planner.Refresh(tbl, r, s, p)
	if err != nil {
		return nil, err
	}
	next.Loader = p.Loader
	if err := readMetrics(ctx, tbl, next); err != nil {
		return nil, fmt.Errorf("refresh plan: %w", err)
	}
	return next, nil
}

// build loads the current snapshot of tbl with loader, and plans it. If maxEntries is positive and the snapshot has
// more manifest entries, it fails with snapshot.ErrTooLarge.
func build(ctx context.Context, tbl *table.Table, r planner.Request, loader *snapshot.Loader, maxEntries int) (*planner.Plan, error) {
	s, err := loader.Load(ctx, tbl, loadOptions(r.Options, maxEntries))
	if err != nil {
		return nil, err
	}

	p, err := planSnapshot(ctx, tbl, r, s)
	if err != nil {
		return nil, fmt.Errorf("plan snapshot %d: %w", s.ID, err)
	}
	p.Loader = loader
	return p, nil
}

// planSnapshot plans s, which was loaded without column statistics. Before planning, it reads the statistics for
// r.Where and the sort order. Afterward, it reads those that the rewrite needs, only for the selected files. s is nil
// if the table has no snapshot.
func planSnapshot(ctx context.Context, tbl *table.Table, r planner.Request, s *snapshot.Snapshot) (*planner.Plan, error) {
	if s == nil || r.SkipReason != "" {
		return planner.New(tbl, r, s)
	}

	if r.Where != nil {
		if err := s.Select(ctx, tbl, r.Where); err != nil {
			return nil, err
		}
	}
	if err := s.ReadRanges(ctx, tbl, s.Data, r.Sorting); err != nil {
		return nil, err
	}

	p, err := planOwnFiles(ctx, tbl, r, s)
	if err != nil {
		return nil, err
	}
	return p, readMetrics(ctx, tbl, p)
}

// readMetrics reads the column metrics that a rewrite needs, such as NaN counts, into the entries of the files in p's
// groups.
func readMetrics(ctx context.Context, tbl *table.Table, p *planner.Plan) error {
	var inputs []*snapshot.Entry
	for _, g := range p.Groups {
		for _, f := range g.Files {
			inputs = append(inputs, f.Entry)
		}
	}
	return snapshot.ReadMetrics(ctx, tbl, inputs, p.Request.Sorting)
}

func loadOptions(o planner.Options, maxEntries int) snapshot.LoadOptions {
	out := snapshot.LoadOptions{SmallBytes: o.MinFileSize, MaxEntries: maxEntries}
	if o.StreamMaxAge >= 0 {
		out.UpsertsSince = new(o.Now.Add(-o.StreamMaxAge))
	}
	return out
}
