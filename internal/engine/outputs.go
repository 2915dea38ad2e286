package engine

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/partition"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/tableio"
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
	want := partition.Key(spec, outputPartition(tbl, res.Group))
	known := make(map[string]bool)
	for _, df := range res.Outputs {
		known[df.FilePath()] = true
		res.RowsOut += df.Count()
		res.BytesOut += df.FileSizeBytes()
		if !planner.NeedsFanout(tbl, res.Group) && partition.Key(spec, df.Partition()) != want {
			return fmt.Errorf("%w: output %s is not in the partition of its inputs, %s", outcome.ErrIntegrity, df.FilePath(), res.Group.Partition)
		}
	}

	res.RowsDeleted = res.RowsIn - read
	if res.RowsOut != read || res.RowsDeleted < 0 {
		return fmt.Errorf("%w: %d rows in the inputs, %d read, %d written", outcome.ErrIntegrity, res.RowsIn, read, res.RowsOut)
	}

	for _, path := range created {
		if !known[path] {
			return fmt.Errorf("output %s: the writer did not report it", path)
		}
	}
	return nil
}

// resetOutputs deletes everything written for a group, so that the group can be rewritten again.
func resetOutputs(ctx context.Context, tbl *table.Table, files *tableio.Files, res *Result) error {
	res.Outputs, res.RowsOut, res.BytesOut = nil, 0, 0
	_, err := files.Remove(ctx, tbl, files.Started())
	return err
}
