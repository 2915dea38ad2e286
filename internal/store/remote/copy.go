package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"golang.org/x/sync/semaphore"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/transport"
)

const (
	// maxConcurrentCopies limits the number of server-side copies in flight.
	maxConcurrentCopies = 8
	// verifyBytes is the number of bytes compared at the start of every copied range.
	verifyBytes = 64
)

// copySupport records whether an object store supports server-side range copies, and limits them.
type copySupport struct {
	slots      *semaphore.Weighted
	fallbackMu sync.Mutex // limits the download-and-upload fallback to one part at a time

	mu  sync.Mutex
	err error // why copies are unsupported, or errNotProbed
}

// check returns nil if the object store is known to support range copies.
func (c *copySupport) check() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// record stores the result of a probe or copy and returns err.
func (c *copySupport) record(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
	return err
}

// DisableRangeCopies makes CanCopy return reason without a probe.
func (b *Backend) DisableRangeCopies(reason error) { _ = b.copies.record(reason) }

var errNotProbed = errors.New("support for server-side copies has not been probed")

// impossibleETag is a well-formed ETag that matches no object.
const impossibleETag = `"0x0"`

// CanCopy sends a copy request with a precondition that always fails. An object store that supports
// ranges and preconditions rejects it without copying anything. An object store that ignores the
// precondition also qualifies, because verifyCopies checks every source afterward.
func (b *Backend) CanCopy(ctx context.Context, from, to string) error {
	if store.IsInTableBucket(from) || store.IsInTableBucket(to) {
		return errors.New("a bucket of S3 Tables supports no copies")
	}
	if err := b.copies.check(); !errors.Is(err, errNotProbed) {
		return err
	}

	src, err := ParseObject(from)
	if err != nil {
		return err
	}
	dst, err := ParseObject(to)
	if err == nil {
		dst, err = b.Inherit(ctx, dst) // A bucket policy may require the key.
	}
	if err != nil {
		return err
	}

	upload, err := b.client.StartUpload(ctx, dst, true)
	if err != nil {
		return TranslateError(err)
	}
	defer func() { _ = upload.Abort(context.WithoutCancel(ctx)) }()

	err = upload.ProbeCopy(ctx, Range{Location: src, ETag: impossibleETag, Length: 1})
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err == nil, store.HTTPStatus(err) == http.StatusPreconditionFailed:
		return b.copies.record(nil)
	}
	return b.copies.record(TranslateError(err))
}

// copiedRange is a range that the object store copied into an upload.
type copiedRange struct {
	offset int64 // offset in the new object
	from   Range
}

// CopyRange uses server-side copies for ranges that are large enough to form parts. It downloads the
// rest: the bytes that complete a partially buffered part, and any remainder smaller than a part.
func (d *draft) CopyRange(path, version string, off, n int64) error {
	src, err := ParseObject(path)
	if err != nil {
		return err
	}

	for n > 0 {
		if err := context.Cause(d.ctx); err != nil {
			return err
		}

		var consumed int64
		buffered := int64(len(d.buf))
		minSize := int64(store.MinPartSize)
		if d.backend.EqualParts {
			minSize = d.backend.opts.PartSize
		}
		canCopy := n >= minSize && d.backend.copies.check() == nil && (d.upload == nil || d.withCopies)

		switch {
		case canCopy && buffered == 0:
			consumed = minSize
			if !d.backend.EqualParts {
				parts := (n + store.CopyPartSize - 1) / store.CopyPartSize
				consumed = (n + parts - 1) / parts // Split evenly, so that no part is too small.
			}
			err = d.sendCopy(Range{src, version, off, consumed})
		case buffered == d.backend.opts.PartSize, canCopy && buffered >= minSize:
			err = d.sendPart()
		case canCopy:
			consumed = min(n, minSize-buffered)
			err = d.bufferRange(Range{src, version, off, consumed})
		default:
			consumed = min(n, d.backend.opts.PartSize-buffered)
			err = d.bufferRange(Range{src, version, off, consumed})
		}
		if err != nil {
			return err
		}
		off += consumed
		n -= consumed
		d.size += consumed
	}
	return nil
}

// bufferRange downloads a range and appends it to the buffer.
func (d *draft) bufferRange(from Range) error {
	data, err := d.backend.fetchAll(d.ctx, from)
	d.buf = append(d.buf, data...)
	return err
}

// fetchAll reads a range. It returns an error if the object is too short.
func (b *Backend) fetchAll(ctx context.Context, from Range) ([]byte, error) {
	data, _, err := b.fetch(ctx, from.Location, byteRange{off: from.Offset, length: from.Length}, from.ETag)
	if err == nil && int64(len(data)) < from.Length {
		err = store.ErrObjectReplaced
	}
	return data, err
}

// sendCopy copies a part in the background.
func (d *draft) sendCopy(from Range) error {
	part, err := d.nextPart()
	if err != nil {
		return err
	}
	d.copied = append(d.copied, copiedRange{d.size, from})
	d.inFlight.Go(func() {
		if err := d.copyOrUpload(part, from); err != nil {
			d.fail(err)
		}
	})
	return nil
}

// copyOrUpload copies a part on the server, and falls back to downloading and uploading it. A
// successful fallback disables further server-side copies.
func (d *draft) copyOrUpload(part int32, from Range) error {
	copyErr := d.backend.copies.check()
	if copyErr == nil {
		if copyErr = d.requestCopy(part, from); copyErr == nil {
			return nil
		}
	}
	if d.ctx.Err() != nil {
		return context.Cause(d.ctx)
	}

	d.backend.copies.fallbackMu.Lock()
	defer d.backend.copies.fallbackMu.Unlock()
	data, err := d.backend.fetchAll(d.ctx, from)
	if err == nil {
		err = TranslateWriteError(d.upload.PutPart(d.ctx, part, data), d.loc)
	}
	if err == nil {
		_ = d.backend.copies.record(copyErr)
	}
	return err
}

// requestCopy sends a copy request, up to MaxAttempts times. Each retry takes twice as many
// concurrency slots as the previous attempt, which reduces the load on an overloaded object store.
func (d *draft) requestCopy(part int32, from Range) error {
	ctx := transport.WithRetryHistory(d.ctx)
	for attempt := 1; ; attempt++ {
		weight := int64(min(1<<(attempt-1), maxConcurrentCopies))
		if err := d.backend.copies.slots.Acquire(d.ctx, weight); err != nil {
			return err //nolint:wrapcheck // The caller returns the context's cause.
		}
		err := d.upload.CopyPart(ctx, part, from)
		d.backend.copies.slots.Release(weight)

		if err == nil || attempt >= d.backend.opts.S3.MaxAttempts || !d.backend.client.IsRetryable(err) {
			return TranslateError(err)
		}
		if err := waitBeforeRetry(d.ctx, attempt, err); err != nil {
			return err
		}
	}
}

// verifyCopies compares the start of every copied range with its source, which must still have the
// same version. It also checks the size of the new object. This detects copies of the wrong bytes,
// and copies of the wrong length, which shift all the data that follows.
func (d *draft) verifyCopies(ctx context.Context) error {
	return parallel.ForEach(ctx, maxConcurrentCopies, d.copied, func(ctx context.Context, _ int, c copiedRange) error {
		want, _, err := d.backend.fetch(ctx, c.from.Location, byteRange{off: c.from.Offset, length: verifyBytes}, c.from.ETag)
		if err != nil {
			return fmt.Errorf("read source of copied range: %w", err)
		}
		got, info, err := d.backend.fetch(ctx, d.loc, byteRange{off: c.offset, length: verifyBytes}, "")
		if err != nil {
			return fmt.Errorf("read back copied range: %w", err)
		}
		if info.size != d.size || !bytes.Equal(want, got) {
			return fmt.Errorf("the object store did not copy the requested range: offset %d of %d differs from %s/%s at offset %d",
				c.offset, info.size, c.from.Root, c.from.Key, c.from.Offset)
		}
		return nil
	})
}
