package tableio

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/store"
)

// errNotCreated protects the files of the table from a writer that cleans up after itself.
var errNotCreated = errors.New("the file was not created by this operation")

// Storage is a Files that is bound to a context and to the object store of a table. It implements
// iceberg-go's WriteFileIO.
type Storage struct {
	ctx   context.Context
	files *Files
	base  iceio.IO
}

// DerivedFrom returns a view of s whose new objects get the encryption of the file at source.
func (s *Storage) DerivedFrom(source string) *Storage {
	view := *s
	switch files := s.base.(type) {
	case *store.FS:
		view.base = files.DerivedFrom(source)
	case Adapted:
		view.base = files.DerivedFrom(source)
	}
	return &view
}

// MergedFrom returns a view of s whose new objects get the encryption that inputs chooses.
func (s *Storage) MergedFrom(inputs *store.Inputs) *Storage {
	view := *s
	switch files := s.base.(type) {
	case *store.FS:
		view.base = files.MergedFrom(inputs)
	case Adapted:
		if paths := inputs.Paths(); len(paths) > 0 {
			view.base = files.DerivedFrom(paths...)
		}
	}
	return &view
}

// ReadLimit lets store.ReadLimitOf see the wrapped storage.
func (s *Storage) ReadLimit() int64 { return store.ReadLimitOf(s.base) }

// Ranges is storage that supports tail reads and server-side copies of byte ranges.
type Ranges interface {
	// OpenTail opens a file of a known size. It returns its version for CopyRange.
	OpenTail(path string, size int64) (iceio.File, string, error)
	// CanCopy returns nil if a server-side copy between the paths is possible.
	CanCopy(from, to string) error
}

// Ranges returns the range operations, which bypass the cache, or nil if the object store has none.
func (s *Storage) Ranges() Ranges {
	ranges, _ := s.base.(Ranges)
	return ranges
}

// Open opens a file for reading. It waits if the file is being uploaded.
func (s *Storage) Open(name string) (iceio.File, error) {
	s.files.uploads.waitFor(name)
	if footers := s.files.footers; footers != nil {
		return footers.open(s, name)
	}
	if spool := s.files.spool; spool != nil {
		return spool.open(s, name)
	}
	return s.openCached(name, s.base.Open)
}

// openCached returns the file from the cache, if there is one that can hold it, and otherwise calls direct.
func (s *Storage) openCached(name string, direct func(name string) (iceio.File, error)) (iceio.File, error) {
	if cache := s.files.cache; cache != nil {
		return cache.Open(s.ctx, name, direct)
	}
	return direct(name)
}

// Create records a file and starts writing it. The writer also has the CopyRange method of store.Writer.
func (s *Storage) Create(name string) (iceio.FileWriter, error) {
	base, err := s.record(name)
	if err != nil {
		return nil, err
	}
	file, err := base.Create(name)
	if err != nil {
		return nil, s.files.journal.fail(store.PathError("create", name, err))
	}

	background := s.files.background != nil && s.files.background.Done() == s.ctx.Done()
	w := &writer{files: s.files, file: file, path: name, background: background}
	w.close = sync.OnceValue(w.finish)
	return w, nil
}

// WriteFile records a file and writes it, never in the background.
func (s *Storage) WriteFile(name string, p []byte) error {
	base, err := s.record(name)
	if err != nil {
		return err
	}
	return base.WriteFile(name, p) //nolint:wrapcheck // The object store adds the path.
}

// record adds name to the journal, and returns the storage in which to create it.
func (s *Storage) record(name string) (iceio.WriteFileIO, error) {
	base, ok := s.base.(iceio.WriteFileIO)
	if !ok {
		return nil, fmt.Errorf("open storage of table: %T is read-only", s.base)
	}
	s.files.journal.add(name)
	return base, nil
}

// Remove deletes a file that was created through the same Files, and fails for any other file. It waits if
// the file is being uploaded. A missing file is not an error.
func (s *Storage) Remove(name string) error {
	if !s.files.journal.owns(name) {
		return store.PathError("remove", name, errNotCreated)
	}

	s.files.uploads.waitFor(name)
	base := s.base
	if scoped, ok := base.(*store.FS); ok {
		base = scoped.WithoutScope()
	}
	if err := base.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err //nolint:wrapcheck // The object store adds the path.
	}
	s.files.journal.forget(name)
	return nil
}

// writer is an open file that reports its errors to a journal.
type writer struct {
	files      *Files
	file       iceio.FileWriter
	path       string
	size       int64
	background bool
	close      func() error // calls finish once
}

func (w *writer) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	return n, w.count(int64(n), err)
}

func (w *writer) ReadFrom(src io.Reader) (int64, error) {
	n, err := w.file.ReadFrom(src)
	return n, w.count(n, err)
}

func (w *writer) CopyRange(path, version string, off, n int64) error {
	to, ok := w.file.(interface {
		CopyRange(path, version string, off, n int64) error
	})
	if !ok {
		return w.count(0, fmt.Errorf("%T does not support range copies", w.file))
	}
	return w.count(n, to.CopyRange(path, version, off, n))
}

func (w *writer) Close() error { return w.close() }

func (w *writer) finish() error {
	upload := func() error { return store.PathError("close", w.path, w.file.Close()) }
	if w.background && w.files.uploads.start(w.path, w.size, upload) {
		return nil
	}
	return w.count(0, w.file.Close())
}

func (w *writer) count(n int64, err error) error {
	w.size += n
	if err != nil {
		return w.files.journal.fail(store.PathError("write", w.path, err))
	}
	return nil
}
