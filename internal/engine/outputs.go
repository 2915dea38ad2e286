package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/recorder"
)

// outputPartition returns the partition of g's inputs, or nil if the partition spec has changed.
func outputPartition(tbl *table.Table, g planner.Group) map[int]any {
	if spec := tbl.Spec(); g.SpecID != spec.ID() {
		return nil
	}
	return g.Files[0].Data.Partition()
}

// tallyOutputs sets the output totals. It checks that the outputs are in the right partition, hold
// as many rows as were read, and include every created file.
func (res *Result) tallyOutputs(tbl *table.Table, created []string, read int64) error {
	spec := tbl.Spec()
	want := planner.PartitionKey(spec, outputPartition(tbl, res.Group))
	known := make(map[string]bool)
	for _, df := range res.Outputs {
		known[df.FilePath()] = true
		res.RowsOut += df.Count()
		res.BytesOut += df.FileSizeBytes()
		if !planner.NeedsFanout(tbl, res.Group) && planner.PartitionKey(spec, df.Partition()) != want {
			return fmt.Errorf("%w: output %s is not in the partition of its inputs, %s", ErrIntegrity, df.FilePath(), res.Group.Partition)
		}
	}

	res.RowsDeleted = res.RowsIn - read
	if res.RowsOut != read || res.RowsDeleted < 0 {
		return fmt.Errorf("%w: %d rows in the inputs, %d read, %d written", ErrIntegrity, res.RowsIn, read, res.RowsOut)
	}

	for _, path := range created {
		if !known[path] {
			return fmt.Errorf("output %s: the writer did not report it", path)
		}
	}
	return nil
}

// resetOutputs deletes everything written for a group, so that the group can be rewritten again.
func resetOutputs(ctx context.Context, tbl *table.Table, rec *recorder.Recorder, res *Result) error {
	res.Outputs, res.RowsOut, res.BytesOut = nil, 0, 0
	if _, err := removeAll(ctx, tbl, rec.Paths()); err != nil {
		return err
	}
	rec.Reset()
	return nil
}

// discardOutputs deletes outputs that the group no longer needs.
func discardOutputs(ctx context.Context, tbl *table.Table, rec *recorder.Recorder, paths ...string) error {
	removed, err := removeAll(ctx, tbl, paths)
	rec.Forget(removed...)
	return err
}

// removeAll deletes files and returns the paths that no longer exist, including any that were already
// missing. It reopens the storage, because an existing handle is bound to a context that may have ended.
func removeAll(ctx context.Context, tbl *table.Table, paths []string) ([]string, error) {
	storage, err := tbl.FS(context.WithoutCancel(ctx))
	if err != nil {
		return nil, fmt.Errorf("open storage to remove outputs: %w", err)
	}
	failed := make([]error, len(paths))
	var work errgroup.Group
	work.SetLimit(parallel.Requests)
	for i, path := range paths {
		work.Go(func() error {
			if err := storage.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				failed[i] = fmt.Errorf("remove output %s: %w", path, err)
			}
			return nil
		})
	}
	_ = work.Wait() // Errors are collected in failed.
	var removed []string
	for i, path := range paths {
		if failed[i] == nil {
			removed = append(removed, path)
		}
	}
	return removed, errors.Join(failed...)
}
