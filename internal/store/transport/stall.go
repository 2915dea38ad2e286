package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"compactor/internal/store"
)

const (
	// firstStallTimeout is how long a first attempt may make no progress on a responsive object store.
	firstStallTimeout = 2 * time.Second
	// latencyFactor is the multiple of the usual latency that counts as a stall on a slow object store.
	latencyFactor = 8
	// slowOperationFactor extends the timeout of requests that make the object store work.
	slowOperationFactor = 5
	// stallBackoffFactor extends the timeout after each stall, in case the request is merely slow.
	stallBackoffFactor = 4

	// minProgressPerSecond is the rate in bytes below which a transfer counts as stalled. It lets 64
	// requests share a link of 256 kbit/s, which is far below MinBytesPerSecond.
	minProgressPerSecond = 512

	// An upload shows no progress while the socket's buffer drains.
	socketBufferBytes   = 4 << 20
	drainBytesPerSecond = 512 << 10

	// copyBytesPerSecond is the total rate of server-side copies below which they count as stalled.
	copyBytesPerSecond = 4 << 20
)

// ErrStalled means that an attempt was abandoned.
var ErrStalled = errors.New("timeout: the object store made little or no progress")

// stallPolicy decides how long an attempt may make no progress. Early attempts are abandoned quickly,
// because a new connection usually succeeds. The last attempt gets the whole StallTimeout, so a short
// timeout never fails a request.
type stallPolicy struct {
	longest       time.Duration
	maxAttempts   int
	bandwidthWait time.Duration // how long a connection may wait for its share of the bandwidth

	downloadLatency movingAverage // time until a download starts
	uploadLatency   movingAverage // time until an upload is confirmed
	copyingBytes    atomic.Int64  // of the copies in flight; see WithCopySize
}

func newStallPolicy(o store.Options) *stallPolicy {
	p := &stallPolicy{longest: o.S3.StallTimeout, maxAttempts: o.S3.MaxAttempts}
	if o.BytesPerSecond > 0 {
		// The request and the response each wait for one chunk of every other connection.
		p.bandwidthWait = transferTime(2*int64(o.MaxRequests)*throttleChunkSize, o.BytesPerSecond)
	}
	return p
}

func transferTime(bytes, perSecond int64) time.Duration {
	return time.Duration(float64(bytes) * float64(time.Second) / float64(perSecond))
}

// movingAverage is an average of recent durations. Losing a concurrent sample is harmless.
type movingAverage struct{ nanoseconds atomic.Int64 }

func (a *movingAverage) value() time.Duration { return time.Duration(a.nanoseconds.Load()) }

func (a *movingAverage) add(sample time.Duration) {
	const samples = 8
	average := a.value()
	a.nanoseconds.Store(int64(average + (sample-average)/samples))
}

// observe records the latency of a successful attempt. Uploads have their own average, because an
// object store or a link may be slow in only one direction.
func (p *stallPolicy) observe(req *http.Request, latency time.Duration) {
	switch {
	case isDownload(req):
		p.downloadLatency.add(latency)
	case req.Method == http.MethodPut:
		p.uploadLatency.add(latency)
	}
}

func (p *stallPolicy) timeout(req *http.Request, history *retryHistory) time.Duration {
	// A retry would race with an object store that is still assembling the parts.
	completesUpload := req.Method == http.MethodPost && req.URL.Query().Has("uploadId")
	if completesUpload || history.attempts >= p.maxAttempts {
		return p.longest
	}

	latency := p.downloadLatency.value()
	if req.Method == http.MethodPut {
		latency = max(latency, p.uploadLatency.value())
	}
	timeout := max(firstStallTimeout, latencyFactor*latency)
	isListing := req.Method == http.MethodGet && !isDownload(req)
	if isListing || req.Method == http.MethodPost || isCopyRequest(req) {
		timeout *= slowOperationFactor
	}
	timeout += p.bandwidthWait + transferTime(min(req.ContentLength, socketBufferBytes), drainBytesPerSecond)

	for range history.stalled {
		timeout = min(timeout*stallBackoffFactor, p.longest)
	}
	return min(timeout, p.longest)
}

type copySizeKey struct{}

// WithCopySize returns the context for a request that copies the given number of bytes on the server. Such a request
// shows no progress until it ends, and concurrent copies share the server's disks. It is therefore
// given the time to copy all bytes in flight.
func WithCopySize(ctx context.Context, bytes int64) context.Context {
	return context.WithValue(ctx, copySizeKey{}, bytes)
}

// watchdog cancels an attempt that makes no progress.
type watchdog struct {
	timeout time.Duration
	timer   *time.Timer
	ctx     context.Context
	cancel  context.CancelCauseFunc

	policy   *stallPolicy
	copySize int64 // see WithCopySize
}

// watch returns a copy of req that is canceled if it stalls. The timeout starts once there is a
// connection, because dialing and fetching a token have their own timeouts and better errors.
func (p *stallPolicy) watch(caller context.Context, req *http.Request, timeout time.Duration) (*http.Request, *watchdog) {
	w := &watchdog{timeout: timeout, policy: p}
	w.ctx, w.cancel = context.WithCancelCause(req.Context())
	w.copySize, _ = caller.Value(copySizeKey{}).(int64)
	p.copyingBytes.Add(w.copySize)

	// The bytes in flight are read when the timeout first ends, because the first of several copies starts alone.
	started := time.Now()
	limit := sync.OnceValue(func() time.Duration {
		if w.copySize == 0 {
			return timeout
		}
		return timeout + transferTime(p.copyingBytes.Load(), copyBytesPerSecond)
	})
	w.timer = time.AfterFunc(math.MaxInt64, func() {
		switch remaining := limit() - time.Since(started); {
		case w.ctx.Err() != nil:
		case remaining > 0:
			w.timer.Reset(remaining)
		case caller.Err() == nil: // Only a PublishRequest outlives its caller's context, and it keeps its whole grace period.
			w.cancel(fmt.Errorf("%w for %s", ErrStalled, limit().Round(time.Millisecond)))
		}
	})

	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { w.extend() }}
	req = req.WithContext(httptrace.WithClientTrace(w.ctx, trace)) //nolint:contextcheck // It derives from the request's context.
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = &watchedBody{ReadCloser: req.Body, watchdog: w}
	}
	return req, w
}

func (w *watchdog) extend() { w.timer.Reset(w.timeout) }

// stop ends the attempt and reports whether it had stalled. It must be called once.
func (w *watchdog) stop() (stalled bool) {
	w.timer.Stop()
	w.cancel(nil)
	w.policy.copyingBytes.Add(-w.copySize)
	return errors.Is(context.Cause(w.ctx), ErrStalled)
}

// watchedBody extends the timeout whenever enough of a request or response body has been transferred.
type watchedBody struct {
	io.ReadCloser
	watchdog *watchdog
	progress int64 // bytes since the last extension
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.progress += int64(n)
	if errors.Is(err, io.EOF) || transferTime(b.progress, minProgressPerSecond) >= b.watchdog.timeout {
		b.progress = 0
		b.watchdog.extend()
	}
	return n, err //nolint:wrapcheck // A wrapper passes errors through.
}
