package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"os"

	"github.com/dustin/go-humanize"

	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/splice"
)

// The sorter receives small input row groups in batches, so that its workers have enough to do. A batch ends once it
// has sortInputRows or sortInputBytes for each pair of workers.
const (
	sortInputRows  = 64 << 10
	sortInputBytes = 4 << 20
)

// sort reads all input row groups and then writes their rows in w.order, spilling to temporary files if they do not fit
// in memory. If the group moves to a new partition spec, the order starts with the new partition fields, and each
// partition gets its own outputs.
func (w *groupWriter) sort(ctx context.Context, rowGroups iter.Seq[inputRowGroup]) error {
	partitionKeys := len(w.order.Keys) - len(w.group.Sorting.Keys)
	tempDir := w.rewriter.opts.TempDir
	sorter, err := splice.NewSorter(w.reader.columns, w.opts, splice.SortOptions{
		Order: w.order, PartitionKeys: partitionKeys, Rows: w.output.sizer.rowsTotal,
		Memory: w.memory.sort, InputMemory: w.memory.reader, ExtraMemory: w.share.extraOutputBytes,
		CreateSpillFile: w.rewriter.opts.TempSpace.TempFiles(tempDir),
	})
	if err != nil {
		return err
	}
	defer w.closeSorter(sorter)

	// The sorter asks for the length of each output row group. ready is the number of sorted rows of one partition that
	// it has at hand. Without spills, these are all remaining rows of the partition, which tells where its files end.
	batchRows := func(ready int64) int64 {
		if partitionKeys > 0 && sorter.Spilled().Runs == 0 { // Otherwise more rows of the partition may follow.
			w.queue.forecast.sizer.rowsEnd = w.queue.forecast.rows() + ready
		}
		return w.sortedRowGroupRows(ready)
	}
	if err = w.fillSorter(ctx, sorter, rowGroups); err == nil {
		err = sorter.Sort(ctx, batchRows, func(batch *splice.Batch) error { return w.writeSorted(ctx, batch) })
	}

	switch {
	case errors.Is(err, splice.ErrMisordered):
		return fmt.Errorf("%w: %w", outcome.ErrIntegrity, err)
	case errors.Is(err, splice.ErrSpill):
		return fmt.Errorf("sort rows, which needs up to %s for temporary files in %s (--temp-dir): %w",
			humanize.IBytes(uint64(rowsort.SpillFactor*w.group.Bytes)), cmp.Or(tempDir, os.TempDir()), err)
	default:
		return err
	}
}

// fillSorter adds all row groups to the sorter, releasing their memory as it goes.
func (w *groupWriter) fillSorter(ctx context.Context, sorter *splice.Sorter, rowGroups iter.Seq[inputRowGroup]) error {
	addPending := func() error {
		w.share.grow()
		p := w.takePending()
		if err := sorter.Add(ctx, p.rowGroups); err != nil {
			return err
		}
		w.hashInputs(ctx, p.complete, nil, p.cost)
		return nil
	}
	for rg := range rowGroups {
		w.pending.add(rg.RowGroup)
		w.pending.addComplete(rg)
		if !w.hasSortInput() {
			continue
		}
		if err := addPending(); err != nil {
			return err
		}
		w.reportProgress(sorter.Rows() / 2)
	}

	if err := context.Cause(ctx); err != nil {
		return err // The reader failed, or the caller canceled.
	}
	return addPending()
}

// hasSortInput reports whether w.pending has collected enough input row groups to pass them to the sorter. The
// threshold grows with the number of workers, as long as memory remains to load as much input again during the call.
func (w *groupWriter) hasSortInput() bool {
	pairs := max(1, w.share.workers.Size()/2)
	maxBytes := max(sortInputBytes, min(pairs*sortInputBytes, (w.share.inputs.Size()-w.memory.input)/2))
	return w.pending.rows >= pairs*sortInputRows || w.pending.cost >= maxBytes
}

// closeSorter logs how much a sorter spilled and deletes its temporary files.
func (w *groupWriter) closeSorter(sorter *splice.Sorter) {
	log := w.rewriter.opts.Logger
	if spilled := sorter.Spilled(); spilled.Runs > 0 {
		log.Debug().Str("group", w.group.ID).Int("runs", spilled.Runs).Int64("bytes", spilled.Bytes).Msg("sort spilled to temporary files")
	}
	if err := sorter.Close(); err != nil {
		log.Warn().Err(err).Str("group", w.group.ID).Msg("failed to delete temporary files")
	}
}

// sortedRowGroupRows returns how many rows the next output row group of a sort should have, given the number of sorted
// rows that are ready. It aims for equal row groups in the rest of the open file.
func (w *groupWriter) sortedRowGroupRows(ready int64) int64 {
	limit := w.preferredRows()
	rows := min(ready, max(w.queue.forecast.rowsLeftInFile(), limit/8, 1))
	return evenPart(rows, limit)
}

// writeSorted queues a batch of sorted rows to be written as one row group, and records the input row number of each
// row for a later rebase. It starts a new file if the batch begins a new partition, and closes the file if the batch
// fills it.
func (w *groupWriter) writeSorted(ctx context.Context, batch *splice.Batch) error {
	if len(batch.Partition) > 0 {
		values, rowsEnd := batch.Partition, w.queue.forecast.sizer.rowsEnd
		if err := w.queue.then(ctx, func() error { return w.output.setPartition(ctx, values, rowsEnd) }); err != nil {
			return err
		}
	}
	w.permutation.record(batch.InputRows)
	release := batch.Retain()
	if hook := w.rewriter.faults.BeforeSortedBatch; hook != nil {
		batch = hook(batch)
	}
	err := w.queue.write(ctx, queuedRows{rows: sortedRows{batch}, count: batch.Rows(), isCutShort: batch.IsCutShort, release: release})
	if err != nil {
		return err
	}
	return w.queue.closeIfFull(ctx, w.preferredRows()/4)
}

// sortedRows is a batch of decoded rows from the sorter. It implements the interface rows by encoding them as one row
// group.
type sortedRows struct{ *splice.Batch }

func (r sortedRows) build(ctx context.Context, b *splice.Builder) (*splice.Built, error) {
	return b.Encode(ctx, r.Rows(), r.Columns)
}

func (r sortedRows) split() []rows {
	if r.Rows() < 2 {
		return nil
	}
	before, after := r.Halve()
	return []rows{sortedRows{before}, sortedRows{after}}
}
