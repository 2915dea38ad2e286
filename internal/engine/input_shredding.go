package engine

import (
	"context"
	"slices"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/shredding"
)

// chooseShredding returns, by field ID, the layout that each variant has in the largest file that shreds it.
// The pages of that file can then be moved. It reads footers only until every variant has a layout.
func (r *inputReader) chooseShredding(ctx context.Context, files []snapshot.File) (map[int]*shredding.Layout, error) {
	output, err := r.files.Schema()
	if err != nil {
		return nil, err
	}
	layouts := make(map[int]*shredding.Layout)
	needsLayout := func(c schema.Column) bool { return c.Variant() != nil && c.Type != nil && layouts[c.ID] == nil }

	for batch := range slices.Chunk(largestFirst(files), fetchConcurrency) {
		if !slices.ContainsFunc(output.Columns(), needsLayout) {
			break
		}

		columns := make([][]schema.Column, len(batch))
		err := parallel.ForEach(ctx, r.filesAhead(), batch, func(_ context.Context, i int, f snapshot.File) error {
			file, err := r.readFooter(f)
			if err == nil {
				r.recordFooter(file)
				columns[i] = file.Schema.Columns()
			}
			return err
		})
		if err != nil {
			return nil, err
		}

		for _, c := range slices.Concat(columns...) {
			if !needsLayout(c) {
				continue
			}
			if stored := c.Variant().Stored; stored != nil && stored.IsShredded() && stored.IsComplete() {
				layouts[c.ID] = stored
			}
		}
	}
	return layouts, nil
}
