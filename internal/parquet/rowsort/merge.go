package rowsort

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

// A source returns the next batch of a sorted sequence, or nil at the end.
type source func() (*sortedBatch, error)

// drainBuffered empties the buffer and returns one source for each batch that it held.
func (s *Sorter) drainBuffered() []source {
	out := make([]source, 0, len(s.buffered))
	for _, p := range s.buffered {
		pending := &p
		out = append(out, func() (*sortedBatch, error) {
			batch := pending
			pending = nil
			return batch, nil
		})
	}
	s.buffered, s.bufferedBytes = nil, 0
	return out
}

// openRuns returns a source for each run, positioned at its start.
func (s *Sorter) openRuns(runs []*run) ([]source, error) {
	out := make([]source, 0, len(runs))
	for _, r := range runs {
		if err := r.open(); err != nil {
			return nil, err
		}
		out = append(out, func() (*sortedBatch, error) {
			rec, err := r.next()
			if rec == nil || err != nil {
				return nil, err
			}
			k, err := s.opts.Order.encodeKeys(rec)
			return &sortedBatch{rec: rec, keys: k, bytes: batchBytes(rec)}, err
		})
	}
	return out, nil
}

// cursor points to the next row of a source.
type cursor struct {
	batch       *sortedBatch
	row         int
	prefix      uint64
	sourceIndex int // breaks ties: earlier sources sort first
	next        source
}

// advance moves a cursor to its next row and reports whether there is one.
func (c *cursor) advance() (bool, error) {
	if c.batch != nil {
		c.row++
	}
	for c.batch == nil || c.row >= len(c.batch.keys.Ends) {
		p, err := c.next()
		if p == nil || err != nil {
			return false, err
		}
		c.batch, c.row = p, 0
	}
	c.prefix = Prefix(c.key())
	return true, nil
}

func (c *cursor) key() []byte { return c.batch.keys.At(c.row) }

// cursorHeap is a min-heap of cursors, ordered by their current keys.
type cursorHeap []*cursor

func (q cursorHeap) Len() int      { return len(q) }
func (q cursorHeap) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *cursorHeap) Push(x any)   { *q = append(*q, x.(*cursor)) }

func (q *cursorHeap) Pop() any {
	last := len(*q) - 1
	c := (*q)[last]
	*q = (*q)[:last]
	return c
}

func (q cursorHeap) Less(i, j int) bool {
	a, b := q[i], q[j]
	if a.prefix != b.prefix {
		return a.prefix < b.prefix
	}
	return cmp.Or(bytes.Compare(a.key(), b.key()), cmp.Compare(a.sourceIndex, b.sourceIndex)) < 0
}

// merge passes the rows of all sources to emit in sorted order, in batches of about the given size.
func (s *Sorter) merge(ctx context.Context, sources []source, size batchSize, emit func(sortedBatch) error) error {
	m := &merger{emit: emit}
	var q cursorHeap
	for i, next := range sources {
		c := &cursor{sourceIndex: i, next: next}
		if more, err := c.advance(); err != nil {
			return err
		} else if more {
			q = append(q, c)
		}
	}
	heap.Init(&q)

	for len(q) > 0 {
		c := q[0]
		m.addRow(c)
		more, err := c.advance()
		if err != nil {
			return err
		}
		if more {
			heap.Fix(&q, 0)
		} else {
			heap.Pop(&q)
		}

		if m.bytes >= size.bytes || len(m.rows) >= size.rows {
			if err := context.Cause(ctx); err != nil {
				return fmt.Errorf("merge sorted rows: %w", err)
			}
			if err := m.flush(ctx); err != nil {
				return err
			}
		}
	}
	return m.flush(ctx)
}

// merger collects the rows of the next output batch.
type merger struct {
	emit     func(sortedBatch) error
	segments []*segment
	byBatch  map[*sortedBatch]*segment
	rows     []rowRef
	bytes    int64
}

// segment is the row range that an input batch contributes to the next output batch.
type segment struct {
	batch      *sortedBatch
	start, end int
	width      int64  // average row size in bytes
	base       uint32 // index of the first row in the concatenation of all segments
}

type rowRef struct {
	segment *segment
	row     int
}

func (m *merger) addRow(c *cursor) {
	p := m.byBatch[c.batch]
	if p == nil {
		p = &segment{batch: c.batch, start: c.row, width: c.batch.bytes / max(1, c.batch.rec.NumRows())}
		if m.byBatch == nil {
			m.byBatch = make(map[*sortedBatch]*segment)
		}
		m.byBatch[c.batch] = p
		m.segments = append(m.segments, p)
	}

	p.end = c.row + 1
	m.rows = append(m.rows, rowRef{p, c.row})
	m.bytes += p.width
}

// flush emits the collected rows as one batch.
func (m *merger) flush(ctx context.Context) error {
	if len(m.rows) == 0 {
		return nil
	}
	rec, err := m.gather(ctx)
	if err != nil {
		return err
	}

	batch := sortedBatch{rec: rec, bytes: m.bytes}
	m.segments, m.byBatch, m.rows, m.bytes = nil, nil, m.rows[:0], 0
	return m.emit(batch)
}

// gather concatenates the segments and reorders their rows into merge order.
func (m *merger) gather(ctx context.Context) (arrow.RecordBatch, error) {
	if len(m.segments) == 1 { // A single segment is already sorted.
		p := m.segments[0]
		return p.batch.rec.NewSlice(int64(p.start), int64(p.end)), nil
	}

	first := m.segments[0].batch.rec
	columns := make([]arrow.Array, 0, first.NumCols())
	base := uint32(0)
	for _, p := range m.segments {
		p.base = base
		base += uint32(p.end - p.start)
	}
	for i := range int(first.NumCols()) {
		joined, err := concatColumn(m.segments, i)
		if err != nil {
			return nil, fmt.Errorf("concatenate column %s: %w", first.ColumnName(i), err)
		}
		columns = append(columns, joined)
	}

	rows := make([]uint32, len(m.rows))
	for i, r := range m.rows {
		rows[i] = r.segment.base + uint32(r.row-r.segment.start)
	}
	joined := array.NewRecordBatch(first.Schema(), columns, int64(base))
	return takeRows(ctx, joined, rows)
}

func concatColumn(segments []*segment, column int) (arrow.Array, error) {
	slices := make([]arrow.Array, 0, len(segments))
	for _, p := range segments {
		slices = append(slices, array.NewSlice(p.batch.rec.Column(column), int64(p.start), int64(p.end)))
	}
	return array.Concatenate(slices, memory.DefaultAllocator) //nolint:wrapcheck // the caller names the column
}
