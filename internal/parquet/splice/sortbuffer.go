package splice

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sort"
	"sync/atomic"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/schema"
)

const (
	// rowOverheadBytes is the memory per row for its number and for sorting, excluding its key.
	rowOverheadBytes = 8 + rowsort.SortBytesPerRow
	// spareCapacity allows for later rows being somewhat larger than forecast.
	spareCapacity = 1.1
	// smallDictionaryBytes is the size of a dictionary that every worker has room for.
	smallDictionaryBytes = 2 << 20
	// maxShortValueBytes covers numbers, decimals and UUIDs.
	maxShortValueBytes = 16
)

// sortBuffer holds decoded rows and their sort keys in memory.
type sortBuffer struct {
	columnOptions []column.Options
	opts          *Options
	order         rowsort.Order
	keyColumns    map[int]int // column number by field ID
	limit         int64       // bytes of buffered rows
	batchBytes    int64
	maxRowBytes   int64 // limit for a row that has the buffer to itself

	vectors       []*column.Vector
	longValues    []*column.Vector // the vectors whose values can grow much without a dictionary
	isInPoolOrder []bool           // by vector; set by sortedRows
	numbers       []int64          // input position of each row
	isConsecutive bool             // the numbers count up from the first, as they do unless runs are merged; set by sortedRows
	keys          rowsort.Keys

	decoding *columnScheduler
	newKeys  []rowsort.Keys // by worker
	keyBytes int64          // average size of the keys that were computed last
}

func newSortBuffer(columns []schema.Column, o SortOptions, opts *Options) (*sortBuffer, error) {
	b := &sortBuffer{
		opts: opts, order: o.Order, keyColumns: make(map[int]int),
		limit: o.Memory / 100 * bufferPercent, batchBytes: max(1, min(o.Memory/100*batchPercent, maxBatchBytes)),
		maxRowBytes: o.Memory / 100 * outputPercent,
		decoding:    newColumnScheduler(columns, opts, fineRanges),
	}
	for _, id := range o.Order.FieldIDs() {
		i := slices.IndexFunc(columns, func(c schema.Column) bool { return c.ID == id && c.Descriptor.MaxRep == 0 })
		if i < 0 {
			return nil, &parquet.UnsupportedError{Rule: schema.RuleType, Detail: fmt.Sprintf("sort key with field ID %d", id)}
		}
		b.keyColumns[id] = i
	}

	for _, c := range columns {
		b.columnOptions = append(b.columnOptions, opts.columnOptions(c))
		v := column.NewVector(c.Descriptor)
		b.vectors = append(b.vectors, v)
		if c.Descriptor.Type == parquet.ByteArray || c.Descriptor.Width() > maxShortValueBytes {
			b.longValues = append(b.longValues, v)
		}
	}
	return b, nil
}

func (b *sortBuffer) rows() int64 { return int64(len(b.numbers)) }

// size returns the bytes that are needed to hold and sort the rows.
func (b *sortBuffer) size() int64 {
	size := b.rows()*rowOverheadBytes + int64(len(b.keys.Bytes))
	for _, v := range b.vectors {
		size += v.Size()
	}
	return size
}

// estimate returns the approximate growth of size from a row group.
func (b *sortBuffer) estimate(rg RowGroup) int64 {
	return rg.decodedBytes() + rg.Rows()*(rowOverheadBytes+b.keyBytes)
}

// fits reports whether more bytes can be added. An empty buffer accepts any amount.
func (b *sortBuffer) fits(bytes int64) bool {
	full := func(v *column.Vector) bool { return v.Entries() > column.MaxEntries }
	return b.rows() == 0 || (b.size()+bytes <= b.limit && !slices.ContainsFunc(b.vectors, full))
}

// reserve allocates memory for the next rows and for as many of the remaining rows as will fit,
// assuming that they resemble the buffered rows. The three amounts may have any common unit.
func (b *sortBuffer) reserve(buffered, next, remaining int64) {
	if buffered == 0 {
		return
	}

	final := min(1+float64(remaining)/float64(buffered), float64(b.limit)/float64(b.size()))
	growth := column.Growth{Next: min(final, 1+float64(next)/float64(buffered)), Final: spareCapacity * final, Workers: b.opts.workers()}
	for _, v := range b.vectors {
		v.Reserve(growth)
	}
	b.numbers = column.Reserve(b.numbers, growth)
	b.keys.Bytes = column.Reserve(b.keys.Bytes, growth)
	b.keys.Ends = column.Reserve(b.keys.Ends, growth)
}

// capacity is like size, but includes memory that is allocated and unused.
func (b *sortBuffer) capacity() int64 {
	capacity := int64(cap(b.numbers)*rowOverheadBytes + cap(b.keys.Bytes))
	for _, v := range b.vectors {
		capacity += v.Capacity()
	}
	return capacity
}

// reset removes all rows. It keeps their memory, unless columns took turns being large or the limit was lowered.
func (b *sortBuffer) reset() {
	for _, v := range b.vectors {
		v.Reset()
	}
	b.numbers = b.numbers[:0]
	b.keys.Reset()

	if b.capacity() > b.limit+b.limit/4 {
		for _, v := range b.vectors {
			v.Release()
		}
		b.numbers = nil
		b.keys = rowsort.Keys{}
	}
}

// decode appends each column's inputs and computes the new keys. The caller has already appended
// the row numbers. After an error, the buffer has only its earlier rows.
func (b *sortBuffer) decode(ctx context.Context, inputs *inputs) (err error) {
	marks := make([]column.Mark, len(b.vectors))
	for i, v := range b.vectors {
		marks[i] = v.Mark()
	}
	defer func() {
		if err != nil {
			b.numbers = b.numbers[:len(b.keys.Ends)]
			for i, v := range b.vectors {
				v.Truncate(marks[i])
			}
		}
	}()

	// Estimates can be far too low, for example for values with long common prefixes.
	var room atomic.Int64 // shared by all columns
	room.Store(b.limit + b.limit/16 - b.size())
	if b.rows() == 1 {
		room.Store(b.maxRowBytes)
	}

	workers := divideWorkers(b.opts.workers(), inputs.columnBytes())
	err = b.decoding.run(ctx, func(i int) error {
		if err := inputs.parseAhead(ctx, i, workers[i]); err != nil {
			return err
		}
		parts, err := inputs.ofColumn(i)
		if err != nil {
			return err
		}
		return b.vectors[i].AppendAll(ctx, parts, b.opts.Column, workers[i], &room)
	})
	if err != nil {
		return err
	}
	return b.computeKeys(ctx, room.Load())
}

// computeKeys adds the missing keys, which may take up to maxBytes.
func (b *sortBuffer) computeKeys(ctx context.Context, maxBytes int64) error {
	first := len(b.keys.Ends)
	rows := len(b.numbers) - first
	if rows > 1 { // The keys exist twice until they are added.
		maxBytes = min(maxBytes, 2*b.batchBytes)
	}

	// Workers share the limit, because long keys may be adjacent. They report in steps to avoid contention.
	var used atomic.Int64
	workers := b.opts.workers()
	if len(b.newKeys) != workers {
		b.newKeys = make([]rowsort.Keys, workers)
	}
	step := maxBytes / int64(8*workers)
	parts := parallel.Divide(rows, workers)
	err := parallel.ForEach(ctx, workers, parts, func(_ context.Context, worker int, r parallel.Range) error {
		encode := b.keyEncoder(b.order, b.vectors)
		keys := b.newKeys[worker]
		keys.Reset()
		var reported int64
		for row := first + r.From; row < first+r.To; row++ {
			keys.Add(encode, row)
			if added := int64(len(keys.Bytes)) - reported; added > step {
				if used.Add(added) > maxBytes {
					return column.ErrTooLarge
				}
				reported += added
			}
		}
		b.newKeys[worker] = keys
		return nil
	})
	if err != nil {
		return err
	}

	before := len(b.keys.Bytes)
	b.keys.AddAll(b.newKeys[:len(parts)])
	b.keyBytes = int64((len(b.keys.Bytes) - before) / max(1, rows))
	return nil
}

// sortedRows returns the row numbers in key order, and prepares the vectors for take.
func (b *sortBuffer) sortedRows(ctx context.Context) ([]uint32, error) {
	// Small dictionaries are merged concurrently. A large one needs all of the spare memory.
	err := parallel.ForEach(ctx, b.opts.workers(), b.vectors, func(_ context.Context, _ int, v *column.Vector) error {
		v.Deduplicate(b.opts.Column, min(b.batchBytes, smallDictionaryBytes))
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, v := range b.longValues {
		v.Deduplicate(b.opts.Column, b.batchBytes)
	}

	b.isInPoolOrder = b.isInPoolOrder[:0]
	for _, v := range b.vectors {
		b.isInPoolOrder = append(b.isInPoolOrder, v.IsInPoolOrder())
	}
	b.isConsecutive = isConsecutive(b.numbers)
	return b.keys.SortedRows(ctx, b.opts.workers())
}

// sharedBytes returns the size of the dictionaries of long values, which every batch may repeat.
func (b *sortBuffer) sharedBytes() (n int64) {
	for _, v := range b.longValues {
		n += v.SharedBytes()
	}
	return n
}

// leadingKeys returns the leading rows whose keys fit in maxBytes together, but at least one.
func (b *sortBuffer) leadingKeys(rows []uint32, maxBytes int64) []uint32 {
	for n, row := range rows {
		maxBytes -= int64(len(b.keys.At(int(row))))
		if maxBytes < 0 {
			return rows[:max(1, n)]
		}
	}
	return rows
}

// keyEncoder returns an Encoder for the sort keys of the rows in vectors.
func (b *sortBuffer) keyEncoder(order rowsort.Order, vectors []*column.Vector) rowsort.Encoder {
	return order.Encoder(b.keyColumn(vectors))
}

// keyColumn returns a function that finds a key's column in vectors.
func (b *sortBuffer) keyColumn(vectors []*column.Vector) rowsort.Columns {
	return func(fieldID int) rowsort.Column { return vectors[b.keyColumns[fieldID]].KeyColumn() }
}

// leadingRun returns how many of the sorted rows have the same keys as the first.
func (b *sortBuffer) leadingRun(order rowsort.Order, rows []uint32) int {
	// No key is a prefix of another, so the whole key of a row starts with these bytes only if they are equal.
	prefix := b.keyEncoder(order, b.vectors)(nil, int(rows[0]))
	return sort.Search(len(rows), func(i int) bool { return !bytes.HasPrefix(b.keys.At(int(rows[i])), prefix) })
}

// leadingRows returns the leading rows that are expected to fit in maxBytes, but at least one. rowBytes is the size of
// similar rows, or 0 for the average.
func (b *sortBuffer) leadingRows(rows []uint32, rowBytes, maxBytes int64) []uint32 {
	if rowBytes == 0 {
		rowBytes = b.size() / b.rows()
	}
	n := int64(len(rows))
	if n*rowBytes <= maxBytes {
		return rows
	}

	// Aim below the limit, so that similar rows fit at the first attempt, and leave no small remainder.
	batches := (n-1)/max(1, maxBytes/rowBytes*9/10) + 1
	return rows[:(n-1)/batches+1]
}

// newBatch returns an empty batch for take.
func (b *sortBuffer) newBatch() *Batch {
	batch := &Batch{}
	for range b.vectors {
		batch.Columns = append(batch.Columns, &column.Vector{})
	}
	return batch
}

// take sets batch to as many of the given rows as fit in maxBytes, starting with the first and including at least that
// one. It may be called concurrently. It needs no scratch memory, and so does not wait for the workers, which it feeds.
func (b *sortBuffer) take(ctx context.Context, batch *Batch, rows []uint32, maxBytes int64) error {
	workers := b.opts.workers()
	ranges := parallel.Divide(len(b.vectors)+1, coarseRanges*workers) // The row numbers follow the columns.
	for {
		var size atomic.Int64
		err := parallel.ForEach(ctx, workers, ranges, func(_ context.Context, _ int, r parallel.Range) error {
			var n int64
			for i := r.From; i < min(r.To, len(b.vectors)); i++ {
				if b.isInPoolOrder[i] {
					b.vectors[i].TakeInPoolOrder(batch.Columns[i], rows)
				} else {
					b.vectors[i].Take(batch.Columns[i], rows)
				}
				n += batch.Columns[i].EncodedSizeBound(b.columnOptions[i])
			}
			size.Add(n)

			if r.To > len(b.vectors) {
				batch.InputRows = b.appendNumbers(batch.InputRows[:0], rows)
			}
			return nil
		})

		batch.rowBytes = size.Load()/int64(len(rows)) + rowOverheadBytes
		if err != nil || len(rows) == 1 || int64(len(rows))*batch.rowBytes <= maxBytes {
			return err
		}
		rows = b.leadingRows(rows, batch.rowBytes, maxBytes)
	}
}

// appendNumbers appends the input positions of rows to numbers.
func (b *sortBuffer) appendNumbers(numbers []int64, rows []uint32) []int64 {
	numbers = slices.Grow(numbers, len(rows))
	if b.isConsecutive { // That saves a cache miss for each row.
		for _, row := range rows {
			numbers = append(numbers, b.numbers[0]+int64(row))
		}
		return numbers
	}

	for _, row := range rows {
		numbers = append(numbers, b.numbers[row])
	}
	return numbers
}

func isConsecutive(numbers []int64) bool {
	for i, n := range numbers {
		if n != numbers[0]+int64(i) {
			return false
		}
	}
	return true
}
