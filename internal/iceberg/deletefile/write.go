package deletefile

import (
	"bytes"
	"context"
	"encoding/binary"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
)

// positionsPerRowGroup is the number of rows in a row group of a position delete file.
const positionsPerRowGroup = 1 << 20

// Positions maps data file paths to sorted, distinct positions of deleted rows.
type Positions map[string][]int64

// EncodePositions returns the contents and row count of a position delete file for the data files
// in paths.
func EncodePositions(ctx context.Context, rows Positions, paths []string, o splice.Options) ([]byte, int64, error) {
	columns, err := schema.New(iceberg.NewSchema(0, positionFields...))
	if err != nil {
		return nil, 0, err
	}
	var out bytes.Buffer
	builder := splice.NewBuilder(columns, o)
	writer := builder.NewWriter(&out)

	names, positions := column.NewVector(columns.Columns()[0].Descriptor), column.NewVector(columns.Columns()[1].Descriptor)
	flush := func(atRows int) error {
		if positions.Len() < atRows {
			return nil
		}
		built, err := builder.Encode(ctx, int64(positions.Len()), []*column.Vector{names, positions})
		if err != nil {
			return err
		}
		defer names.Reset()
		defer positions.Reset()
		return writer.Write(ctx, built)
	}

	var plain [8]byte
	for _, path := range paths {
		name := []byte(path)
		for _, pos := range rows[path] {
			names.AddValue(0, name)
			positions.AddValue(0, binary.LittleEndian.AppendUint64(plain[:0], uint64(pos)))
			if err := flush(positionsPerRowGroup); err != nil {
				return nil, 0, err
			}
		}
	}
	if err := flush(1); err != nil {
		return nil, 0, err
	}

	metrics, err := writer.Close(ctx)
	return out.Bytes(), metrics.Rows, err
}
