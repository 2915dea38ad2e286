package engine

import (
	"context"
	"fmt"
	"io"
	"sync"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"compactor/internal/parallel"
	"compactor/internal/parquet/splice"
	"compactor/internal/readahead"
)

// maxUploadBytes is the memory that the upload of a large file holds in part buffers.
const maxUploadBytes = 48 << 20

// uploadBudget limits the memory and the number of background uploads.
type uploadBudget struct {
	memory  *semaphore.Weighted
	minCost int64
}

func newUploadBudget(bytes int64) uploadBudget {
	return uploadBudget{memory: semaphore.NewWeighted(bytes), minCost: bytes / parallel.Requests}
}

// uploads finishes the outputs of one group in the background, so that its worker can continue.
// The outputs are not known to exist until wait returns nil.
type uploads struct {
	budget  uploadBudget
	closing errgroup.Group
	done    sync.Map // path → channel that is closed when its upload has ended
}

// wrap returns a view of tbl on which closing a file does not wait for its upload. That applies only
// to storage opened with ctx, because a derived context could end early and abort the upload.
func (u *uploads) wrap(ctx context.Context, tbl *table.Table) *table.Table {
	return withStorage(tbl, func(storageCtx context.Context, storage iceio.WriteFileIO) iceio.IO {
		return uploadingStorage{WriteFileIO: storage, uploads: u, background: storageCtx.Done() == ctx.Done()}
	})
}

// finish closes a file of the given size, in the background if the budget allows it.
func (u *uploads) finish(path string, file io.Closer, size int64) error {
	cost := max(u.budget.minCost, min(2*size, maxUploadBytes)) // A buffer may have grown by doubling.
	if !u.budget.memory.TryAcquire(cost) {
		return file.Close() //nolint:wrapcheck // countingWriter adds the path.
	}

	done := make(chan struct{})
	u.done.Store(path, done)
	u.closing.Go(func() error {
		defer close(done)
		defer u.budget.memory.Release(cost)
		if err := file.Close(); err != nil {
			return fmt.Errorf("close output %s: %w", path, err)
		}
		return nil
	})
	return nil
}

// wait waits for all uploads and returns the first error.
func (u *uploads) wait() error {
	return u.closing.Wait() //nolint:wrapcheck // finish adds the path.
}

func (u *uploads) waitFor(path string) {
	if done, ok := u.done.Load(path); ok {
		<-done.(chan struct{})
	}
}

// uploadingStorage uploads in the background. Reading or removing a file waits for its upload.
type uploadingStorage struct {
	iceio.WriteFileIO
	uploads    *uploads
	background bool
}

func (s uploadingStorage) Create(name string) (iceio.FileWriter, error) {
	w, err := s.WriteFileIO.Create(name)
	if err != nil || !s.background || !readahead.IsRemote(name) {
		return w, err //nolint:wrapcheck // The wrapper passes errors through.
	}

	out := &uploadingWriter{file: w}
	out.finish = sync.OnceValue(func() error { return s.uploads.finish(name, w, out.size) })
	return out, nil
}

func (s uploadingStorage) Open(name string) (iceio.File, error) {
	s.uploads.waitFor(name)
	return s.WriteFileIO.Open(name) //nolint:wrapcheck // The wrapper passes errors through.
}

func (s uploadingStorage) Remove(name string) error {
	s.uploads.waitFor(name)
	return s.WriteFileIO.Remove(name) //nolint:wrapcheck // The wrapper passes errors through.
}

// uploadingWriter is an open output that is handed to uploads when it is closed.
type uploadingWriter struct {
	file   iceio.FileWriter
	size   int64
	finish func() error
}

func (w *uploadingWriter) Write(p []byte) (int, error) {
	w.size += int64(len(p))
	return w.file.Write(p) //nolint:wrapcheck // The wrapper passes errors through.
}

func (w *uploadingWriter) ReadFrom(src io.Reader) (int64, error) {
	n, err := w.file.ReadFrom(src)
	w.size += n
	return n, err //nolint:wrapcheck // The wrapper passes errors through.
}

func (w *uploadingWriter) CopyRange(path, version string, off, n int64) error {
	to, ok := w.file.(splice.RangeCopier)
	if !ok {
		return fmt.Errorf("%T does not support range copies", w.file)
	}
	w.size += n
	return to.CopyRange(path, version, off, n)
}

func (w *uploadingWriter) Close() error { return w.finish() }
