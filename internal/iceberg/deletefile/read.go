package deletefile

import (
	"context"
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	iceio "github.com/apache/iceberg-go/io"

	spliceparquet "compactor/internal/parquet"
)

// FilePathFieldID is the reserved field ID of file_path in position delete files.
const FilePathFieldID = 2147483546

// PosFieldID is the reserved field ID of pos in position delete files.
const PosFieldID = 2147483545

// PositionsPerBatch is the number of positions decoded at a time.
const PositionsPerBatch = 32 << 10

// A Reader calls visit for every row of the position delete file at path.
type Reader func(ctx context.Context, storage iceio.IO, path string, visit func(path string, pos int64)) error

// ReadPositions is the Reader used to inspect delete files and for the row count check.
func ReadPositions(ctx context.Context, storage iceio.IO, path string, visit func(path string, pos int64)) error {
	return withFile(storage, path, func(pf *file.Reader, columns []int) error {
		fr, err := pqarrow.NewFileReader(pf, pqarrow.ArrowReadProperties{BatchSize: max(1, min(pf.NumRows(), PositionsPerBatch))}, memory.DefaultAllocator)
		if err != nil {
			return err //nolint:wrapcheck // wrapped with the path
		}
		batches, err := fr.GetRecordReader(ctx, columns, nil)
		if err != nil {
			return err //nolint:wrapcheck // wrapped with the path
		}
		defer batches.Release()

		for batches.Next() {
			if err := visitBatch(batches.RecordBatch(), visit); err != nil {
				return err
			}
		}
		return batches.Err()
	})
}

// ScanPositions is the Reader used to apply deletes. It reads the two columns directly and shares
// no decoding code with ReadPositions, which keeps the row count check independent.
func ScanPositions(_ context.Context, storage iceio.IO, path string, visit func(path string, pos int64)) error {
	return withFile(storage, path, func(pf *file.Reader, columns []int) error {
		for g := range pf.NumRowGroups() {
			if err := scanRowGroup(pf.RowGroup(g), columns, visit); err != nil {
				return err
			}
		}
		return nil
	})
}

// withFile opens a position delete file and calls fn with the indexes of file_path and pos. Reading a
// page fails if it does not match its checksum.
func withFile(storage iceio.IO, path string, fn func(pf *file.Reader, columns []int) error) (err error) {
	defer func() {
		// arrow-go panics on corrupt input.
		if p := recover(); p != nil {
			err = fmt.Errorf("corrupt file: %v", p)
		}
		if err != nil {
			err = fmt.Errorf("read position deletes %s: %w", path, err)
		}
	}()

	f, err := storage.Open(path)
	if err != nil {
		return err //nolint:wrapcheck // wrapped with the path above
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	pf, err := file.NewParquetReader(f)
	if err == nil {
		pf, err = file.NewParquetReader(spliceparquet.NewChecksumReader(f, pf.MetaData()), file.WithMetadata(pf.MetaData()))
	}
	if err != nil {
		return err //nolint:wrapcheck // wrapped with the path above
	}

	schema := pf.MetaData().Schema
	columns := []int{schema.ColumnIndexByName("file_path"), schema.ColumnIndexByName("pos")}
	if columns[0] < 0 || columns[1] < 0 {
		return errors.New("missing column file_path or pos")
	}
	return fn(pf, columns)
}

func visitBatch(rec arrow.RecordBatch, visit func(string, int64)) error {
	var (
		paths     func(int) string
		positions *array.Int64
	)
	for i, col := range rec.Columns() {
		if rec.ColumnName(i) == "file_path" {
			paths = stringGetter(col)
		} else if ints, ok := col.(*array.Int64); ok {
			positions = ints
		}
	}
	if paths == nil || positions == nil {
		return fmt.Errorf("columns file_path and pos: unexpected types %s", rec.Schema())
	}

	for row := range int(rec.NumRows()) {
		visit(paths(row), positions.Value(row))
	}
	return nil
}

func stringGetter(col arrow.Array) func(int) string {
	switch a := col.(type) {
	case array.StringLike:
		return a.Value
	case *array.Dictionary:
		if values, ok := a.Dictionary().(array.StringLike); ok {
			return func(row int) string { return values.Value(a.GetValueIndex(row)) }
		}
	}
	return nil
}

func scanRowGroup(group *file.RowGroupReader, columns []int, visit func(string, int64)) error {
	var path string
	pathColumn, err := group.Column(columns[0])
	if err != nil {
		return err //nolint:wrapcheck // wrapped by the caller
	}
	posColumn, err := group.Column(columns[1])
	if err != nil {
		return err //nolint:wrapcheck // wrapped by the caller
	}
	pathReader, isByteArray := pathColumn.(*file.ByteArrayColumnChunkReader)
	posReader, isInt64 := posColumn.(*file.Int64ColumnChunkReader)
	if !isByteArray || !isInt64 {
		return fmt.Errorf("columns file_path and pos: unexpected types %s and %s", pathColumn.Type(), posColumn.Type())
	}

	var pathValues [PositionsPerBatch / 16]parquet.ByteArray
	var positions [PositionsPerBatch / 16]int64
	var def [PositionsPerBatch / 16]int16
	for remaining := group.NumRows(); remaining > 0; {
		n := min(remaining, int64(len(pathValues)))
		gotPaths, err := readExactly(n, func(n int64, from int) (int64, int, error) {
			return pathReader.ReadBatch(n, pathValues[from:], def[from:], nil)
		})
		if err != nil {
			return errors.Join(err, pathColumn.Err())
		}
		gotPositions, err := readExactly(n, func(n int64, from int) (int64, int, error) {
			return posReader.ReadBatch(n, positions[from:], def[from:], nil)
		})
		if err != nil || gotPaths != gotPositions {
			return errors.Join(fmt.Errorf("path count %d, position count %d", gotPaths, gotPositions), err, posColumn.Err())
		}

		for i := range gotPaths {
			if string(pathValues[i]) != path { // Paths usually repeat, so avoid allocating.
				path = string(pathValues[i])
			}
			visit(path, positions[i])
		}
		remaining -= n
	}
	return nil
}

// readExactly reads n values, none of which may be null.
func readExactly(n int64, next func(n int64, from int) (total int64, got int, err error)) (int, error) {
	from := 0
	for int64(from) < n {
		total, got, err := next(n-int64(from), from)
		if err != nil {
			return from, err
		}
		if total == 0 || int64(got) != total {
			return from, fmt.Errorf("null or missing values: read %d of %d", got, total)
		}
		from += got
	}
	return from, nil
}
