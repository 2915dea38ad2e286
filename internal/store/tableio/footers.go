package tableio

import (
	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/parallel"
	"compactor/internal/store"
)

// maxParsedFooters limits the footers in use at a time. Parsing multiplies the size of a footer.
const maxParsedFooters = 8

// footerAccess opens files of which only the footer is read.
type footerAccess struct {
	sizes             map[string]int64 // by path
	requests, parsers chan struct{}    // semaphores
}

// ForFooters returns a view of f for reading the footers of many files concurrently. It opens each of
// files with one request for its tail, and limits the requests and the open files of all its readers.
func (f *Files) ForFooters(files []File) *Files {
	view := *f
	view.footers = &footerAccess{
		sizes:    make(map[string]int64, len(files)),
		requests: make(chan struct{}, parallel.Requests), parsers: make(chan struct{}, maxParsedFooters),
	}
	for _, file := range files {
		view.footers.sizes[file.FilePath()] = file.FileSizeBytes()
	}
	return &view
}

func (a *footerAccess) open(s *Storage, name string) (in iceio.File, err error) {
	a.requests <- struct{}{}
	defer func() { <-a.requests }()

	if store.IsLocal(name) { // Opening early would only use up file descriptors.
		a.parsers <- struct{}{}
		in, err = s.base.Open(name)
	} else {
		in, err = s.openCached(name, func(name string) (iceio.File, error) { return a.openTail(s, name) })
		a.parsers <- struct{}{}
	}
	if err != nil {
		<-a.parsers
		return nil, err
	}
	return footerFile{in, a.parsers}, nil
}

func (a *footerAccess) openTail(s *Storage, name string) (iceio.File, error) {
	if ranges := s.Ranges(); ranges != nil && a.sizes[name] > 0 {
		in, _, err := ranges.OpenTail(name, a.sizes[name])
		return in, err
	}
	return s.base.Open(name) //nolint:wrapcheck // The object store adds the path.
}

// footerFile holds a slot of parsers until it is closed.
type footerFile struct {
	iceio.File
	parsers chan struct{}
}

func (f footerFile) Close() error {
	<-f.parsers
	return f.File.Close() //nolint:wrapcheck // The object store adds the path.
}
