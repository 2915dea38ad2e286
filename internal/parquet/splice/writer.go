package splice

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

const (
	// formatVersion is the footer version of files that may contain v2 data pages.
	formatVersion    = 2
	writeBufferBytes = 1 << 20
)

// Options configure a Writer.
type Options struct {
	Column column.Options
	// Workers is the number of columns built concurrently. Values below 1 mean 1.
	Workers int
	// CreatedBy is the footer's created_by string.
	CreatedBy string
	// Fields holds the settings of individual columns, by field ID.
	Fields map[int]FieldOptions
	// SortingColumns is recorded for each row group that WriteBatch writes.
	SortingColumns []parquet.SortingColumn
	// CopyMode controls which row groups PrepareCopy accepts.
	CopyMode CopyMode
	// KeyValues is the footer's key-value metadata.
	KeyValues []parquet.KeyValue
	// BeforeChunk, if set, is called on each chunk before it is written. Tests use it to inject faults.
	BeforeChunk func(path []string, chunk *column.Output)
}

// FieldOptions holds the settings of one column.
type FieldOptions struct {
	// NoDictionary disables dictionary encoding for the pages that are encoded.
	NoDictionary bool
	// Bloom, if set, enables a Bloom filter.
	Bloom *column.BloomOptions
}

// Writer writes one Parquet file. It is not safe for concurrent use.
type Writer struct {
	out      *bufio.Writer
	off      int64
	opts     Options
	schema   *schema.Schema
	columns  []schema.Column
	hints    []column.Hints // by column
	meta     parquet.FileMetaData
	chunks   [][]*column.Output // by row group and column
	counts   column.Counts
	building *columnScheduler

	copier         RangeCopier
	pendingCopy    fileRange // must be issued before the next write
	deferredChunks []detachedPart
	deferredBlooms []detachedPart
}

// NewWriter returns a Writer that writes a file with schema s to w. CopyRowGroup requires w to
// implement RangeCopier. The caller must close w.
func NewWriter(w io.Writer, s *schema.Schema, o Options) *Writer {
	out := &Writer{
		out: bufio.NewWriterSize(w, writeBufferBytes), opts: o, schema: s, columns: s.Columns(),
		meta: parquet.FileMetaData{Version: formatVersion, Schema: s.Elements(), CreatedBy: o.CreatedBy, KeyValues: o.KeyValues},
	}
	out.copier, _ = w.(RangeCopier)
	out.building = newColumnScheduler(out.columns, o.Workers)
	out.hints = make([]column.Hints, len(out.columns))
	for range out.columns {
		out.meta.ColumnOrders = append(out.meta.ColumnOrders, parquet.TypeDefinedOrder)
	}
	return out
}

// BytesWritten returns the current size of the file in bytes.
func (w *Writer) BytesWritten() int64 { return w.off }

// Counts returns the page counters accumulated so far.
func (w *Writer) Counts() column.Counts { return w.counts }

// WriteRowGroup concatenates the given row groups, which must be loaded, into one output row group.
// It fails if an input is unsupported or corrupt, or if a write fails. After an error the file must
// be discarded.
func (w *Writer) WriteRowGroup(ctx context.Context, rowGroups []RowGroup) error {
	origins, err := columnOrigins(w.schema, rowGroups)
	if err != nil {
		return err
	}
	return w.writeColumns(ctx, parquet.RowGroup{}, totalRows(rowGroups), func(i int) (*column.Output, error) {
		return w.buildChunk(i, rowGroups, origins[i])
	})
}

// WriteBatch writes sorted rows as one row group. After an error the file must be discarded.
func (w *Writer) WriteBatch(ctx context.Context, batch *Batch) error {
	return w.writeColumns(ctx, parquet.RowGroup{SortingColumns: w.opts.SortingColumns}, batch.Rows(), func(i int) (*column.Output, error) {
		chunk, err := column.Encode(batch.Columns[i], &w.hints[i], w.columnOptions(w.columns[i]))
		if err != nil {
			return nil, err
		}
		return chunk, w.addBloomFilter(w.columns[i], chunk)
	})
}

// buildChunk concatenates output column i of the row groups.
func (w *Writer) buildChunk(i int, rowGroups []RowGroup, origins []schema.Origin) (*column.Output, error) {
	c := w.columns[i]
	inputs, err := columnInputs(c, rowGroups, origins, w.opts.Column)
	if err != nil {
		return nil, err
	}
	chunk, err := column.Build(c.Descriptor, inputs, &w.hints[i], w.columnOptions(c))
	if err != nil {
		return nil, err
	}
	return chunk, w.addBloomFilter(c, chunk)
}

func (w *Writer) columnOptions(c schema.Column) column.Options {
	o := w.opts.Column
	if w.opts.Fields[c.ID].NoDictionary {
		o.DictionaryBytes = 0
	}
	if c.ID == iceberg.RowIDFieldID { // Row IDs are unique and often consecutive.
		o.DictionaryBytes, o.Encoding = 0, new(parquet.DeltaBinaryPacked)
	}
	return o
}

func (w *Writer) addBloomFilter(c schema.Column, chunk *column.Output) (err error) {
	if bloom := w.opts.Fields[c.ID].Bloom; bloom != nil {
		chunk.Bloom, err = column.BloomFilter(c.Descriptor, chunk, *bloom, w.opts.Column)
	}
	return err
}

// writeColumns builds the chunks of a row group concurrently and writes them in schema order.
func (w *Writer) writeColumns(ctx context.Context, g parquet.RowGroup, rows int64, build func(column int) (*column.Output, error)) error {
	group := make([]*column.Output, len(w.columns))
	if err := w.building.run(ctx, func(i int) (err error) {
		if group[i], err = build(i); err == nil && group[i].Rows != rows {
			err = fmt.Errorf("%w: output has %d rows, expected %d", parquet.ErrCorrupt, group[i].Rows, rows)
		}
		return err
	}); err != nil {
		return err
	}

	if err := w.write(); err != nil {
		return err
	}
	g.FileOffset = w.off
	for i, c := range w.columns {
		if w.opts.BeforeChunk != nil {
			w.opts.BeforeChunk(c.Path, group[i])
		}
		chunk, err := w.writeChunk(c, group[i])
		if err != nil {
			return err
		}
		g.Columns = append(g.Columns, chunk)
	}

	for i, b := range group {
		if err := w.writeBloom(g.Columns[i].Meta, b); err != nil {
			return err
		}
	}
	w.addRowGroup(g, rows, group)
	return nil
}

// writeBloom writes the chunk's Bloom filter, if any.
func (w *Writer) writeBloom(m *parquet.ColumnMetaData, b *column.Output) error {
	if b.Bloom == nil {
		return nil
	}
	m.BloomOffset, m.BloomLength = w.off, int32(len(b.Bloom))
	defer func() { b.Bloom = nil }()
	return w.write(b.Bloom)
}

// addRowGroup records g in the footer and the counters.
func (w *Writer) addRowGroup(g parquet.RowGroup, rows int64, group []*column.Output) {
	g.Ordinal, g.NumRows = int16(len(w.meta.RowGroups)), rows
	for _, b := range group {
		g.TotalByteSize += b.Uncompressed
		g.TotalCompressed += b.Size
		w.counts.Add(b.Counts)
	}

	w.meta.RowGroups = append(w.meta.RowGroups, g)
	w.meta.NumRows += g.NumRows
	w.chunks = append(w.chunks, group)
}

func (w *Writer) writeChunk(c schema.Column, b *column.Output) (parquet.ColumnChunk, error) {
	if err := w.write(); err != nil {
		return parquet.ColumnChunk{}, err
	}
	start := w.off
	if err := w.write(b.Pieces...); err != nil {
		return parquet.ColumnChunk{}, err
	}
	b.Pieces = nil // Release the pages. The rest of b is needed for the page indexes.
	return newFooterChunk(c, b, start), nil
}

// newFooterChunk returns the footer entry of a chunk written at start. It also converts the chunk's
// page locations to file offsets.
func newFooterChunk(c schema.Column, b *column.Output, start int64) parquet.ColumnChunk {
	for i := range b.Locations {
		b.Locations[i].Offset += start
	}
	return parquet.ColumnChunk{Meta: chunkMeta(c, b, start)}
}

// chunkMeta returns the metadata of a chunk written at start.
func chunkMeta(c schema.Column, b *column.Output, start int64) *parquet.ColumnMetaData {
	m := &parquet.ColumnMetaData{
		Type: c.Descriptor.Type, Encodings: b.Encodings, Path: c.Path, Codec: b.Codec, NumValues: b.Values,
		TotalUncompressed: b.Uncompressed, TotalCompressed: b.Size, DataPageOffset: start + b.DictionarySize,
		Statistics: b.Statistics, EncodingStats: b.EncodingStats,
	}
	if b.DictionarySize > 0 {
		m.DictionaryOffset = &start
	}
	return m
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

// writeIndexes writes all column indexes, followed by all offset indexes. If any chunk lacks an
// offset index, it writes no indexes at all. Trino and arrow-rs fail if
// only some are missing.
func (w *Writer) writeIndexes() error {
	for _, group := range w.chunks {
		if slices.ContainsFunc(group, func(b *column.Output) bool { return b.Locations == nil }) {
			return nil
		}
	}

	for _, offsets := range []bool{false, true} {
		for i, group := range w.chunks {
			for c, b := range group {
				chunk := &w.meta.RowGroups[i].Columns[c]
				var raw []byte
				switch {
				case offsets && b.Locations != nil:
					raw = parquet.AppendOffsetIndex(nil, b.Locations)
					chunk.OffsetIndexOffset, chunk.OffsetIndexLength = w.off, int32(len(raw))
				case !offsets && b.Index != nil:
					raw = b.Index.Append(nil)
					chunk.ColumnIndexOffset, chunk.ColumnIndexLength = w.off, int32(len(raw))
				}
				if err := w.write(raw); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// Close writes the page indexes and the footer, and returns the serialized footer for computing
// metrics. Unlike the file's, it has bounds for chunks with NaNs and for all UUIDs. Afterward,
// BytesWritten returns the final file size.
func (w *Writer) Close() ([]byte, error) {
	if err := w.writeDeferred(); err != nil {
		return nil, err
	}
	if err := w.writeIndexes(); err != nil {
		return nil, err
	}

	withBounds := w.meta.Append(nil)
	footer := withBounds
	if nans, uuids := w.removeNaNBounds(), w.removeUUIDBounds(); nans || uuids {
		footer = w.meta.Append(nil)
	}
	if err := w.write(footer, binary.LittleEndian.AppendUint32(nil, uint32(len(footer))), []byte(magic)); err != nil {
		return nil, err
	}
	if err := w.out.Flush(); err != nil {
		return nil, fmt.Errorf("write output: %w", err)
	}
	return withBounds, nil
}

// removeUUIDBounds removes ambiguous bounds of UUIDs from the footer, and reports whether there were any.
func (w *Writer) removeUUIDBounds() (removed bool) {
	leaves := slices.DeleteFunc(slices.Clone(w.meta.Schema), func(e parquet.SchemaElement) bool { return e.Type == nil })
	for _, group := range w.meta.RowGroups {
		for c, chunk := range group.Columns {
			if s := chunk.Meta.Statistics; s != nil && leaves[c].Logical.Kind == parquet.LogicalUUID && parquet.UUIDBoundsAreAmbiguous(s.Min, s.Max) {
				group.Columns[c].Meta.Statistics, removed = &parquet.Statistics{NullCount: s.NullCount}, true
			}
		}
	}
	return removed
}
