package splice

import (
	"context"
	"fmt"
	"slices"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

// CopyRowGroup appends a row group by server-side copy. The row group must come from PrepareCopy
// and satisfy MatchesSchema. Columns that its file lacks are written at the end of the output.
func (w *Writer) CopyRowGroup(rg RowGroup) error {
	inputs, err := newInputs(w.builder.schema, []RowGroup{rg}, &w.builder.opts)
	if err != nil {
		return err
	}
	plan := rg.plan
	g := parquet.RowGroup{Columns: make([]parquet.ColumnChunk, len(w.columns))}
	group, detached, err := w.collectColumns(rg, inputs)
	if err != nil {
		return err
	}

	// The first column cannot be deferred. See copyPlan.midpoint.
	if len(detached) > 0 && detached[0].column == 0 {
		if g.Columns[0], err = w.writeDetachedChunk(detached[0], group[0]); err != nil {
			return err
		}
		detached = detached[1:]
	}
	w.deferredChunks = append(w.deferredChunks, detached...)

	shift, err := w.copyRange(plan.fileRange)
	if err != nil {
		return err
	}
	for i, c := range w.columns {
		if start := rg.columnOffset(i); plan.columns[i] != nil && start < plan.to {
			g.Columns[i] = newFooterChunk(c, group[i], start+shift)
		}
	}
	g.FileOffset = min(plan.from+shift, g.Columns[0].Meta.Start())

	for _, b := range plan.blooms {
		if m := g.Columns[b.column].Meta; m != nil && b.off >= plan.from && b.off < plan.to {
			m.BloomOffset, m.BloomLength = b.off+shift, b.size
		} else {
			w.deferredBlooms = append(w.deferredBlooms, detachedPart{len(w.meta.RowGroups), b.column, fileRange{plan.path, plan.version, b.off, b.off + int64(b.size)}})
		}
	}

	w.addRowGroup(g, rg.Rows(), group)
	return nil
}

// collectColumns returns the chunks of all output columns, building any that the input lacks. It
// also lists the columns that are outside the copied range.
func (w *Writer) collectColumns(rg RowGroup, inputs *inputs) (group []*column.Output, out []detachedPart, err error) {
	plan := rg.plan
	group = slices.Clone(plan.columns)
	for i := range w.columns {
		part := detachedPart{rowGroup: len(w.meta.RowGroups), column: i}
		if start := rg.columnOffset(i); group[i] == nil {
			if group[i], err = w.builder.buildChunk(i, inputs); err != nil {
				return nil, nil, err
			}
		} else if start < plan.to {
			continue
		} else {
			part.source = fileRange{plan.path, plan.version, start, start + group[i].Size}
		}
		out = append(out, part)
	}
	return group, out, nil
}

// copyRange schedules a copy of r, merging it with the pending copy if they are adjacent. A gap
// could hold dropped columns or deleted rows. It returns the range's output offset minus its input offset.
func (w *Writer) copyRange(r fileRange) (shift int64, err error) {
	if c := &w.pendingCopy; c.path == r.path && c.version == r.version && r.from == c.to {
		w.off += r.to - c.to
		c.to = r.to
		return w.off - r.to, nil
	}

	if w.off == 0 && r.from == int64(len(magic)) {
		r.from = 0 // Copy the input's magic number too.
	} else if err := w.write(); err != nil {
		return 0, err
	}
	w.pendingCopy = r
	w.off += r.to - r.from
	return w.off - r.to, nil
}

// flushCopy flushes buffered output and then issues the pending copy, if any.
func (w *Writer) flushCopy() error {
	r := w.pendingCopy
	if r.to == 0 {
		return nil
	}

	w.pendingCopy = fileRange{}
	if err := w.out.Flush(); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	if err := w.copier.CopyRange(r.path, r.version, r.from, r.to-r.from); err != nil {
		return fmt.Errorf("copy from %s: %w", r.path, err)
	}
	return nil
}

// detachedPart is a column chunk or Bloom filter outside the copied range of its row group.
type detachedPart struct {
	rowGroup, column int
	source           fileRange // zero if the input lacks the column
}

// writeDetachedChunk writes or copies a detached column chunk at the current output offset.
func (w *Writer) writeDetachedChunk(part detachedPart, b *column.Output) (parquet.ColumnChunk, error) {
	if part.source.to == 0 {
		return w.writeChunk(w.columns[part.column], b)
	}
	shift, err := w.copyRange(part.source)
	return newFooterChunk(w.columns[part.column], b, part.source.from+shift), err
}

// writeDeferred writes the remaining column chunks and Bloom filters of copied row groups.
func (w *Writer) writeDeferred(ctx context.Context) (err error) {
	for _, part := range w.deferredChunks {
		if w.meta.RowGroups[part.rowGroup].Columns[part.column], err = w.writeDetachedChunk(part, w.chunks[part.rowGroup][part.column]); err != nil {
			return err
		}
	}

	for _, part := range w.deferredBlooms {
		shift, err := w.copyRange(part.source)
		if err != nil {
			return err
		}
		m := w.meta.RowGroups[part.rowGroup].Columns[part.column].Meta
		m.BloomOffset = part.source.from + shift
		m.BloomLength = int32(part.source.to - part.source.from)
	}

	for i := range w.chunks {
		if err := w.finishChunks(ctx, i); err != nil {
			return err
		}
	}
	return nil
}
