package tableplan

import (
	"context"
	"maps"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// planOwnFiles plans s without the files that are in the directories of other tables. Finding those files can take a
// search of the catalog, so it first asks only about the files that the plan would read.
func planOwnFiles(ctx context.Context, tbl *table.Table, r planner.Request, s *snapshot.Snapshot) (*planner.Plan, error) {
	p, err := planWithAges(ctx, tbl, r, s)
	if err != nil || r.FindForeign == nil {
		return p, err
	}
	inputs := inputsOf(tbl, p)
	if len(inputs) == 0 {
		return p, nil
	}
	if found, err := r.FindForeign(ctx, tbl, inputs); err != nil || len(found) == 0 {
		return p, err
	}

	// The next plan may select other files, so ask about all of them.
	var paths []string
	for _, e := range slices.Concat(s.Data, s.Deletes.All) {
		paths = append(paths, e.Path())
	}
	r = p.Request // It has the observed orders and the ages.
	if r.Foreign, err = r.FindForeign(ctx, tbl, paths); err != nil {
		return nil, err
	}
	return planWithAges(ctx, tbl, r, s)
}

// inputsOf returns the paths of the data and delete files that the rewrites and conversions of p read.
func inputsOf(tbl *table.Table, p *planner.Plan) []string {
	files := planner.NewConversion(tbl, p, new(snapshot.Coverage), p.Groups).Files
	for _, g := range p.Groups {
		files = append(files, g.Files...)
	}

	paths := make(map[string]bool, len(files))
	var seen snapshot.DeleteSet
	for _, f := range files {
		paths[f.Data.FilePath()] = true
		unseen := snapshot.Applied{Vector: f.Applied.Vector, Positional: seen.Add(f.Applied.Positional), Equality: seen.Add(f.Applied.Equality)}
		for _, d := range unseen.Entries() {
			paths[d.Path()] = true
		}
	}
	return slices.Collect(maps.Keys(paths))
}
