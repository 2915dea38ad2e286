package datafile

import (
	"errors"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"
)

// errUnsupportedEncoding means that a column chunk has an unsupported encoding.
var errUnsupportedEncoding = errors.New("unknown encoding")

// findFixedDeltaColumns returns the leaf indexes of the fixed-length table columns that are encoded
// as DELTA_BYTE_ARRAY. Spark writes large decimals and UUIDs that way with parquet-mr's v2 writer.
// arrow-go would panic on them in its own goroutine and crash the process. Any other encoding that
// arrow-go cannot decode results in ErrUnsupported.
func findFixedDeltaColumns(footer *metadata.FileMetaData, stored fileSchema) ([]int, error) {
	var out []int
	for i, id := range stored.leaves {
		field, known := stored.table[id]
		if !known {
			continue
		}

		fixedDelta, err := usesFixedDelta(footer, i)
		if errors.Is(err, errUnsupportedEncoding) {
			return nil, fmt.Errorf("%w: column %s cannot be read: %w", ErrUnsupported, field.Name, err)
		}
		if err != nil {
			return nil, err
		}
		if fixedDelta {
			out = append(out, i)
		}
	}
	return out, nil
}

// usesFixedDelta reports whether any row group stores a column as fixed-length DELTA_BYTE_ARRAY.
func usesFixedDelta(footer *metadata.FileMetaData, index int) (found bool, err error) {
	for g := range footer.NumRowGroups() {
		chunk, err := footer.RowGroup(g).ColumnChunk(index)
		if err != nil {
			return false, fmt.Errorf("%w: read metadata of column %d: %w", ErrUnreadable, index, err)
		}
		for _, e := range chunk.Encodings() {
			switch {
			case canDecode(chunk.Type(), e):
			case isFixedDelta(chunk.Type(), e):
				found = true
			default:
				return false, fmt.Errorf("%w: %s of %s", errUnsupportedEncoding, e, chunk.Type())
			}
		}
	}
	return found, nil
}

// canDecode reports whether arrow-go supports encoding e for type t. A chunk's list of encodings
// also includes the encodings of its levels.
func canDecode(t parquet.Type, e parquet.Encoding) bool {
	switch e {
	case parquet.Encodings.DeltaBinaryPacked:
		return t == parquet.Types.Int32 || t == parquet.Types.Int64
	case parquet.Encodings.DeltaLengthByteArray, parquet.Encodings.DeltaByteArray:
		return t == parquet.Types.ByteArray
	case parquet.Encodings.ByteStreamSplit:
		return !slices.Contains([]parquet.Type{parquet.Types.ByteArray, parquet.Types.Boolean, parquet.Types.Int96}, t)
	default:
		return true
	}
}
