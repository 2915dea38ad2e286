package deletefile

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go/table"
)

// EncodePositions returns the contents and row count of a position delete file for the data files
// in paths.
func EncodePositions(rows Positions, paths []string, props ...parquet.WriterProperty) ([]byte, int64, error) {
	sc := table.PositionalDeleteArrowSchema
	var out bytes.Buffer
	w, err := pqarrow.NewFileWriter(sc, &out, parquet.NewWriterProperties(props...), pqarrow.DefaultWriterProps())
	if err != nil {
		return nil, 0, fmt.Errorf("open writer: %w", err)
	}

	var count int64
	for _, path := range paths {
		for part := range slices.Chunk(rows[path], PositionsPerBatch) {
			if err := w.WriteBuffered(newPositionBatch(sc, path, part)); err != nil {
				return nil, 0, fmt.Errorf("write rows: %w", err)
			}
			count += int64(len(part))
		}
	}

	if err := w.Close(); err != nil {
		return nil, 0, fmt.Errorf("close writer: %w", err)
	}
	return out.Bytes(), count, nil
}

func newPositionBatch(sc *arrow.Schema, path string, positions []int64) arrow.RecordBatch {
	b := array.NewRecordBuilder(memory.DefaultAllocator, sc)
	defer b.Release()
	paths := b.Field(0).(*array.StringBuilder)
	for range positions {
		paths.Append(path)
	}
	b.Field(1).(*array.Int64Builder).AppendValues(positions, nil)
	return b.NewRecordBatch()
}

// Positions maps data file paths to sorted, distinct positions of deleted rows.
type Positions map[string][]int64
