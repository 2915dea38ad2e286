package splice

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

const (
	// formatVersion is the footer version of files that may contain v2 data pages.
	formatVersion    = 2
	writeBufferBytes = 1 << 20
)

// Writer writes one Parquet file. It is not safe for concurrent use.
type Writer struct {
	builder   *Builder
	columns   []schema.Column
	out       *bufio.Writer
	off       int64
	meta      parquet.FileMetaData
	chunks    [][]*column.Output // by row group and column; nil once the row group is sealed
	counts    column.Counts
	unwritten int64 // estimated size of the metadata that Close writes

	sealed       []sealedRowGroup // by row group
	totals       []columnTotal    // of the sealed row groups
	lacksIndexes bool             // a chunk has no offset index

	copier         RangeCopier
	pendingCopy    fileRange // must be issued before the next write
	deferredChunks []detachedPart
	deferredBlooms []detachedPart
}

// NewWriter returns a Writer for the row groups of b. CopyRowGroup requires w to implement RangeCopier.
// The caller must close w.
func (b *Builder) NewWriter(w io.Writer) *Writer {
	out := &Writer{
		builder: b, columns: b.columns, out: bufio.NewWriterSize(w, writeBufferBytes),
		meta: b.emptyFooter(), unwritten: b.EmptyFileSize(), totals: newColumnTotals(b.schema),
	}
	out.copier, _ = w.(RangeCopier)
	return out
}

// Size estimates the size that the file would have if it were closed now.
func (w *Writer) Size() int64 { return w.off + w.unwritten }

// Write appends a row group, which must not be used afterward. After an error the file must be discarded.
func (w *Writer) Write(ctx context.Context, built *Built) error {
	if err := w.write(); err != nil {
		return err
	}

	g := parquet.RowGroup{SortingColumns: built.sorting, FileOffset: w.off}
	for i, c := range w.columns {
		if hook := w.builder.opts.BeforeChunk; hook != nil {
			hook(c.Path, built.chunks[i])
		}
		chunk, err := w.writeChunk(c, built.chunks[i])
		if err != nil {
			return err
		}
		g.Columns = append(g.Columns, chunk)
	}

	w.addRowGroup(g, built.Rows, built.chunks)
	return w.finishChunks(ctx, len(w.chunks)-1)
}

// finishChunks writes the Bloom filters of the chunks that a row group has built, and seals the row
// group. It holds only one filter per worker, because all of them together can exceed the pages by far.
func (w *Writer) finishChunks(ctx context.Context, rowGroup int) error {
	opts := &w.builder.opts
	chunks := w.chunks[rowGroup]
	if chunks == nil {
		return nil
	}

	var filtered []int
	for i, chunk := range chunks {
		if chunk.Pieces != nil && opts.bloomBytes(w.columns[i], chunk) > 0 {
			filtered = append(filtered, i)
		}
	}

	for batch := range slices.Chunk(filtered, opts.workers()) {
		filters := make([][]byte, len(batch))
		err := parallel.ForEach(ctx, len(batch), batch, func(ctx context.Context, n, i int) error {
			filters[n] = chunks[i].BloomFilter
			if filters[n] != nil {
				return nil
			}
			return opts.withWorker(ctx, func() (err error) {
				filters[n], err = column.BloomFilter(w.columns[i].Descriptor, chunks[i], opts.bloomBytes(w.columns[i], chunks[i]), opts.Column)
				return err
			})
		})
		for n := 0; err == nil && n < len(batch); n++ {
			m := w.meta.RowGroups[rowGroup].Columns[batch[n]].Meta
			m.BloomOffset, m.BloomLength = w.off, int32(len(filters[n]))
			err = w.write(filters[n])
		}
		if err != nil {
			return err
		}
	}

	w.seal(rowGroup)
	clear(chunks) // The caller may still hold the Built.
	return nil
}

// addRowGroup records g in the footer and the counters.
func (w *Writer) addRowGroup(g parquet.RowGroup, rows int64, group []*column.Output) {
	g.Ordinal = int16(len(w.meta.RowGroups))
	g.NumRows = rows
	for i, b := range group {
		w.unwritten += metadataBytes(w.columns[i], b)
		g.TotalByteSize += b.Uncompressed
		g.TotalCompressed += b.Size
		w.counts.Add(b.Counts)
	}

	w.meta.RowGroups = append(w.meta.RowGroups, g)
	w.meta.NumRows += g.NumRows
	w.chunks = append(w.chunks, group)
	w.sealed = append(w.sealed, sealedRowGroup{})
}

func (w *Writer) writeChunk(c schema.Column, b *column.Output) (parquet.ColumnChunk, error) {
	if err := w.write(); err != nil {
		return parquet.ColumnChunk{}, err
	}
	start := w.off
	if err := w.write(b.Pieces...); err != nil {
		return parquet.ColumnChunk{}, err
	}
	return newFooterChunk(c, b, start), nil
}

// newFooterChunk returns the footer entry of a chunk written at start. It also converts the chunk's
// page locations to file offsets.
func newFooterChunk(c schema.Column, b *column.Output, start int64) parquet.ColumnChunk {
	for i := range b.Locations {
		b.Locations[i].Offset += start
	}

	m := &parquet.ColumnMetaData{
		Type: c.Descriptor.Type, Encodings: b.Encodings, Path: c.Path, Codec: b.Codec, NumValues: b.Values,
		TotalUncompressed: b.Uncompressed, TotalCompressed: b.Size, DataPageOffset: start + b.DictionarySize,
		Statistics: b.Statistics, EncodingStats: b.EncodingStats,
	}
	if b.DictionarySize > 0 {
		m.DictionaryOffset = &start
	}
	return parquet.ColumnChunk{Meta: m}
}

// write appends parts to the file. Even without arguments, it first issues any pending copy and
// starts an empty file with the magic number.
func (w *Writer) write(parts ...[]byte) error {
	if err := w.flushCopy(); err != nil {
		return err
	}
	if w.off == 0 {
		parts = append([][]byte{[]byte(magic)}, parts...)
	}

	for _, p := range parts {
		n, err := w.out.Write(p)
		w.off += int64(n)
		if err != nil {
			return fmt.Errorf("write output: %w", err)
		}
	}
	return nil
}

// Close writes the page indexes and the footer. Unlike the footer, the result has bounds for chunks with
// NaNs and for all UUIDs.
func (w *Writer) Close(ctx context.Context) (Metrics, error) {
	if err := w.writeDeferred(ctx); err != nil {
		return Metrics{}, err
	}
	if err := w.writeFooter(); err != nil {
		return Metrics{}, err
	}
	if err := w.out.Flush(); err != nil {
		return Metrics{}, fmt.Errorf("write output: %w", err)
	}
	return w.metrics(), nil
}
