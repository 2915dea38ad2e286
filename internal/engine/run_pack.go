package engine

import (
	"context"
	"iter"

	"compactor/internal/parquet/splice"
)

// pack writes the rows in their input order.
func (r *run) pack(ctx context.Context, rowGroups iter.Seq[inputRowGroup]) error {
	for rg := range rowGroups {
		if err := r.packRowGroup(ctx, rg); err != nil {
			return err
		}
	}
	if err := context.Cause(ctx); err != nil {
		return err // The reader failed, or the caller canceled.
	}
	return r.flush(ctx, false)
}

func (r *run) packRowGroup(ctx context.Context, rg inputRowGroup) error {
	if rg.IsCopy() || r.pending.cost+rg.cost > r.memory.output {
		if err := r.flush(ctx, !rg.IsCopy()); err != nil {
			return err
		}
	}
	if rg.IsCopy() {
		return r.queue.drain(ctx, func() error { return r.output.copyRowGroup(ctx, rg.RowGroup) })
	}

	// Divide a row group that exceeds the table's limits or is too coarse for the target file size.
	maxBytes := r.limits.inputBytes
	if r.isTooCoarse(rg.RowGroup) {
		maxBytes = max(1, min(maxBytes, r.group.Target().Size/8))
	}
	for part := range rg.Split(max(divideRoundingUp(rg.StoredRows(), r.limits.rows), divideRoundingUp(rg.Bytes(), maxBytes))) {
		if err := r.addPart(ctx, part); err != nil {
			return err
		}
	}

	// The bytes stay in memory until the last part is written. The reader must have room for the next input.
	r.pending.cost += rg.cost
	if r.pending.cost > r.memory.reader-r.memory.input {
		return r.flush(ctx, true)
	}
	return nil
}

// isTooCoarse reports whether keeping a row group whole would make the outputs uneven.
func (r *run) isTooCoarse(rg splice.RowGroup) bool {
	return rg.Bytes() > r.group.Target().Size/2 && r.group.Outputs > 1
}

// addPart adds rows to the pending ones, after starting a new output row group or file if necessary.
func (r *run) addPart(ctx context.Context, rg splice.RowGroup) error {
	pending := &r.pending
	exceedsLimit := pending.rows+rg.Rows() > r.limits.rows || pending.bytes+rg.Bytes() > r.limits.bytes || pending.metadata > r.memory.output
	endsFile := r.queue.forecast.isFull(pending.rows, rg.Rows())
	if exceedsLimit || endsFile || (r.limits.isAuto && r.hasPreferredSize(rg.Rows())) {
		if err := r.flush(ctx, !endsFile); err != nil {
			return err
		}
		if err := r.queue.closeIfFull(ctx, rg.Rows()); err != nil {
			return err
		}
	}

	pending.add(rg)
	return nil
}

// hasPreferredSize reports whether the pending rows make a better row group without the next ones. It divides the
// rest of the open file evenly, and leaves no fragment at its end.
func (r *run) hasPreferredSize(next int64) bool {
	limit := r.preferredRows()
	rows := r.pending.rows
	left := min(r.queue.forecast.rowsLeft(), r.queue.forecast.rowsLeftInFile())
	return min(rows, left-rows) > limit/2 && rows+next > evenPart(left, limit)
}

// flush writes the pending row groups as one, if their dictionaries and the file's size allow it.
// isCutShort is as for outputWriter.write.
func (r *run) flush(ctx context.Context, isCutShort bool) error {
	p := r.takePending()
	cost := p.cost
	release := func() { r.share.inputs.Release(cost) }
	if len(p.rowGroups) == 0 {
		release()
		return nil
	}

	bytes := max(p.bytes, p.metadata, int64(float64(p.rows)*r.queue.forecast.sizer.bytesPerRow))
	return r.queue.write(ctx, queuedRows{rows: concatenation(p.rowGroups), count: p.rows, bytes: bytes, isCutShort: isCutShort, release: release})
}

// concatenation is the rows of loaded row groups.
type concatenation []splice.RowGroup

func (c concatenation) build(ctx context.Context, b *splice.Builder) (*splice.Built, error) {
	return b.Concatenate(ctx, c)
}

func (c concatenation) split() (parts []rows) {
	for _, half := range splice.Halve(c) {
		parts = append(parts, concatenation(half))
	}
	return parts
}
