package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
)

const (
	// rankSampleFiles is the number of files sampled to rank the values of clustering columns.
	rankSampleFiles = 16
	rankBatchBytes  = 256 << 10
)

// rankSample returns the files from which g's clustering columns are ranked, or nil if g is not
// clustered.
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

// withClusterRanks samples the clustering columns of an order from files across the group, and
// ranks their values. footers may be nil.
func (r *Rewriter) withClusterRanks(ctx context.Context, src datafile.Source, g planner.Group, order rowsort.Order, footers datafile.Footers) (rowsort.Order, error) {
	files := rankSample(g)
	var rows int64
	for _, f := range files {
		rows += f.Data.Count()
	}

	keys := slices.Clone(order.Keys)
	for i, key := range keys {
		if key.Curve == nil {
			continue
		}
		if footers == nil {
			var err error
			if footers, err = r.inspectDecodable(ctx, src, files); err != nil {
				return order, err
			}
		}

		schema, batches, err := datafile.Read(ctx, src, files, datafile.ReadOptions{
			Fields: key.Curve.Fields(), IgnoreDeletes: true, BatchRows: planner.MaxBatchRows, BatchBytes: rankBatchBytes, TempDir: r.opts.TempDir, Footers: footers,
		})
		if err == nil {
			keys[i].Curve, err = key.Curve.WithRanks(rows, schema, batches)
		}
		if err != nil {
			return order, fmt.Errorf("rank values to cluster by: %w", err)
		}
	}
	return rowsort.Order{Keys: keys}, nil
}

// errSort marks failures of the sorter, as opposed to failures of an input.
var errSort = errors.New("sort rows")

func (r *Rewriter) sortError(err error) error {
	return fmt.Errorf("%w, temporary files in %s (--temp-dir): %w", errSort, cmp.Or(r.opts.TempDir, os.TempDir()), err)
}

// spillingSorter is the sorter of either engine.
type spillingSorter interface {
	Spilled() rowsort.SpillStats
	Close() error
}

// closeSorter logs how much a sorter spilled and deletes its temporary files.
func (r *Rewriter) closeSorter(g planner.Group, sorter spillingSorter) {
	if s := sorter.Spilled(); s.Runs > 0 {
		r.opts.Logger.Debug().Str("group", g.ID).Int("runs", s.Runs).Int64("bytes", s.Bytes).Msg("sort spilled to temporary files")
	}
	if err := sorter.Close(); err != nil {
		r.opts.Logger.Warn().Err(err).Str("group", g.ID).Msg("failed to delete temporary files")
	}
}
