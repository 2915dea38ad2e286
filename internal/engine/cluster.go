package engine

import (
	"context"
	"fmt"
	"slices"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/schema"
	"compactor/internal/planner"
)

// rankSampleFiles is roughly how many files of a group are sampled to rank the values of its clustering columns.
const rankSampleFiles = 16

// rankSample returns evenly spaced files of g, from which withClusterRanks learns how the values of the clustering
// columns are distributed. It returns nil if g is not clustered by a Hilbert or Z-order curve.
func rankSample(g planner.Group) (files []snapshot.File) {
	if !slices.ContainsFunc(g.Sorting.Keys, func(k rowsort.Key) bool { return k.Curve != nil }) {
		return nil
	}

	step := max(1, len(g.Files)/rankSampleFiles)
	for at := step / 2; at < len(g.Files); at += step {
		files = append(files, g.Files[at])
	}
	return files
}

// withClusterRanks returns a copy of order whose Hilbert or Z-order curves are ready for sorting. A curve places a row
// by how its values rank in a sample, so withClusterRanks reads the clustering columns from some files of g. It reads
// nothing if order has no curve.
func withClusterRanks(ctx context.Context, src datafile.Source, g planner.Group, order rowsort.Order, memory groupMemory) (_ rowsort.Order, err error) {
	keys := slices.Clone(order.Keys)
	for i, key := range keys {
		if key.Curve == nil {
			continue
		}
		if keys[i].Curve, err = rank(ctx, src, rankSample(g), key.Curve, memory); err != nil {
			return order, fmt.Errorf("rank values to cluster by: %w", err)
		}
	}
	return rowsort.Order{Keys: keys}, nil
}

// rank reads a sample of the values of curve's columns from files. It returns a copy of that Hilbert or Z-order curve
// which places a row by how its values rank in the sample.
func rank(ctx context.Context, src datafile.Source, files []snapshot.File, curve *rowsort.Curve, memory groupMemory) (*rowsort.Curve, error) {
	storage, err := src.Open(ctx)
	if err != nil {
		return nil, err
	}
	reader := datafile.NewReader(src.Table, storage, datafile.Select(src.Table.Schema(), rowsort.Order{Keys: curve.Keys}.FieldIDs()))
	reader.Options.MaxInputPageBytes = memory.page
	selected, err := reader.Schema()
	if err != nil {
		return nil, err
	}

	var rows int64
	for _, f := range files {
		rows += f.Data.Count()
	}
	sample := curve.NewSample(rows)
	for _, f := range files {
		err := reader.Decode(ctx, f.Data, func(rows int, vectors []*column.Vector) error {
			sample.Add(func(id int) rowsort.Column {
				return vectors[slices.IndexFunc(selected.Columns(), func(c schema.Column) bool { return c.ID == id })].KeyColumn()
			}, rows)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return sample.Curve(), nil
}
