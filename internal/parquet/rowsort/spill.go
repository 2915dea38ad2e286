package rowsort

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/ipc"
)

const spillBufferBytes = 128 << 10

// File is a spill file. A sorter writes it sequentially, rewinds it, and then reads it.
type File interface {
	io.ReadWriteSeeker
	io.ReaderAt
	io.WriterAt
	io.Closer
}

// TempFiles returns a function that creates spill files in dir, or in os.TempDir if dir is empty.
// Where the operating system allows it, each file is unlinked immediately, so that it is freed even
// after a crash.
func TempFiles(dir string) func() (File, error) {
	return func() (File, error) {
		f, err := os.CreateTemp(dir, "compactor-sort-*")
		if err != nil {
			return nil, fmt.Errorf("create file for sorted rows: %w", err)
		}
		if os.Remove(f.Name()) == nil {
			return f, nil
		}
		return removeOnCloseFile{f}, nil
	}
}

// removeOnCloseFile is a spill file that could not be unlinked while open.
type removeOnCloseFile struct{ *os.File }

func (n removeOnCloseFile) Close() error {
	return errors.Join(n.File.Close(), os.Remove(n.Name()))
}

// run is a file of sorted batches.
type run struct {
	file   File
	schema *arrow.Schema
	buffer *bufio.Writer
	writer *ipc.Writer
	reader *ipc.Reader
	bytes  int64
}

func newRun(create func() (File, error), schema *arrow.Schema) (*run, error) {
	f, err := create()
	if err != nil {
		return nil, err
	}
	r := &run{file: f, schema: schema, buffer: bufio.NewWriterSize(f, spillBufferBytes)}
	r.writer = ipc.NewWriter(r.buffer, ipc.WithSchema(schema), ipc.WithLZ4(), ipc.WithCompressConcurrency(1))
	return r, nil
}

func (r *run) write(rec arrow.RecordBatch) error {
	if err := r.writer.Write(rec); err != nil {
		return fmt.Errorf("write sorted rows to temporary file: %w", err)
	}
	return nil
}

// finish flushes the run and records its size.
func (r *run) finish() error {
	err := r.writer.Close()
	r.writer = nil
	if err = errors.Join(err, r.buffer.Flush()); err != nil {
		return fmt.Errorf("write sorted rows to temporary file: %w", err)
	}
	r.buffer = nil

	if r.bytes, err = r.file.Seek(0, io.SeekEnd); err != nil {
		return fmt.Errorf("measure temporary file: %w", err)
	}
	return nil
}

func (r *run) open() error {
	if _, err := r.file.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("rewind temporary file: %w", err)
	}
	reader, err := ipc.NewReader(bufio.NewReaderSize(r.file, spillBufferBytes), ipc.WithSchema(r.schema))
	if err != nil {
		return fmt.Errorf("read sorted rows from temporary file: %w", err)
	}
	r.reader = reader
	return nil
}

// next returns the next batch, or nil at the end. The caller owns the batch.
func (r *run) next() (arrow.RecordBatch, error) {
	if r.reader == nil || !r.reader.Next() {
		if r.reader != nil && r.reader.Err() != nil && !errors.Is(r.reader.Err(), io.EOF) {
			return nil, fmt.Errorf("read sorted rows from temporary file: %w", r.reader.Err())
		}
		return nil, nil
	}
	rec := r.reader.RecordBatch()
	rec.Retain()
	return rec, nil
}

func (r *run) close() error {
	if r.reader != nil {
		r.reader.Release()
		r.reader = nil
	}
	if r.writer != nil {
		_ = r.writer.Close() // The contents are being discarded.
		r.writer = nil
	}

	if err := r.file.Close(); err != nil {
		return fmt.Errorf("remove temporary file: %w", err)
	}
	return nil
}

func closeRuns(runs []*run) error {
	var errs []error
	for _, r := range runs {
		errs = append(errs, r.close())
	}
	return errors.Join(errs...)
}
