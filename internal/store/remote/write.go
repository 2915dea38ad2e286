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
func (d *draft) Write(p []byte) (int, error) {
	written := 0
	for len(p) > 0 {
		if err := context.Cause(d.ctx); err != nil {
			return written, err
		}
		if d.buf == nil && d.parts > 0 {
			d.buf = d.backend.partBuffer()
		}
		n := min(len(p), int(d.backend.opts.PartSize)-len(d.buf))
		d.buf = append(d.buf, p[:n]...)
		p = p[n:]
		written += n
		d.size += int64(n)

		// A full buffer is sent only when more data follows, so that an object of exactly one part
		// still takes a single PUT.
		if len(d.buf) == int(d.backend.opts.PartSize) && len(p) > 0 {
			if err := d.sendPart(); err != nil {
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
func (d *draft) sendPart() error {
	part, err := d.nextPart()
	if err != nil {
		return err
	}

	if err := d.slots.Acquire(d.ctx, 1); err != nil {
		return err
	}

	body := d.buf
	d.buf = nil
	d.inFlight.Go(func() {
		defer d.slots.Release(1)
		if err := TranslateWriteError(d.upload.PutPart(d.ctx, part, body), d.loc); err != nil {
			d.fail(err)
			return // The HTTP client may still be reading the buffer.
		}
		d.backend.partBuffers.Put(&body)
	})
	return nil
}

// nextPart allocates a part number. The first call creates the multipart upload.
func (d *draft) nextPart() (int32, error) {
	if d.parts == maxParts {
		return 0, fmt.Errorf("the object is larger than %d parts of %d bytes: raise the part size", maxParts, d.backend.opts.PartSize)
	}

	if d.upload == nil {
		if err := d.inherit(); err != nil {
			return 0, err
		}
		d.withCopies = d.backend.copies.check() == nil
		upload, err := d.backend.client.StartUpload(d.ctx, d.loc, d.withCopies)
		if err != nil {
			return 0, TranslateWriteError(err, d.loc)
		}
		d.upload = upload
	} else if d.backend.inheritsEncryption(d.loc) {
		if err := store.ModelOf(d.ctx).CheckEncryption(d.ctx); err != nil {
			return 0, err
		}
	}
	d.parts++
	return d.parts, nil
}

// inherit chooses the object's encryption. It precedes the first request, by which time the source has usually been read.
func (d *draft) inherit() (err error) {
	d.loc, err = d.backend.Inherit(d.ctx, d.loc)
	return err
}

// Publish uploads the remaining data and makes the object visible. If the context is canceled during the
// final request, it waits for that request and returns its outcome.
func (d *draft) Publish() error {
	if d.upload == nil {
		if err := d.inherit(); err != nil {
			return err
		}
		return TranslateWriteError(d.backend.client.Put(d.publish.Bind(d.ctx), d.loc, d.buf), d.loc)
	}

	if len(d.buf) > 0 {
		if err := d.sendPart(); err != nil {
			return err
		}
	}
	d.inFlight.Wait()
	if d.ctx.Err() != nil {
		return context.Cause(d.ctx)
	}

	err := d.upload.Complete(d.publish.Bind(d.ctx), d.parts)
	if errors.Is(err, ErrUploadGone) {
		ctx, cancel := store.CleanupContext(d.ctx)
		defer cancel()
		if d.exists(ctx) {
			err = nil // An earlier attempt succeeded, but its response was lost.
		}
	}
	if err != nil || len(d.copied) == 0 {
		return TranslateWriteError(err, d.loc)
	}

	// Copied ranges can be read back only after the upload is complete.
	if err := d.verifyCopies(d.ctx); err != nil {
		ctx, cancel := store.CleanupContext(d.ctx)
		defer cancel()
		return errors.Join(err, d.remove(ctx))
	}
	return nil
}

// Discard first waits for the canceled parts, so that no part arrives after the upload has been aborted.
func (d *draft) Discard() (err error) {
	d.inFlight.Wait()
	ctx, cancel := store.CleanupContext(d.ctx)
	defer cancel()

	if d.upload != nil {
		if err = d.upload.Abort(ctx); err != nil {
			err = fmt.Errorf("abort upload: %w", TranslateError(err))
		}
	}
	// An object of a different size predates this write and is kept.
	if d.publish.OutcomeUnknown.Load() && d.exists(ctx) {
		err = errors.Join(err, d.remove(ctx))
	}
	return err
}

// exists reports whether the target object exists and has the size that was written.
func (d *draft) exists(ctx context.Context) bool {
	o, err := d.backend.client.Stat(ctx, d.loc)
	return err == nil && o.Size == d.size
}

func (d *draft) remove(ctx context.Context) error {
	if err := d.backend.client.Delete(ctx, d.loc); err != nil {
		return fmt.Errorf("delete object of a failed write: %w", TranslateError(err))
	}
	return nil
}
