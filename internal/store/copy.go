package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
)

const (
	// copyPartSize is the maximum size of a copied part, in bytes. The object store responds only
	// after copying the whole part, and a part that it fails to copy must fit in memory.
	copyPartSize = 32 << 20
	// maxConcurrentCopies limits the number of server-side copies in flight.
	maxConcurrentCopies = 8
	// verifyBytes is the number of bytes compared at the start of every copied range.
	verifyBytes = 64
)

// copySupport records whether an object store supports server-side range copies, and limits them.
type copySupport struct {
	slots      *semaphore.Weighted
	fallbackMu sync.Mutex // limits the download-and-upload fallback to one part at a time

	mu     sync.Mutex
	probed bool
	err    error // why copies are unsupported; valid once probed is set
}

// check returns nil if the object store is known to support range copies.
func (c *copySupport) check() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.probed {
		return errNotProbed
	}
	return c.err
}

// record stores the result of a probe or copy and returns err.
func (c *copySupport) record(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.probed, c.err = true, err
	return err
}

var errNotProbed = errors.New("support for server-side copies has not been probed")

// impossibleETag is a well-formed ETag that matches no object.
const impossibleETag = `"0x0"`

// CanCopy sends a copy request with a precondition that always fails. An object store that supports
// ranges and preconditions rejects it without copying anything. An object store that ignores the
// precondition also qualifies, because verifyCopies checks every source afterward.
func (b *s3Backend) CanCopy(ctx context.Context, from, to string) error {
	if err := b.copies.check(); !errors.Is(err, errNotProbed) {
		return err
	}

	src, err := parseS3Object(from)
	if err != nil {
		return err
	}
	dst, err := parseS3Object(to)
	if err != nil {
		return err
	}

	up, err := b.api.CreateMultipartUpload(ctx, b.uploadInput(dst), (&s3Writer{noChecksums: true}).configureChecksums)
	if err != nil {
		return translateError(err)
	}
	defer func() {
		_, _ = b.api.AbortMultipartUpload(context.WithoutCancel(ctx), &s3.AbortMultipartUploadInput{Bucket: &dst.bucket, Key: &dst.key, UploadId: up.UploadId})
	}()

	_, err = b.api.UploadPartCopy(ctx, copyInput(dst, up.UploadId, 1, sourceRange{src, impossibleETag, 0, 1}))
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err == nil, httpStatus(err) == http.StatusPreconditionFailed:
		return b.copies.record(nil)
	}
	return b.copies.record(translateError(err))
}

// sourceRange is a range to copy. If version is set, the source object must have that ETag.
type sourceRange struct {
	loc     s3Location
	version string
	off, n  int64
}

func copyInput(dst s3Location, upload *string, part int32, from sourceRange) *s3.UploadPartCopyInput {
	in := &s3.UploadPartCopyInput{
		Bucket: &dst.bucket, Key: &dst.key, UploadId: upload, PartNumber: &part,
		CopySource:      aws.String(from.loc.bucket + "/" + escapeKey(from.loc.key)),
		CopySourceRange: aws.String(fmt.Sprintf("bytes=%d-%d", from.off, from.off+from.n-1)),
	}
	if from.version != "" {
		in.CopySourceIfMatch = &from.version
	}
	return in
}

// escapeKey escapes an object key for the copy source header, preserving slashes.
func escapeKey(key string) string {
	return strings.ReplaceAll(strings.ReplaceAll(url.QueryEscape(key), "+", "%20"), "%2F", "/")
}

// copiedRange is a range that the object store copied into an upload.
type copiedRange struct {
	offset int64 // offset in the new object
	from   sourceRange
}

// CopyRange uses server-side copies for ranges that are large enough to form parts. It downloads the
// rest: the bytes that complete a partially buffered part, and any remainder smaller than a part.
func (w *s3Writer) CopyRange(path, version string, off, n int64) error {
	src, err := parseS3Object(path)
	if err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for n > 0 {
		if err := w.checkOpen(); err != nil {
			return err
		}

		var consumed int64
		buffered, minSize := int64(len(w.buf)), int64(minPartSize)
		if w.backend.equalParts {
			minSize = w.backend.partSize
		}
		canCopy := n >= minSize && w.backend.copies.check() == nil && (w.uploadID == nil || w.noChecksums)

		switch {
		case canCopy && buffered == 0:
			if consumed = minSize; !w.backend.equalParts {
				parts := (n + copyPartSize - 1) / copyPartSize
				consumed = (n + parts - 1) / parts // Split evenly, so that no part is too small.
			}
			err = w.sendCopy(sourceRange{src, version, off, consumed})
		case buffered == w.backend.partSize, canCopy && buffered >= minSize:
			err = w.sendPart()
		case canCopy:
			consumed = min(n, minSize-buffered)
			err = w.bufferRange(sourceRange{src, version, off, consumed})
		default:
			consumed = min(n, w.backend.partSize-buffered)
			err = w.bufferRange(sourceRange{src, version, off, consumed})
		}
		if err != nil {
			return err
		}
		off, n, w.size = off+consumed, n-consumed, w.size+consumed
	}
	return nil
}

// bufferRange downloads a range and appends it to the buffer.
func (w *s3Writer) bufferRange(from sourceRange) error {
	data, err := w.backend.fetchAll(w.ctx, from)
	w.buf = append(w.buf, data...)
	return err
}

// fetchAll reads a range. It returns an error if the object is too short.
func (b *s3Backend) fetchAll(ctx context.Context, from sourceRange) ([]byte, error) {
	data, _, err := b.fetch(ctx, from.loc, byteRange{off: from.off, length: from.n}, from.version)
	if err == nil && int64(len(data)) < from.n {
		err = errObjectReplaced
	}
	return data, err
}

// sendCopy copies a part in the background.
func (w *s3Writer) sendCopy(from sourceRange) error {
	part, err := w.nextPart()
	if err != nil {
		return err
	}
	w.copied = append(w.copied, copiedRange{w.size, from})
	w.inFlight.Go(func() {
		if err := w.copyOrUpload(part, from); err != nil {
			w.cancel(err)
		}
	})
	return nil
}

// copyOrUpload copies a part on the server, and falls back to downloading and uploading it. A
// successful fallback disables further server-side copies.
func (w *s3Writer) copyOrUpload(part int32, from sourceRange) error {
	copyErr := w.backend.copies.check()
	if copyErr == nil {
		var done types.CompletedPart
		if done, copyErr = w.requestCopy(copyInput(w.loc, w.uploadID, part, from)); copyErr == nil {
			w.recordPart(done)
			return nil
		}
	}
	if w.ctx.Err() != nil {
		return context.Cause(w.ctx)
	}

	w.backend.copies.fallbackMu.Lock()
	defer w.backend.copies.fallbackMu.Unlock()
	data, err := w.backend.fetchAll(w.ctx, from)
	if err == nil {
		err = w.uploadPart(part, data)
	}
	if err == nil {
		_ = w.backend.copies.record(copyErr)
	}
	return err
}

// requestCopy sends a copy request, up to MaxAttempts times. Each retry takes twice as many
// concurrency slots as the previous attempt, which reduces the load on an overloaded object store.
func (w *s3Writer) requestCopy(in *s3.UploadPartCopyInput) (types.CompletedPart, error) {
	noRetries := func(o *s3.Options) { o.Retryer = retry.AddWithMaxAttempts(o.Retryer, 1) }
	ctx := withRetryHistory(w.ctx)
	for attempt := 1; ; attempt++ {
		weight := int64(min(1<<(attempt-1), maxConcurrentCopies))
		if err := w.backend.copies.slots.Acquire(w.ctx, weight); err != nil {
			return types.CompletedPart{}, err //nolint:wrapcheck // The caller returns the context's cause.
		}
		out, err := w.backend.api.UploadPartCopy(ctx, in, noRetries)
		w.backend.copies.slots.Release(weight)
		if err == nil {
			r := out.CopyPartResult
			if r == nil || r.ETag == nil {
				return types.CompletedPart{}, errMissingETag
			}
			return types.CompletedPart{PartNumber: in.PartNumber, ETag: r.ETag}, nil
		}

		if attempt >= w.backend.opts.MaxAttempts || !w.backend.retryer.IsErrorRetryable(err) {
			return types.CompletedPart{}, translateError(err)
		}
		if err := w.backend.waitBeforeRetry(w.ctx, attempt, err); err != nil {
			return types.CompletedPart{}, err
		}
	}
}

var errMissingETag = errors.New("the response to a copy request has no ETag")

// verifyCopies compares the start of every copied range with its source, which must still have the
// same version. It also checks the size of the new object. This detects copies of the wrong bytes,
// and copies of the wrong length, which shift all the data that follows.
func (w *s3Writer) verifyCopies(ctx context.Context) error {
	var group errgroup.Group
	group.SetLimit(maxConcurrentCopies)
	for _, c := range w.copied {
		group.Go(func() error {
			want, _, err := w.backend.fetch(ctx, c.from.loc, byteRange{off: c.from.off, length: verifyBytes}, c.from.version)
			if err != nil {
				return fmt.Errorf("read source of copied range: %w", err)
			}
			got, info, err := w.backend.fetch(ctx, w.loc, byteRange{off: c.offset, length: verifyBytes}, "")
			if err != nil {
				return fmt.Errorf("read back copied range: %w", err)
			}
			if info.size != w.size || !bytes.Equal(want, got) {
				return fmt.Errorf("the object store did not copy the requested range: offset %d of %d differs from %s/%s at offset %d",
					c.offset, info.size, c.from.loc.root, c.from.loc.key, c.from.off)
			}
			return nil
		})
	}
	return group.Wait() //nolint:wrapcheck // Wrapped above.
}

func contentMD5(body []byte) *string {
	sum := md5.Sum(body) //nolint:gosec // S3 uses MD5 to detect transmission errors, not tampering.
	return aws.String(base64.StdEncoding.EncodeToString(sum[:]))
}
