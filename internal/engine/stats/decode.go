package stats

import (
	"bytes"
	"context"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
)

const (
	decodeBatchRows  = 64 << 10
	decodeBatchBytes = 32 << 20
)

// decodeAndCount handles a file whose stored types differ from the table's, such as one with INT96
// timestamps. It decodes each batch, re-encodes it in memory with the table's types and counts that.
func (c *sketchCollector) decodeAndCount(ctx context.Context, f iceberg.DataFile) error {
	sc, err := table.SchemaToArrowSchema(c.schema.Schema, nil, true, false)
	if err != nil {
		return fmt.Errorf("convert schema to arrow: %w", err)
	}
	files := []snapshot.File{{Data: f}}
	footers, err := datafile.InspectAll(ctx, datafile.NewSource(c.tbl), files, nil)
	if err != nil {
		return err
	}

	o := datafile.ReadOptions{IgnoreDeletes: true, Footers: footers, BatchRows: decodeBatchRows, BatchBytes: decodeBatchBytes, TempDir: c.tempDir}
	for _, field := range c.fields {
		o.Fields = append(o.Fields, field.Name)
	}
	_, batches, err := datafile.Read(ctx, datafile.NewSource(c.tbl), files, o)
	if err != nil {
		return err
	}

	for rec, err := range batches {
		if err != nil {
			return err
		}
		raw, err := encode(sc, rec)
		if err != nil {
			return fmt.Errorf("re-encode rows: %w", err)
		}
		if err := c.count(bytes.NewReader(raw), int64(len(raw)), c.schema); err != nil {
			return err
		}
	}
	return nil
}

// encode returns rec as a Parquet file. sc is the schema of rec with field IDs added.
func encode(sc *arrow.Schema, rec arrow.RecordBatch) ([]byte, error) {
	var out bytes.Buffer
	w, err := pqarrow.NewFileWriter(sc, &out, parquet.NewWriterProperties(parquet.WithDictionaryDefault(false)), pqarrow.DefaultWriterProps())
	if err != nil {
		return nil, err //nolint:wrapcheck // Wrapped by the caller.
	}
	if err := w.Write(array.NewRecordBatch(sc, rec.Columns(), rec.NumRows())); err != nil {
		return nil, err //nolint:wrapcheck // As above.
	}
	err = w.Close()
	return out.Bytes(), err
}
