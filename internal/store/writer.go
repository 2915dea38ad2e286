package store

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"
)

// Draft is an object that is not visible yet. Its methods are never called concurrently.
type Draft interface {
	io.Writer
	// CopyRange implements Writer.CopyRange.
	CopyRange(path, version string, off, n int64) error
	// Publish makes the object visible.
	Publish() error
	// Discard cleans up. It is called once, with the context canceled, unless Publish has succeeded.
	Discard() error
}

// NewWriter returns a Writer for the Draft that start returns. The draft's context ends with ctx, on Abort,
// and when the draft calls fail, as it must after a failure in the background.
func NewWriter(ctx context.Context, start func(ctx context.Context, fail context.CancelCauseFunc) Draft) Writer {
	w := &draftWriter{}
	w.mu.Lock() // The abort may start immediately.
	defer w.mu.Unlock()
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.draft = start(w.ctx, w.cancel) //nolint:contextcheck // It derives from ctx.
	w.stop = context.AfterFunc(ctx, func() { _ = w.abort(context.Cause(ctx)) })
	return w
}

type draftWriter struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	stop   func() bool

	mu      sync.Mutex // held by every call, because Abort may come from another goroutine
	draft   Draft      // nil once published or discarded
	doneErr error      // returned by every call after that
}

var errWriterDone = &Error{Kind: fs.ErrClosed, Err: errors.New("the writer was closed or aborted")}

func (w *draftWriter) checkOpen() error { return cmp.Or(w.doneErr, context.Cause(w.ctx)) }

func (w *draftWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.checkOpen(); err != nil {
		return 0, err
	}
	return w.draft.Write(p) //nolint:wrapcheck // pathWriter adds the operation and path.
}

var copyBuffers = sync.Pool{New: func() any { b := make([]byte, 256<<10); return &b }}

func (w *draftWriter) ReadFrom(r io.Reader) (int64, error) {
	buf := copyBuffers.Get().(*[]byte)
	defer copyBuffers.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, *buf) //nolint:wrapcheck // A wrapper passes errors through.
}

func (w *draftWriter) CopyRange(path, version string, off, n int64) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.checkOpen(); err != nil {
		return err
	}
	return w.draft.CopyRange(path, version, off, n)
}

func (w *draftWriter) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()

	err := w.checkOpen()
	if err == nil {
		err = w.draft.Publish()
	}
	if err != nil {
		return errors.Join(err, w.discard(err))
	}
	w.release(errWriterDone)
	return nil
}

func (w *draftWriter) Abort() error { return w.abort(errWriterDone) }

func (w *draftWriter) abort(reason error) error {
	w.cancel(reason) // This interrupts a call that holds the lock.
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.discard(reason)
}

func (w *draftWriter) discard(reason error) error {
	draft := w.draft
	if draft == nil {
		return nil
	}
	w.release(reason)
	return draft.Discard()
}

func (w *draftWriter) release(reason error) {
	w.draft = nil
	w.doneErr = reason
	w.stop()
	w.cancel(reason)
}

// pathWriter adds the operation and path to a Writer's errors. After a failed write, Close aborts.
// iceberg-go closes a metadata file even after an error, which would publish a truncated file.
type pathWriter struct {
	Writer
	files  *FS
	path   string
	failed bool
}

func (w *pathWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.failed = w.failed || err != nil
	return n, PathError("write", w.path, err)
}

func (w *pathWriter) ReadFrom(r io.Reader) (int64, error) {
	n, err := w.Writer.ReadFrom(r)
	w.failed = w.failed || err != nil
	return n, PathError("write", w.path, err)
}

func (w *pathWriter) CopyRange(path, version string, off, n int64) (err error) {
	if w.files.prefixOf(path) == w.files.prefixOf(w.path) {
		err = w.Writer.CopyRange(path, version, off, n)
	} else {
		err = w.files.transferRange(w.Writer, path, version, off, n)
	}
	w.failed = w.failed || err != nil
	return PathError("copy to", w.path, err)
}

func (w *pathWriter) Close() error {
	if w.failed {
		return errors.Join(PathError("close", w.path, errWriterDone), w.Abort())
	}
	return PathError("close", w.path, w.Writer.Close())
}

func (w *pathWriter) Abort() error { return PathError("abort", w.path, w.Writer.Abort()) }
