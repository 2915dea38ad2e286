package engine

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

// maxSplitGrowthPercent is how much larger the parts of a row group may be than the whole. Each part
// repeats dictionaries, Bloom filters and metadata, and splitting does not help when these fill it.
const maxSplitGrowthPercent = 25

// rows are consecutive rows that can become a row group.
type rows interface {
	build(ctx context.Context, b *splice.Builder) (*splice.Built, error)
	// split divides the rows into two or more parts, or returns nil for a single row.
	split() []rows
}

// outputWriter distributes row groups over the files of a group. It builds a row group before it chooses
// the file, so the limits on a file's size do not depend on estimates.
type outputWriter struct {
	tbl     *table.Table
	storage iceio.WriteFileIO
	builder *splice.Builder // set once the schema is known
	sizer   *sizer
	limits  rowGroupLimits
	growth  growthLimit
	held    heldFragments   // precede all further rows
	suffix  string          // of file names
	next    datafile.Output // describes the open or the next file

	onAppend func(rowsDone int64) // called after each row group

	file   iceio.FileWriter // nil if no file is open
	writer *splice.Writer

	files []iceberg.DataFile
	pages column.Counts
}

func newOutputWriter(tbl *table.Table, g planner.Group, storage iceio.WriteFileIO, sizer *sizer) *outputWriter {
	return &outputWriter{
		tbl: tbl, storage: storage, sizer: sizer, growth: newGrowthLimit(tbl, g), suffix: g.OutputSuffix(),
		next: datafile.Output{
			Spec: tbl.Spec(), Partition: outputPartition(tbl, g), SortOrderID: g.Sorting.ID,
			Modes: g.MetricsModes(tbl), DefaultMode: property.DefaultMetricsMode(tbl.Properties()),
		},
	}
}

// setPartition closes the open file unless it has the given values in its non-void partition fields.
// rowsEnd is as in sizer.
func (w *outputWriter) setPartition(ctx context.Context, values []any, rowsEnd int64) error {
	w.sizer.rowsEnd = rowsEnd
	next := make(map[int]any)
	for _, field := range w.next.Spec.Fields() {
		next[field.FieldID] = nil
		if !planner.IsVoid(field) {
			next[field.FieldID] = values[0]
			values = values[1:]
		}
	}
	if partition.Key(w.next.Spec, next) == partition.Key(w.next.Spec, w.next.Partition) && w.hasRows() {
		return nil
	}

	err := w.finish(ctx)
	w.next.Partition = next
	return err
}

// hasRows reports whether there are rows that are not in a closed file.
func (w *outputWriter) hasRows() bool { return w.file != nil || w.held.rows > 0 }

// size estimates the size that the open file would have if it were closed. It is 0 if there is none.
func (w *outputWriter) size() int64 {
	if w.file == nil {
		return 0
	}
	return w.writer.Size()
}

// position returns how far the writer has come.
func (w *outputWriter) position() outputPosition {
	return outputPosition{sizer: *w.sizer, size: w.size(), unwritten: w.held.rows}
}

// closeIfFull closes the open file if it is large enough and the next rows belong in a new one.
func (w *outputWriter) closeIfFull(ctx context.Context, next int64) error {
	if w.size() >= w.sizer.target.Min && w.position().isNearlyFull(next) {
		if err := w.writeHeld(ctx); err != nil || w.size() < w.sizer.target.Min { // The rows may start a new file.
			return err
		}
		return w.close(ctx)
	}
	return nil
}

// write writes rows as one row group if possible. isCutShort means that only memory or an estimate kept more rows
// out of it, so that it may be merged with the next.
func (w *outputWriter) write(ctx context.Context, r rows, isCutShort bool) error {
	return w.writeInTurn(ctx, w.builder, r, isCutShort, func() error { return nil })
}

// writeInTurn is like write, but builds the row group with b, and does not use w until awaitTurn has succeeded.
func (w *outputWriter) writeInTurn(ctx context.Context, b *splice.Builder, r rows, isCutShort bool, awaitTurn func() error) error {
	built, err := r.build(ctx, b)
	isExpanded := errors.Is(err, column.ErrExpanded)
	if err != nil && !isExpanded {
		return err
	}
	if err := awaitTurn(); err != nil {
		return err
	}

	if isExpanded {
		for _, part := range r.split() {
			if err := w.write(ctx, part, false); err != nil {
				return err
			}
		}
		return nil
	}

	isSmall := w.held.accepts(built)
	if !isSmall || !w.held.fits(built) {
		if err := w.writeHeld(ctx); err != nil {
			return err
		}
	}
	switch {
	case isSmall && isCutShort:
		w.held.add(built)
		return nil
	case w.held.rows > 0:
		w.held.add(built)
		return w.writeHeld(ctx)
	default:
		return w.place(ctx, r, built)
	}
}

// writeHeld writes the held fragments, if there are any.
func (w *outputWriter) writeHeld(ctx context.Context) error {
	if w.held.rows == 0 {
		return nil
	}
	return w.write(ctx, w.held.take(), false)
}

// place appends a row group to the open file or to a new one. It splits a row group that exceeds the table's size
// for row groups, or that would put either file outside the target range.
func (w *outputWriter) place(ctx context.Context, r rows, built *splice.Built) error {
	target := w.sizer.target
	fits := func() bool { return max(w.size(), w.builder.EmptyFileSize())+built.Size <= target.Max }
	if !fits() && w.size() >= target.Min {
		if err := w.close(ctx); err != nil {
			return err
		}
	}

	if !fits() || w.limits.isOversized(built.PageBytes) {
		parts, err := w.buildParts(ctx, r.split(), built.Size)
		if err != nil {
			return err
		}
		if len(parts) > 0 {
			return w.placeParts(ctx, parts)
		}
	}

	if !fits() {
		if err := w.close(ctx); err != nil {
			return err
		}
	}
	if err := w.growth.add(built); err != nil {
		return err
	}
	return w.append(built.Rows, built.Size, func() error { return w.writer.Write(ctx, built) })
}

// builtPart is a part of a row group that was split.
type builtPart struct {
	rows  rows
	built *splice.Built
}

// buildParts builds the parts of a row group of the given size. It returns nil if they are much larger than that.
func (w *outputWriter) buildParts(ctx context.Context, parts []rows, whole int64) (out []builtPart, _ error) {
	var size int64
	for _, part := range parts {
		built, err := part.build(ctx, w.builder)
		if errors.Is(err, column.ErrExpanded) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		out = append(out, builtPart{part, built})
		size += built.Size
	}

	if 100*(size-whole) > maxSplitGrowthPercent*whole {
		return nil, nil
	}
	return out, nil
}

func (w *outputWriter) placeParts(ctx context.Context, parts []builtPart) error {
	for i, part := range parts {
		parts[i] = builtPart{} // Its pages must be collectable if it is split again.
		if err := w.place(ctx, part.rows, part.built); err != nil {
			return err
		}
	}
	return nil
}

// copyRowGroup appends a row group by server-side copy.
func (w *outputWriter) copyRowGroup(ctx context.Context, rg splice.RowGroup) error {
	if err := w.writeHeld(ctx); err != nil {
		return err
	}
	if size := w.size(); size+rg.Bytes() > w.sizer.target.Max || (size >= w.sizer.target.Min && w.position().isFull(0, rg.Rows())) {
		if err := w.close(ctx); err != nil {
			return err
		}
	}
	return w.append(rg.Rows(), rg.Bytes(), func() error { return w.writer.CopyRowGroup(rg) })
}

// append opens a file if necessary, and calls write to add a row group to it.
func (w *outputWriter) append(rows, size int64, write func() error) (err error) {
	if w.file == nil {
		if w.next.Path, err = w.nextPath(); err != nil {
			return err
		}
		file, err := w.storage.Create(w.next.Path)
		if err != nil {
			return err //nolint:wrapcheck // The object store adds the path.
		}
		w.file = file
		w.writer = w.builder.NewWriter(file)
	}

	if err := write(); err != nil {
		return fmt.Errorf("output %s: %w", w.next.Path, err)
	}
	w.sizer.add(rows, size)
	w.onAppend(w.sizer.rowsDone)
	return nil
}

// nextPath returns a unique path for the next file, in its partition's directory.
func (w *outputWriter) nextPath() (string, error) {
	name := fmt.Sprintf("00000-%d-%s%s", len(w.files), uuid.New(), w.suffix)

	o := w.next
	o.Path = name
	inPartition, err := datafile.NewDataFile(o, splice.Metrics{Rows: 1, Size: 1})
	if err != nil {
		return "", err
	}
	return property.DataLocation(w.tbl.Metadata(), path.Join(partition.Path(o.Spec, w.tbl.Schema(), inPartition), name)), nil
}

// finish writes all remaining rows and closes their file.
func (w *outputWriter) finish(ctx context.Context) error {
	if err := w.writeHeld(ctx); err != nil {
		return err
	}
	return w.close(ctx)
}

// close finishes the open file, if there is one.
func (w *outputWriter) close(ctx context.Context) error {
	if w.file == nil {
		return nil
	}
	metrics, err := w.writer.Close(ctx)
	if err != nil {
		return fmt.Errorf("output %s: %w", w.next.Path, err)
	}
	file := w.file
	w.file = nil
	w.writer = nil
	if err := file.Close(); err != nil {
		return fmt.Errorf("close output %s: %w", w.next.Path, err)
	}

	df, err := datafile.NewDataFile(w.next, metrics)
	if err != nil {
		return err
	}
	w.files = append(w.files, df)
	w.pages.Add(metrics.Pages)
	return nil
}

// abort closes the open file after a failure. The caller deletes the outputs.
func (w *outputWriter) abort() {
	if w.file != nil {
		_ = w.file.Close() // The file is about to be deleted.
	}
}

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
