package splice

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/schema"
)

// ErrSpill marks a failure of a sort's temporary file, as opposed to an input or output.
var ErrSpill = errors.New("spill sorted rows")

func spillError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrSpill, err)
}

// spillFile holds sorted runs, each divided into blocks that can be read independently.
//
// A block consists of the input position of each row and, for each range of columns, the two sizes and the
// data of a column.Segment. The numbers are varints.
type spillFile struct {
	file      rowsort.File
	opts      column.Options
	hints     []column.Hints
	scheduler *columnScheduler

	blocks []*block
	runs   int
	size   int64
	buffer []byte
}

// block locates consecutive rows of a run.
type block struct {
	first        rowKey
	rows         int64
	memory       int64 // bytes in a sortBuffer
	offset, size int64
	checksum     uint32

	merged int64 // leading rows that the merge has already output
}

func newSpillFile(file rowsort.File, columns []schema.Column, o Options) *spillFile {
	opts := o.Column
	opts.Codecs = parquet.NewCodecPool(parquet.Zstd, 1)
	return &spillFile{file: file, opts: opts, hints: make([]column.Hints, len(columns)), scheduler: newColumnScheduler(columns, &o, coarseRanges)}
}

// write appends a block. keyBytes is the total size of its sort keys.
func (f *spillFile) write(ctx context.Context, batch *Batch, first rowKey, keyBytes int64) error {
	segments := make([]column.Segment, len(f.scheduler.ranges))
	sizes := make([]int64, len(segments))
	if err := f.scheduler.runRanges(ctx, func(r columnRange) (err error) {
		segments[r.number], sizes[r.number], err = column.NewSegment(batch.Columns[r.from:r.to], f.hints[r.from:r.to], f.opts)
		return err
	}); err != nil {
		return err
	}

	b := &block{first: first, rows: batch.Rows(), offset: f.size, memory: keyBytes + batch.Rows()*rowOverheadBytes}
	raw := f.buffer[:0]
	for _, number := range batch.InputRows {
		raw = binary.AppendUvarint(raw, uint64(number))
	}
	for i, segment := range segments {
		raw = binary.AppendUvarint(binary.AppendUvarint(raw, uint64(segment.Uncompressed)), uint64(len(segment.Data)))
		raw = append(raw, segment.Data...)
		b.memory += sizes[i]
	}

	b.size = int64(len(raw))
	b.checksum = crc32.ChecksumIEEE(raw)
	f.blocks = append(f.blocks, b)
	f.size += b.size
	f.buffer = raw
	_, err := f.file.Write(raw)
	return spillError(err)
}

// read appends the unmerged rows of a block to the buffer.
func (f *spillFile) read(ctx context.Context, b *block, into *sortBuffer) error {
	raw := f.buffer[:b.size] // The buffer has held every block.
	if _, err := f.file.ReadAt(raw, b.offset); err != nil {
		return spillError(err)
	}
	if crc32.ChecksumIEEE(raw) != b.checksum {
		return fmt.Errorf("%w: checksum mismatch at offset %d", ErrSpill, b.offset)
	}

	// The checksum shows that these are the bytes that write produced.
	nextNumber := func() int64 {
		number, n := binary.Uvarint(raw)
		raw = raw[n:]
		return int64(number)
	}
	for row := range b.rows {
		if number := nextNumber(); row >= b.merged {
			into.numbers = append(into.numbers, number)
		}
	}
	segments := make([]column.Segment, len(f.scheduler.ranges))
	for i := range segments {
		segments[i].Uncompressed = int(nextNumber())
		size := nextNumber()
		segments[i].Data = raw[:size]
		raw = raw[size:]
	}

	if err := f.scheduler.runRanges(ctx, func(r columnRange) error {
		return segments[r.number].AppendTo(into.vectors[r.from:r.to], b.merged, b.rows, f.opts)
	}); err != nil {
		return err
	}
	return into.computeKeys(ctx, b.memory)
}
