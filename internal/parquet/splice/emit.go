package splice

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/rowsort"
)

// Sorted rows are expected to compress half as well as the inputs did, and to no less than minEncodedRatio.
const (
	compressionMargin = 2
	minEncodedRatio   = 0.25
)

// emitter divides the sorted rows of a Sorter's buffer into batches, and checks them.
type emitter struct {
	sorter    *Sorter
	batchRows func(ready int64) int64
	write     func(*Batch) error

	partitions rowsort.Order
	promised   rowsort.Order // the keys that are checked
	free       parquet.FreeList[*Batch]
	rowBytes   int64 // of the last batch

	rows    int64 // that have been emitted
	seen    column.RowSet
	lastKey []byte
}

func newEmitter(s *Sorter, batchRows func(ready int64) int64, write func(*Batch) error) *emitter {
	// Files record their sort order, and readers may rely on it. They record no curve.
	promised := s.sort.Order
	if i := slices.IndexFunc(promised.Keys, func(k rowsort.Key) bool { return k.Curve != nil }); i >= 0 {
		promised.Keys = promised.Keys[:i]
	}
	return &emitter{
		sorter: s, batchRows: batchRows, write: write,
		partitions: rowsort.Order{Keys: s.sort.Order.Keys[:s.sort.PartitionKeys]}, promised: promised, seen: column.NewRowSet(s.rows),
	}
}

// emit sorts the buffer and writes its first n rows. It returns once no batch refers to the buffer.
func (e *emitter) emit(ctx context.Context, n int) (err error) {
	s, buffer := e.sorter, e.sorter.buffer
	rows, err := buffer.sortedRows(ctx)
	if err != nil {
		return err
	}
	rows = rows[:min(n, len(rows))] // Sort reports missing rows.

	room := max(s.sort.totalMemory()/100*outputPercent-buffer.capacity(), buffer.batchBytes)
	// Dictionaries get extra room, because smaller batches would repeat them instead of making them smaller.
	maxBytes := min(room, maxBatchBytes) + min(2*buffer.sharedBytes(), buffer.batchBytes)
	memory := parallel.NewSemaphore(room + s.sort.extraMemory())

	var batches errgroup.Group
	defer func() { err = errors.Join(batches.Wait(), err) }()

	for len(rows) > 0 {
		batch, err := e.next(ctx, rows, maxBytes)
		if err != nil {
			return err
		}
		rows = rows[batch.Rows():]
		checkOrder, err := e.check(batch)
		if err != nil {
			return err
		}

		cost := min(e.cost(batch), memory.Size())
		if err := memory.Acquire(ctx, cost); err != nil {
			return err
		}
		err = e.write(batch)
		batches.Go(func() (err error) {
			defer memory.Release(cost)
			defer e.free.Put(batch)
			defer batch.users.Wait()
			defer parallel.Recover(&err)
			return checkOrder()
		})
		if err != nil {
			return err
		}

		// The cost of the next batch is known only once it exists, so wait until there is room for a similar one.
		if err := memory.Acquire(ctx, cost); err != nil {
			return err
		}
		memory.Release(cost)
	}
	return nil
}

// next returns the leading rows that form a batch.
func (e *emitter) next(ctx context.Context, rows []uint32, maxBytes int64) (*Batch, error) {
	buffer := e.sorter.buffer
	batch, isReused := e.free.Take()
	if !isReused {
		batch = buffer.newBatch()
	}

	ready := int64(buffer.leadingRun(e.partitions, rows))
	wanted := min(max(1, e.batchRows(ready)), ready)
	if err := buffer.take(ctx, batch, buffer.leadingRows(rows[:wanted], e.rowBytes, maxBytes), maxBytes); err != nil {
		return nil, err
	}
	e.rowBytes = batch.rowBytes

	endsWindow := batch.Rows() == int64(len(rows)) && e.rows+batch.Rows() < e.sorter.rows
	batch.IsCutShort = batch.Rows() < wanted || endsWindow
	batch.Partition = e.partitions.Values(buffer.keyColumn(batch.Columns), 0)
	return batch, nil
}

// cost estimates the memory for a batch and its compressed pages.
func (e *emitter) cost(batch *Batch) int64 {
	s := e.sorter
	bound := batch.Rows() * batch.rowBytes
	if s.opts.Column.Codec == parquet.Uncompressed {
		return bound
	}

	ratio := max(minEncodedRatio, compressionMargin*float64(s.inputBytes)/float64(max(1, s.decodedBytes)))
	cost := int64(ratio * float64(bound))
	for _, v := range batch.Columns {
		cost += v.SlotBytes()
	}
	return min(cost, bound)
}

// check verifies that no row of a batch has appeared before. It returns the check of their order, which takes longer and
// may run concurrently with later calls.
func (e *emitter) check(batch *Batch) (checkOrder func() error, _ error) {
	for _, number := range batch.InputRows {
		if e.seen.Has(number) {
			return nil, fmt.Errorf("%w: input row %d appears twice", ErrMisordered, number)
		}
		e.seen.Add(number)
	}

	encodeKey := e.sorter.buffer.keyEncoder(e.promised, batch.Columns)
	firstRow, key := e.rows, e.lastKey
	e.rows += batch.Rows()
	e.lastKey = encodeKey(nil, len(batch.InputRows)-1)

	return func() error {
		var previous []byte
		for i := range batch.InputRows {
			previous, key = key, encodeKey(previous[:0], i)
			if bytes.Compare(previous, key) > 0 {
				return fmt.Errorf("%w: row %d of the outputs is out of order", ErrMisordered, firstRow+int64(i))
			}
		}
		return nil
	}, nil
}
