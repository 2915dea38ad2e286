package column

import (
	"errors"
	"fmt"
	"slices"

	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/parquet-go/bitpack/unsafecast"

	"compactor/internal/parquet"
)

// levelsPerBatch is the batch size for reading a column with arrow-go.
const levelsPerBatch = 4096

// Opener opens a file with arrow-go.
type Opener func() (*file.Reader, error)

// batch holds consecutive decoded values of a chunk.
type batch struct {
	values int    // number of non-null values
	plain  []byte // the values in PLAIN encoding, each of width bytes
	width  int
	arrays [][]byte // byte arrays, when width is 0
}

// value returns value i in PLAIN encoding, without a length prefix.
func (e *batch) value(i int) []byte {
	if e.width == 0 {
		return e.arrays[i]
	}
	return e.plain[i*e.width : (i+1)*e.width]
}

// recoverAsCorrupt converts a panic to ErrCorrupt, because arrow-go panics on corrupt input.
func recoverAsCorrupt(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%w: %v", parquet.ErrCorrupt, p)
	}
}

// decode calls visit for each batch of a column chunk. A batch is valid only during the call. A
// decoding error is a parquet.UnsupportedError or wraps parquet.ErrCorrupt.
func decode(open Opener, rowGroup, column int, visit func(*batch) error) (err error) {
	defer recoverAsCorrupt(&err)
	reader, err := openColumn(open, rowGroup, column)
	if err != nil {
		return err
	}

	switch r := reader.(type) {
	case *file.BooleanColumnChunkReader:
		return decodeBatches(r, visit)
	case *file.Int32ColumnChunkReader:
		return decodeBatches(r, visit)
	case *file.Int64ColumnChunkReader:
		return decodeBatches(r, visit)
	case *file.Int96ColumnChunkReader:
		return decodeBatches(r, visit)
	case *file.Float32ColumnChunkReader:
		return decodeBatches(r, visit)
	case *file.Float64ColumnChunkReader:
		return decodeBatches(r, visit)
	case *file.ByteArrayColumnChunkReader:
		return decodeBatches(r, visit)
	case *file.FixedLenByteArrayColumnChunkReader:
		return decodeBatches(r, visit)
	default:
		return fmt.Errorf("%w: unexpected column reader %T", parquet.ErrCorrupt, reader)
	}
}

func openColumn(open Opener, rowGroup, column int) (file.ColumnChunkReader, error) {
	pf, err := open()
	if err != nil {
		return nil, fmt.Errorf("%w: open file: %w", parquet.ErrCorrupt, err)
	}
	if rowGroup >= pf.NumRowGroups() || column >= pf.RowGroup(rowGroup).NumColumns() {
		return nil, fmt.Errorf("%w: no column %d in row group %d", parquet.ErrCorrupt, column, rowGroup)
	}

	chunk, err := pf.MetaData().RowGroup(rowGroup).ColumnChunk(column)
	if err != nil {
		return nil, fmt.Errorf("%w: read metadata of column %d: %w", parquet.ErrCorrupt, column, err)
	}
	if slices.ContainsFunc(chunk.Encodings(), func(e arrowparquet.Encoding) bool { return IsFixedDeltaByteArray(chunk.Type(), e) }) {
		return nil, &parquet.UnsupportedError{Rule: parquet.RuleDecode, Detail: fmt.Sprintf("column %d", column)}
	}

	reader, err := pf.RowGroup(rowGroup).Column(column)
	if err != nil {
		return nil, fmt.Errorf("%w: open column %d: %w", parquet.ErrCorrupt, column, err)
	}
	return reader, nil
}

// IsFixedDeltaByteArray reports whether t and e are FIXED_LEN_BYTE_ARRAY and DELTA_BYTE_ARRAY, the
// only valid combination that arrow-go cannot decode.
func IsFixedDeltaByteArray(t arrowparquet.Type, e arrowparquet.Encoding) bool {
	return t == arrowparquet.Types.FixedLenByteArray && e == arrowparquet.Encodings.DeltaByteArray
}

// batchReader is a typed arrow-go column reader.
type batchReader[T any] interface {
	file.ColumnChunkReader
	ReadBatch(size int64, values []T, def, rep []int16) (total int64, got int, err error)
}

func decodeBatches[T any](r batchReader[T], visit func(*batch) error) error {
	values, def, rep := make([]T, levelsPerBatch), make([]int16, levelsPerBatch), make([]int16, levelsPerBatch)
	var e batch
	switch v := any(values).(type) {
	case []arrowparquet.ByteArray:
		e.arrays = unsafecast.Slice[[]byte](v)
	case []arrowparquet.FixedLenByteArray:
		e.arrays = unsafecast.Slice[[]byte](v)
	default:
		e.plain = unsafecast.Slice[byte](values) // Little-endian memory matches PLAIN encoding.
		e.width = len(e.plain) / len(values)
	}

	for r.HasNext() {
		total, got, err := r.ReadBatch(levelsPerBatch, values, def, rep)
		if err == nil && total == 0 {
			err = errors.Join(errors.New("unexpected end of column chunk"), r.Err())
		}
		if err != nil {
			return fmt.Errorf("%w: read values: %w", parquet.ErrCorrupt, err)
		}
		e.values = got
		if err := visit(&e); err != nil {
			return err
		}
	}
	if err := r.Err(); err != nil {
		return fmt.Errorf("%w: read values: %w", parquet.ErrCorrupt, err)
	}
	return nil
}
