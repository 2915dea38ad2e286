package remote

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/transport"
)

const maxParts = 10_000

// Create starts writing an object. It sends nothing until a part is full or Close is called.
func (b *Backend) Create(ctx context.Context, path string) (store.Writer, error) {
	loc, err := ParseObject(path)
	if err != nil {
		return nil, err
	}
	return store.NewWriter(ctx, func(ctx context.Context, fail context.CancelCauseFunc) store.Draft {
		return &draft{ctx: ctx, fail: fail, backend: b, loc: loc, slots: store.PartSlots(ctx)}
	}), nil
}

// draft uploads full parts in the background.
type draft struct {
	ctx        context.Context
	fail       context.CancelCauseFunc
	backend    *Backend
	loc        Location
	slots      *parallel.Semaphore
	publish    transport.PublishRequest
	inFlight   sync.WaitGroup
	buf        []byte
	size       int64
	upload     Upload // nil until the first part is sent
	withCopies bool   // upload accepts copied parts
	parts      int32
	copied     []copiedRange
}

// Write buffers p. Once the object exceeds one part, it uploads full parts in the background.
func (w *draft) Write(p []byte) (int, error) {
	written := 0
	for len(p) > 0 {
		if err := context.Cause(w.ctx); err != nil {
			return written, err
		}
		if w.buf == nil && w.parts > 0 {
			w.buf = w.backend.partBuffer()
		}
		n := min(len(p), int(w.backend.opts.PartSize)-len(w.buf))
		w.buf = append(w.buf, p[:n]...)
		p = p[n:]
		written += n
		w.size += int64(n)

		// A full buffer is sent only when more data follows, so that an object of exactly one part
		// still takes a single PUT.
		if len(w.buf) == int(w.backend.opts.PartSize) && len(p) > 0 {
			if err := w.sendPart(); err != nil {
				return written, err
			}
		}
	}
	return written, nil
}

// partBuffer returns an empty buffer for a part.
func (b *Backend) partBuffer() []byte {
	if used, ok := b.partBuffers.Get().(*[]byte); ok {
		return (*used)[:0]
	}
	return make([]byte, 0, b.opts.PartSize)
}

// sendPart waits for a slot and then uploads the buffer in the background.
func (w *draft) sendPart() error {
	part, err := w.nextPart()
	if err != nil {
		return err
	}

	if err := w.slots.Acquire(w.ctx, 1); err != nil {
		return err
	}

	body := w.buf
	w.buf = nil
	w.inFlight.Go(func() {
		defer w.slots.Release(1)
		if err := TranslateError(w.upload.PutPart(w.ctx, part, body)); err != nil {
			w.fail(err)
			return // The HTTP client may still be reading the buffer.
		}
		w.backend.partBuffers.Put(&body)
	})
	return nil
}

// nextPart allocates a part number. The first call creates the multipart upload.
func (w *draft) nextPart() (int32, error) {
	if w.parts == maxParts {
		return 0, fmt.Errorf("the object is larger than %d parts of %d bytes: raise the part size", maxParts, w.backend.opts.PartSize)
	}

	if w.upload == nil {
		w.withCopies = w.backend.copies.check() == nil
		upload, err := w.backend.client.StartUpload(w.ctx, w.loc, w.withCopies)
		if err != nil {
			return 0, TranslateError(err)
		}
		w.upload = upload
	}
	w.parts++
	return w.parts, nil
}

// Publish uploads the remaining data and makes the object visible. If the context is canceled during the
// final request, it waits for that request and returns its outcome.
func (w *draft) Publish() error {
	if w.upload == nil {
		return TranslateError(w.backend.client.Put(w.publish.Bind(w.ctx), w.loc, w.buf))
	}

	if len(w.buf) > 0 {
		if err := w.sendPart(); err != nil {
			return err
		}
	}
	w.inFlight.Wait()
	if w.ctx.Err() != nil {
		return context.Cause(w.ctx)
	}

	err := w.upload.Complete(w.publish.Bind(w.ctx), w.parts)
	if errors.Is(err, ErrUploadGone) {
		ctx, cancel := store.CleanupContext(w.ctx)
		defer cancel()
		if w.exists(ctx) {
			err = nil // An earlier attempt succeeded, but its response was lost.
		}
	}
	if err != nil || len(w.copied) == 0 {
		return TranslateError(err)
	}

	// Copied ranges can be read back only after the upload is complete.
	if err := w.verifyCopies(w.ctx); err != nil {
		ctx, cancel := store.CleanupContext(w.ctx)
		defer cancel()
		return errors.Join(err, w.remove(ctx))
	}
	return nil
}

// Discard first waits for the canceled parts, so that no part arrives after the upload has been aborted.
func (w *draft) Discard() (err error) {
	w.inFlight.Wait()
	ctx, cancel := store.CleanupContext(w.ctx)
	defer cancel()

	if w.upload != nil {
		if err = w.upload.Abort(ctx); err != nil {
			err = fmt.Errorf("abort upload: %w", TranslateError(err))
		}
	}
	// An object of a different size predates this write and is kept.
	if w.publish.OutcomeUnknown.Load() && w.exists(ctx) {
		err = errors.Join(err, w.remove(ctx))
	}
	return err
}

// exists reports whether the target object exists and has the size that was written.
func (w *draft) exists(ctx context.Context) bool {
	o, err := w.backend.client.Stat(ctx, w.loc)
	return err == nil && o.Size == w.size
}

func (w *draft) remove(ctx context.Context) error {
	if err := w.backend.client.Delete(ctx, w.loc); err != nil {
		return fmt.Errorf("delete object of a failed write: %w", TranslateError(err))
	}
	return nil
}
