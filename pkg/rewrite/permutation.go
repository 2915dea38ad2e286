package rewrite

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"

	"compactor/internal/deletefile"
	"compactor/internal/rowsort"
)

// permutation records how sorting moved a group's rows. For each output row, a temporary file holds
// the input row number as a uint32.
type permutation struct {
	file     rowsort.File
	buffer   *bufio.Writer
	rowCount uint32

	schema, numberedSchema *arrow.Schema // without and with the column of numbers
}

// newPermutation creates a permutation whose file is deleted when ctx ends. It returns nil if the file
// cannot be created or rows overflows a uint32. Position deletes then cannot be rebased.
func newPermutation(ctx context.Context, dir string, rows int64) *permutation {
	if rows > math.MaxUint32 {
		return nil
	}
	file, err := rowsort.TempFiles(dir)()
	if err != nil {
		return nil
	}
	context.AfterFunc(ctx, func() { _ = file.Close() })
	return &permutation{file: file, buffer: bufio.NewWriterSize(file, 64<<10)}
}

// addRowNumbers appends a column of input row numbers to a batch before sorting.
func (p *permutation) addRowNumbers(rec arrow.RecordBatch) arrow.RecordBatch {
	if p.schema == nil {
		p.schema = rec.Schema()
		metadata := p.schema.Metadata()
		p.numberedSchema = arrow.NewSchema(append(slices.Clone(p.schema.Fields()), arrow.Field{Type: arrow.PrimitiveTypes.Uint32}), &metadata)
	}

	numbers := array.NewUint32Builder(memory.DefaultAllocator)
	numbers.Reserve(int(rec.NumRows()))
	for range rec.NumRows() {
		numbers.UnsafeAppend(p.rowCount)
		p.rowCount++
	}
	return array.NewRecordBatch(p.numberedSchema, append(slices.Clone(rec.Columns()), numbers.NewArray()), rec.NumRows())
}

// recordRowNumbers saves the row number column of a sorted batch and removes it from the batch.
func (p *permutation) recordRowNumbers(rec arrow.RecordBatch) arrow.RecordBatch {
	last := int(rec.NumCols()) - 1
	for _, n := range rec.Column(last).(*array.Uint32).Uint32Values() {
		p.write(n)
	}
	return array.NewRecordBatch(p.schema, rec.Columns()[:last], rec.NumRows())
}

// record saves the input row numbers of the next output rows. It does nothing if p is nil.
func (p *permutation) record(numbers []int64) {
	if p == nil {
		return
	}
	for _, n := range numbers {
		p.write(uint32(n))
	}
	p.rowCount += uint32(len(numbers))
}

func (p *permutation) write(number uint32) {
	_, _ = p.buffer.Write(binary.LittleEndian.AppendUint32(p.buffer.AvailableBuffer(), number)) // finish detects errors.
}

// finish flushes p and returns it, or nil if any write failed.
func (p *permutation) finish() *permutation {
	if p == nil || p.buffer.Flush() != nil {
		return nil
	}
	p.buffer, p.schema, p.numberedSchema = nil, nil, nil // A round may hold thousands of permutations.
	return p
}

// outputRows maps input row numbers to output row numbers, which it returns in ascending order.
func (p *permutation) outputRows(numbers []int64) ([]int64, error) {
	wanted := deletefile.NewBitmap(int64(p.rowCount))
	for _, n := range numbers {
		wanted.Add(n)
	}

	if _, err := p.file.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("rewind sort permutation: %w", err)
	}
	in := bufio.NewReaderSize(p.file, 64<<10)
	out := make([]int64, 0, len(numbers))
	for row := range int64(p.rowCount) {
		var n [4]byte
		if _, err := io.ReadFull(in, n[:]); err != nil {
			return nil, fmt.Errorf("read sort permutation: %w", err)
		}
		if wanted.Contains(int64(binary.LittleEndian.Uint32(n[:]))) {
			out = append(out, row)
		}
	}

	if len(out) != len(numbers) {
		return nil, fmt.Errorf("%w: found %d of %d deleted rows in the sort permutation", ErrIntegrity, len(out), len(numbers))
	}
	return out, nil
}
