package engine

import (
	"context"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/readahead"
)

// maxParsedFooters limits the footers in use at a time. Parsing multiplies the size of a footer.
const maxParsedFooters = 8

// footerReader opens the files of all groups in a dry run, within shared limits.
type footerReader struct {
	requests, parsers chan struct{} // semaphores
	deletes           *readahead.Cache
}

// newFooterReader returns a reader for groups. The caller must stop its cache.
func newFooterReader(ctx context.Context, tbl *table.Table, groups []planner.Group) footerReader {
	var deletes [][]readahead.File // Groups may share them.
	for _, g := range groups {
		deletes = append(deletes, equalityDeleteFiles(g))
	}
	return footerReader{
		requests: make(chan struct{}, parallel.Requests), parsers: make(chan struct{}, maxParsedFooters),
		deletes: readahead.New(ctx, tbl.FS, deletes, readahead.Options{Bytes: singlePassCacheBytes, Readers: parallel.Requests}),
	}
}

// wrap returns a view of tbl that opens the files of g with one request for their tail.
func (r footerReader) wrap(tbl *table.Table, g planner.Group) *table.Table {
	sizes := make(map[string]int64)
	for _, f := range append(dataFiles(g), equalityDeleteFiles(g)...) {
		sizes[f.FilePath()] = f.FileSizeBytes()
	}
	return withStorage(tbl, func(ctx context.Context, storage iceio.WriteFileIO) iceio.IO {
		return footerStorage{storage, ctx, r, sizes}
	})
}

type footerStorage struct {
	iceio.WriteFileIO
	ctx    context.Context
	reader footerReader
	sizes  map[string]int64
}

func (s footerStorage) Open(name string) (in iceio.File, err error) {
	s.reader.requests <- struct{}{}
	defer func() { <-s.reader.requests }()

	if readahead.IsRemote(name) {
		in, err = s.reader.deletes.Open(s.ctx, name, s.openTail)
		s.reader.parsers <- struct{}{}
	} else { // Opening early would only use up file descriptors.
		s.reader.parsers <- struct{}{}
		in, err = s.WriteFileIO.Open(name)
	}
	if err != nil {
		<-s.reader.parsers
		return nil, err //nolint:wrapcheck // The wrapper passes errors through.
	}
	return footerFile{in, s.reader.parsers}, nil
}

func (s footerStorage) openTail(name string) (iceio.File, error) {
	if ranges := asRangeStorage(s.WriteFileIO); ranges != nil && s.sizes[name] > 0 {
		in, _, err := ranges.OpenTail(name, s.sizes[name])
		return in, err
	}
	return s.WriteFileIO.Open(name) //nolint:wrapcheck // The wrapper passes errors through.
}

// footerFile holds a slot of parsers until it is closed.
type footerFile struct {
	iceio.File
	parsers chan struct{}
}

func (f footerFile) Close() error {
	<-f.parsers
	return f.File.Close() //nolint:wrapcheck // The wrapper passes errors through.
}
