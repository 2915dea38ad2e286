package testenv

import (
	"net/http"
	"time"
)

// SlowDownAbove forwards up to limit requests at a time, each after the given latency. It rejects
// further requests with S3's SlowDown error.
func SlowDownAbove(limit int, latency time.Duration) Action {
	const slowDown = `<Error><Code>SlowDown</Code><Message>too many concurrent requests</Message></Error>`
	slots := make(chan struct{}, limit)
	return Action{run: func(x *exchange, onForwarded func(*http.Request, int)) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			Delay(latency).serve(x, onForwarded)
		default:
			RespondWithoutForward(http.StatusServiceUnavailable, slowDown).serve(x, nil)
		}
	}}
}

// StallWithoutForward sends nothing until the client disconnects. The server never sees the request.
func StallWithoutForward() Action {
	return Action{run: func(x *exchange, _ func(*http.Request, int)) {
		if x.bufferBody() { // net/http detects a disconnect only after the body is read.
			<-x.r.Context().Done()
		}
	}}
}

// ForwardThenStall forwards the request, sends the start of the response, and waits until the client
// disconnects. A response without a body is withheld entirely.
func ForwardThenStall() Action {
	return Action{run: func(x *exchange, onForwarded func(*http.Request, int)) {
		if x.bufferBody() {
			x.w = &stallingWriter{ResponseWriter: x.w}
			x.forward(onForwarded, nil)
			<-x.r.Context().Done()
		}
	}}
}

// stallingWriter sends half of the first write and discards everything else.
type stallingWriter struct {
	http.ResponseWriter
	stalled bool
}

func (w *stallingWriter) Write(p []byte) (int, error) {
	if !w.stalled {
		w.stalled = true
		_, _ = w.ResponseWriter.Write(p[:len(p)/2]) // The client may have disconnected.
		_ = http.NewResponseController(w.ResponseWriter).Flush()
	}
	return len(p), nil
}
