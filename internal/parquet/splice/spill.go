package splice

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"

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
// A block consists of the input position of each row and, for each column, the value count, the
// size and the pages of a Parquet column chunk. The numbers are varints.
type spillFile struct {
	file     rowsort.File
	columns  []schema.Column
	opts     column.Options
	hints    []column.Hints
	encoding *columnScheduler

	blockBytes int64 // limit for the rows of a block in memory
	blocks     []*block
	runs       int
	size       int64
	buffer     []byte
}

// block locates consecutive rows of a run.
type block struct {
	first        rowKey
	rows         int64
	memory       int64 // estimated bytes in a sortBuffer
	offset, size int64
	checksum     uint32

	merged int64 // leading rows that the merge has already output
}

func newSpillFile(file rowsort.File, columns []schema.Column, o Options, blockBytes int64) *spillFile {
	opts := o.Column
	opts.Codecs, opts.Codec = parquet.NewCodecPool(parquet.Zstd, 1), parquet.Zstd
	opts.MaxInputPageBytes = math.MaxInt32
	opts.V2 = true                     // Rows can be counted without decompressing.
	opts.Encoding = new(parquet.Plain) // The uncompressed size predicts the size in memory.
	return &spillFile{
		file: file, columns: columns, opts: opts, blockBytes: blockBytes,
		hints: make([]column.Hints, len(columns)), encoding: newColumnScheduler(columns, o.Workers),
	}
}

// write appends a block. keyBytes is the total size of its sort keys.
func (f *spillFile) write(ctx context.Context, batch *Batch, first rowKey, keyBytes int64) error {
	chunks := make([]*column.Output, len(f.columns))
	if err := f.encoding.run(ctx, func(i int) (err error) {
		chunks[i], err = column.Encode(batch.Columns[i], &f.hints[i], f.opts)
		return err
	}); err != nil {
		return err
	}

	b := &block{first: first, rows: batch.Rows(), offset: f.size, memory: keyBytes + batch.Rows()*rowOverheadBytes}
	raw := f.buffer[:0]
	for _, number := range batch.InputRows {
		raw = binary.AppendUvarint(raw, uint64(number))
	}
	for i, chunk := range chunks {
		raw = binary.AppendUvarint(binary.AppendUvarint(raw, uint64(chunk.Values)), uint64(chunk.Size))
		for _, piece := range chunk.Pieces {
			raw = append(raw, piece...)
		}
		b.memory += column.EstimateSize(f.columns[i].Descriptor, chunk.Values, chunk.Uncompressed)
	}

	b.size, b.checksum = int64(len(raw)), crc32.ChecksumIEEE(raw)
	f.blocks, f.size, f.buffer = append(f.blocks, b), f.size+b.size, raw
	_, err := f.file.Write(raw)
	return spillError(err)
}

// read appends the unmerged rows of a block to the buffer.
func (f *spillFile) read(ctx context.Context, b *block, into *sortBuffer) error {
	raw := f.buffer[:b.size] // The buffer has held every block.
	if _, err := f.file.Seek(b.offset, io.SeekStart); err != nil {
		return spillError(err)
	}
	if _, err := io.ReadFull(f.file, raw); err != nil {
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
	values, chunks := make([]int64, len(f.columns)), make([][]byte, len(f.columns))
	for i := range f.columns {
		values[i] = nextNumber()
		size := nextNumber()
		chunks[i], raw = raw[:size], raw[size:]
	}

	return into.decode(ctx, f.opts, func(i int) ([]column.Input, error) {
		meta := &parquet.ColumnMetaData{Codec: f.opts.Codec, NumValues: values[i]}
		source, err := column.NewSource(chunks[i], meta, f.columns[i].Descriptor, b.rows, f.opts)
		return []column.Input{{Source: source, Rows: column.Selection{From: b.merged, To: b.rows}}}, err
	})
}
