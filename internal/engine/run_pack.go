package engine

import (
	"context"
	"iter"

	"compactor/internal/parquet/splice"
)

// pack writes the rows in their input order.
func (s *run) pack(ctx context.Context, rowGroups iter.Seq[inputRowGroup]) error {
	for rg := range rowGroups {
		if err := s.packRowGroup(ctx, rg); err != nil {
			return err
		}
	}
	if err := context.Cause(ctx); err != nil {
		return err // The reader failed, or the caller canceled.
	}
	return s.flush(ctx, false)
}

func (s *run) packRowGroup(ctx context.Context, rg inputRowGroup) error {
	if rg.IsCopy() || s.pending.cost+rg.cost > s.memory.output {
		if err := s.flush(ctx, !rg.IsCopy()); err != nil {
			return err
		}
	}
	if rg.IsCopy() {
		return s.queue.drain(ctx, func() error { return s.output.copyRowGroup(ctx, rg.RowGroup) })
	}

	// Divide a row group that exceeds the table's limits or is too coarse for the target file size.
	maxBytes := s.limits.inputBytes
	if s.isTooCoarse(rg.RowGroup) {
		maxBytes = max(1, min(maxBytes, s.group.Target().Size/8))
	}
	for part := range rg.Split(max(divideRoundingUp(rg.StoredRows(), s.limits.rows), divideRoundingUp(rg.Bytes(), maxBytes))) {
		if err := s.addPart(ctx, part); err != nil {
			return err
		}
	}

	// The bytes stay in memory until the last part is written. The reader must have room for the next input.
	s.pending.cost += rg.cost
	if s.pending.cost > s.memory.reader-s.memory.input {
		return s.flush(ctx, true)
	}
	return nil
}

// isTooCoarse reports whether keeping a row group whole would make the outputs uneven.
func (s *run) isTooCoarse(rg splice.RowGroup) bool {
	return rg.Bytes() > s.group.Target().Size/2 && s.group.Outputs > 1
}

// addPart adds rows to the pending ones, after starting a new output row group or file if necessary.
func (s *run) addPart(ctx context.Context, rg splice.RowGroup) error {
	pending := &s.pending
	exceedsLimit := pending.rows+rg.Rows() > s.limits.rows || pending.bytes+rg.Bytes() > s.limits.bytes || pending.metadata > s.memory.output
	endsFile := s.queue.forecast.isFull(pending.rows, rg.Rows())
	if exceedsLimit || endsFile || (s.limits.isAuto && s.hasPreferredSize(rg.Rows())) {
		if err := s.flush(ctx, !endsFile); err != nil {
			return err
		}
		if err := s.queue.closeIfFull(ctx, rg.Rows()); err != nil {
			return err
		}
	}

	pending.add(rg)
	return nil
}

// hasPreferredSize reports whether the pending rows make a better row group without the next ones. It divides the
// rest of the open file evenly, and leaves no fragment at its end.
func (s *run) hasPreferredSize(next int64) bool {
	limit := s.preferredRows()
	rows := s.pending.rows
	left := min(s.queue.forecast.rowsLeft(), s.queue.forecast.rowsLeftInFile())
	return min(rows, left-rows) > limit/2 && rows+next > evenPart(left, limit)
}

// flush writes the pending row groups as one, if their dictionaries and the file's size allow it.
// isCutShort is as for outputWriter.write.
func (s *run) flush(ctx context.Context, isCutShort bool) error {
	p := s.takePending()
	cost := p.cost
	release := func() { s.share.inputs.Release(cost) }
	if len(p.rowGroups) == 0 {
		release()
		return nil
	}

	bytes := max(p.bytes, p.metadata, int64(float64(p.rows)*s.queue.forecast.sizer.bytesPerRow))
	return s.queue.write(ctx, queuedRows{rows: concatenation(p.rowGroups), count: p.rows, bytes: bytes, isCutShort: isCutShort, release: release})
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
