package splice

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"

	"compactor/internal/parallel"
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
	scheduler *columnScheduler

	runs   int
	buffer []byte // for reading

	mu     sync.Mutex // for appending a block
	blocks []*block
	size   int64
}

// block locates consecutive rows of a run.
type block struct {
	run          int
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
	return &spillFile{file: file, opts: opts, scheduler: newColumnScheduler(columns, &o, coarseRanges)}
}

// writeRun appends the sorted rows of a buffer as blocks of at most blockBytes. Each writer takes a consecutive part of the rows.
func (f *spillFile) writeRun(ctx context.Context, from *sortBuffer, rows []uint32, blockBytes int64, writers int) error {
	f.runs++
	return parallel.ForEach(ctx, writers, parallel.Divide(len(rows), writers), func(ctx context.Context, _ int, r parallel.Range) error {
		w := blockWriter{file: f, scheduler: f.scheduler.clone(), decisions: make([]column.Decisions, len(from.vectors))}
		batch := from.newBatch()
		for rest := rows[r.From:r.To]; len(rest) > 0; rest = rest[batch.Rows():] {
			next := from.leadingKeys(from.leadingRows(rest, batch.rowBytes, blockBytes), blockBytes)
			if err := from.take(ctx, batch, next, blockBytes); err != nil {
				return err
			}

			b := &block{run: f.runs, first: from.rowKey(int(rest[0])), rows: batch.Rows()}
			b.first.key = bytes.Clone(b.first.key)
			for _, row := range rest[:b.rows] {
				b.memory += rowOverheadBytes + int64(len(from.keys.At(int(row))))
			}
			if err := w.write(ctx, b, batch); err != nil {
				return err
			}
		}
		return nil
	})
}

// blockWriter holds the state of a goroutine that writes blocks.
type blockWriter struct {
	file      *spillFile
	scheduler *columnScheduler
	decisions []column.Decisions
	buffer    []byte
}

// write appends the rows of a block to the file, and completes its description.
func (w *blockWriter) write(ctx context.Context, b *block, batch *Batch) error {
	segments := make([]column.Segment, len(w.scheduler.ranges))
	sizes := make([]int64, len(segments))
	if err := w.scheduler.runRanges(ctx, func(r columnRange) (err error) {
		segments[r.number], sizes[r.number], err = column.NewSegment(batch.Columns[r.from:r.to], w.decisions[r.from:r.to], w.file.opts)
		return err
	}); err != nil {
		return err
	}

	raw := w.buffer[:0]
	for _, number := range batch.InputRows {
		raw = binary.AppendUvarint(raw, uint64(number))
	}
	for i, segment := range segments {
		raw = binary.AppendUvarint(binary.AppendUvarint(raw, uint64(segment.Uncompressed)), uint64(len(segment.Data)))
		raw = append(raw, segment.Data...)
		b.memory += sizes[i]
	}
	w.buffer = raw

	b.size = int64(len(raw))
	b.checksum = crc32.ChecksumIEEE(raw)
	return w.file.append(b, raw)
}

func (f *spillFile) append(b *block, raw []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	b.offset = f.size
	f.blocks = append(f.blocks, b)
	f.size += b.size
	_, err := f.file.Write(raw)
	return spillError(err)
}

// loadedBlock is a block in memory.
type loadedBlock struct {
	block    *block
	raw      []byte
	numbers  []int64          // of the unmerged rows
	segments []column.Segment // alias raw
}

// read appends the unmerged rows of blocks to the buffer, without their keys.
func (f *spillFile) read(ctx context.Context, blocks []*block, into *sortBuffer) error {
	var size, rows int64
	for _, b := range blocks {
		size += b.size
		rows += b.rows - b.merged
	}
	first := into.rows()
	f.buffer = slices.Grow(f.buffer[:0], int(size))[:size]
	into.numbers = slices.Grow(into.numbers, int(rows))[:first+rows]

	loaded := make([]*loadedBlock, len(blocks))
	raw, numbers := f.buffer, into.numbers[first:]
	for i, b := range blocks {
		loaded[i] = &loadedBlock{block: b, raw: raw[:b.size], numbers: numbers[:b.rows-b.merged]}
		raw, numbers = raw[b.size:], numbers[b.rows-b.merged:]
	}
	if err := parallel.ForEach(ctx, into.opts.workers(), loaded, func(_ context.Context, _ int, l *loadedBlock) error { return f.load(l) }); err != nil {
		return err
	}

	sizes := make([]int64, len(f.scheduler.ranges))
	for _, l := range loaded {
		for i, segment := range l.segments {
			sizes[i] += int64(segment.Uncompressed)
		}
	}
	workers := divideWorkers(into.opts.workers(), sizes)
	return f.scheduler.runRanges(ctx, func(r columnRange) error {
		return parallel.InOrder(ctx, workers[r.number], loaded, func(_ context.Context, l *loadedBlock, awaitTurn func() error) error {
			return l.segments[r.number].AppendTo(into.vectors[r.from:r.to], l.block.merged, l.block.rows, f.opts, awaitTurn)
		})
	})
}

// load fills the bytes and the row numbers of l, and finds its segments.
func (f *spillFile) load(l *loadedBlock) error {
	b, raw := l.block, l.raw
	if _, err := f.file.ReadAt(raw, b.offset); err != nil {
		return spillError(err)
	}
	if crc32.ChecksumIEEE(raw) != b.checksum {
		return fmt.Errorf("%w: checksum mismatch at offset %d", ErrSpill, b.offset)
	}

	// The checksum shows that these are the bytes that blockWriter produced.
	nextNumber := func() int64 {
		number, n := binary.Uvarint(raw)
		raw = raw[n:]
		return int64(number)
	}
	for row := range b.rows {
		if number := nextNumber(); row >= b.merged {
			l.numbers[row-b.merged] = number
		}
	}
	l.segments = make([]column.Segment, len(f.scheduler.ranges))
	for i := range l.segments {
		l.segments[i].Uncompressed = int(nextNumber())
		size := nextNumber()
		l.segments[i].Data = raw[:size]
		raw = raw[size:]
	}
	return nil
}
