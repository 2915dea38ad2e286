package engine

import (
	"context"
	"fmt"
	"io"
	"strings"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/parquet/splice"
	"compactor/internal/recorder"
)

// withStorage returns a view of tbl whose storage is wrapped, unless it is read-only.
func withStorage(tbl *table.Table, wrap func(context.Context, iceio.WriteFileIO) iceio.IO) *table.Table {
	return table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (iceio.IO, error) {
		storage, err := tbl.FS(ctx)
		if writable, ok := storage.(iceio.WriteFileIO); ok && err == nil {
			return wrap(ctx, writable), nil
		}
		return storage, err //nolint:wrapcheck // The wrapper passes errors through.
	}, nil)
}

// recordingFS returns openRecordingStorage in the form that iceberg-go tables use.
func recordingFS(tbl *table.Table, rec *recorder.Recorder) table.FSysF {
	return func(ctx context.Context) (iceio.IO, error) { return openRecordingStorage(ctx, tbl, rec) }
}

// openRecordingStorage returns the table's storage, wrapped to report writes to rec.
func openRecordingStorage(ctx context.Context, tbl *table.Table, rec *recorder.Recorder) (iceio.WriteFileIO, error) {
	target, err := tbl.FS(ctx)
	if err != nil {
		return nil, fmt.Errorf("open storage of table: %w", err)
	}
	writable, ok := target.(iceio.WriteFileIO)
	if !ok {
		return nil, fmt.Errorf("open storage of table: %T is read-only", target)
	}
	return recordingStorage{writable, tbl, rec}, nil
}

// recordingStorage reports created paths, written bytes and write errors to a recorder.
type recordingStorage struct {
	iceio.WriteFileIO
	tbl      *table.Table
	recorder *recorder.Recorder
}

func (s recordingStorage) Create(name string) (iceio.FileWriter, error) {
	name = resolvePath(s.tbl, name)
	s.recorder.Add(name)
	w, err := s.WriteFileIO.Create(name)
	if err != nil {
		return nil, s.recorder.Fail(fmt.Errorf("create %s: %w", name, err))
	}
	return &countingWriter{FileWriter: w, name: name, recorder: s.recorder}, nil
}

// asRangeStorage returns the underlying storage if it supports range operations, and nil otherwise.
func asRangeStorage(storage iceio.WriteFileIO) rangeStorage {
	switch s := storage.(type) {
	case recordingStorage:
		return asRangeStorage(s.WriteFileIO)
	case uploadingStorage:
		return asRangeStorage(s.WriteFileIO)
	case cachedStorage:
		return asRangeStorage(s.WriteFileIO)
	case rangeStorage:
		return s
	default:
		return nil
	}
}

func (s recordingStorage) WriteFile(name string, p []byte) error {
	name = resolvePath(s.tbl, name)
	s.recorder.Add(name)
	s.recorder.AddBytes(int64(len(p)))
	return s.WriteFileIO.WriteFile(name, p) //nolint:wrapcheck // The wrapper passes errors through.
}

// resolvePath maps a file name chosen by iceberg-go's writer to its location in the table.
func resolvePath(tbl *table.Table, name string) string {
	if relativePath, isPlaceholder := strings.CutPrefix(name, datafile.PlaceholderLocation+"/data/"); isPlaceholder {
		return dataPath(tbl, relativePath)
	}
	return name
}

// countingWriter is an open output file that reports its bytes and errors to a recorder.
type countingWriter struct {
	iceio.FileWriter
	name     string
	recorder *recorder.Recorder
}

func (w *countingWriter) Write(p []byte) (int, error) {
	n, err := w.FileWriter.Write(p)
	return n, w.count(int64(n), err)
}

func (w *countingWriter) ReadFrom(src io.Reader) (int64, error) {
	n, err := w.FileWriter.ReadFrom(src)
	return n, w.count(n, err)
}

func (w *countingWriter) CopyRange(path, version string, off, n int64) error {
	to, ok := w.FileWriter.(splice.RangeCopier)
	if !ok {
		return w.recorder.Fail(fmt.Errorf("write %s: %T does not support range copies", w.name, w.FileWriter))
	}
	return w.count(n, to.CopyRange(path, version, off, n))
}

func (w *countingWriter) Close() error { return w.count(0, w.FileWriter.Close()) }

func (w *countingWriter) count(n int64, err error) error {
	w.recorder.AddBytes(n)
	if err != nil {
		return w.recorder.Fail(fmt.Errorf("write %s: %w", w.name, err))
	}
	return nil
}
