package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// objectInfo holds the attributes of an object from a GET response.
type objectInfo struct {
	size    int64
	etag    string
	modTime time.Time
}

// byteRange is a range to fetch. If dst is set, it receives the bytes and overrides length.
type byteRange struct {
	off    int64
	length int64
	dst    []byte
}

// fetch reads a range, truncated at the end of the object, normally in one request. An interrupted
// download resumes where it stopped. Requests are conditional on etag, or on the ETag of the first
// response if etag is empty. An empty object is not an error.
func (b *s3Backend) fetch(ctx context.Context, loc s3Location, want byteRange, etag string) ([]byte, objectInfo, error) {
	ctx = withRetryHistory(ctx)
	r := &download{backend: b, loc: loc, want: want, etag: etag, buf: want.dst}
	for attempt := 1; ; attempt++ {
		if ctx.Err() != nil {
			return nil, r.info, context.Cause(ctx)
		}
		err := r.attempt(ctx)
		if err == nil {
			return r.buf[:r.received], r.info, nil
		}

		var truncated *truncatedBodyError
		if !errors.As(err, &truncated) || attempt >= b.opts.MaxAttempts {
			return nil, r.info, err
		}
		if errors.Is(err, errStalled) {
			continue // The timeout has served as the backoff.
		}
		if err := b.waitBeforeRetry(ctx, attempt, err); err != nil {
			return nil, r.info, err
		}
	}
}

// truncatedBodyError means that a response body ended early. The SDK does not retry this case.
type truncatedBodyError struct{ err error }

func (e *truncatedBodyError) Error() string { return "the response was truncated: " + e.err.Error() }
func (e *truncatedBodyError) Unwrap() error { return e.err }

// download tracks the progress of one fetch across attempts.
type download struct {
	backend  *s3Backend
	loc      s3Location
	want     byteRange
	etag     string
	buf      []byte
	received int
	info     objectInfo
}

func (d *download) attempt(ctx context.Context) error {
	from, to := d.want.off+int64(d.received), d.want.off+d.want.length-1
	if d.buf != nil {
		to = d.want.off + int64(len(d.buf)) - 1
	}
	in := &s3.GetObjectInput{
		Bucket: &d.loc.bucket, Key: &d.loc.key,
		Range: aws.String(fmt.Sprintf("bytes=%d-%d", from, to)),
	}
	if d.etag != "" {
		in.IfMatch = &d.etag
	}

	out, err := d.backend.api.GetObject(ctx, in)
	if err != nil {
		return d.handleError(err)
	}

	err = d.read(out)
	if cerr := out.Body.Close(); err == nil && cerr != nil {
		err = &truncatedBodyError{cerr}
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// handleError translates the error of a GET request. It returns nil if the object is merely empty.
func (d *download) handleError(err error) error {
	switch httpStatus(err) {
	case http.StatusRequestedRangeNotSatisfiable:
		if d.want.off == 0 && d.received == 0 {
			d.buf = []byte{} // Only an empty object has no byte at offset 0.
			return nil
		}
	case http.StatusPreconditionFailed:
		return errObjectReplaced
	}
	return translateError(err)
}

func (d *download) read(out *s3.GetObjectOutput) error {
	total, first, err := parseContentRange(out)
	if err != nil {
		return err
	}
	d.info = objectInfo{size: total, etag: aws.ToString(out.ETag), modTime: aws.ToTime(out.LastModified)}
	d.etag = cmp.Or(d.etag, d.info.etag)

	if d.buf == nil {
		d.buf = make([]byte, max(0, min(d.want.length, total-d.want.off)))
	} else if rest := total - d.want.off; rest < int64(len(d.buf)) {
		d.buf = d.buf[:max(rest, 0)]
	}
	if skip := d.want.off + int64(d.received) - first; skip > 0 {
		// A server without range support sends the whole object.
		if _, err := io.CopyN(io.Discard, out.Body, skip); err != nil {
			return &truncatedBodyError{err}
		}
	}

	n, err := io.ReadFull(out.Body, d.buf[d.received:])
	d.received += n
	if err != nil {
		return &truncatedBodyError{err}
	}
	return nil
}

// parseContentRange returns the size of the object and the offset at which the response body starts.
func parseContentRange(out *s3.GetObjectOutput) (total, first int64, err error) {
	cr := aws.ToString(out.ContentRange)
	if cr == "" {
		if out.ContentLength == nil {
			return 0, 0, errors.New("the object store's response has neither Content-Length nor Content-Range")
		}
		return *out.ContentLength, 0, nil
	}

	span, size, found := strings.Cut(strings.TrimPrefix(cr, "bytes "), "/")
	start, _, hasRange := strings.Cut(span, "-")
	if found && hasRange {
		if first, err = strconv.ParseInt(start, 10, 64); err == nil {
			total, err = strconv.ParseInt(size, 10, 64)
		}
	}
	if !found || !hasRange || err != nil {
		return 0, 0, fmt.Errorf("the object store returned the content range %q, which does not specify the object size", cr)
	}
	return total, first, nil
}
