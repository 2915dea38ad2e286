package testenv

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Rule specifies how a Proxy handles matching requests.
type Rule struct {
	// Match selects requests; nil matches all. It may be called concurrently and must not read the
	// body.
	Match func(*http.Request) bool
	// Before runs before Action, in the request's goroutine. It may read the body, send other requests
	// and block.
	Before func(*http.Request)
	// Action handles the request. The zero value forwards it.
	Action Action
	// OnForwarded runs after the server responds and before the client receives the response.
	OnForwarded func(r *http.Request, status int)
	// Times limits the number of requests that the rule handles. Zero means no limit.
	Times int
}

type activeRule struct {
	Rule
	used int
}

// Action handles a proxied request. Functions such as Forward and Delay create actions.
type Action struct {
	run func(x *exchange, onForwarded func(*http.Request, int))
}

// serve runs the action; the zero value forwards.
func (a Action) serve(x *exchange, onForwarded func(*http.Request, int)) {
	if a.run == nil {
		a = Forward()
	}
	a.run(x, onForwarded)
}

// Forward streams the request to the server and the response to the client.
func Forward() Action {
	return Action{run: func(x *exchange, onForwarded func(*http.Request, int)) { x.forward(onForwarded, nil) }}
}

// RespondWithoutForward sends the given response without contacting the server.
func RespondWithoutForward(status int, body string) Action {
	return Action{run: func(x *exchange, _ func(*http.Request, int)) {
		_, _ = io.Copy(io.Discard, x.r.Body) // Otherwise a client that is still sending gets a broken pipe.
		x.w.Header().Set("Content-Type", "application/json")
		x.proxy.update(func() { x.record.Status, x.record.ResponseBytes = status, int64(len(body)) })
		x.w.WriteHeader(status)
		_, _ = io.WriteString(x.w, body) // The client may have disconnected.
	}}
}

// TruncatedResponse responds without contacting the server, and closes the connection one byte
// short of the declared Content-Length.
func TruncatedResponse(status int, body string) Action {
	return Action{run: func(x *exchange, _ func(*http.Request, int)) {
		_, _ = io.Copy(io.Discard, x.r.Body) // See RespondWithoutForward.
		x.w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
		x.w.WriteHeader(status)
		_, _ = x.w.Write([]byte(body)) // net/http closes the connection after a short body.
	}}
}

// ForwardThenRespond forwards the request but replaces the server's response.
func ForwardThenRespond(status int, body string) Action {
	return RewriteResponse(func(int, http.Header, []byte) (int, []byte) { return status, []byte(body) })
}

// RewriteResponse forwards the request and passes the response through rewrite, which may modify
// the header in place. A status of 0 closes the client's connection without a response.
func RewriteResponse(rewrite func(status int, header http.Header, body []byte) (int, []byte)) Action {
	return Action{run: func(x *exchange, onForwarded func(*http.Request, int)) {
		x.forward(onForwarded, rewrite)
	}}
}

// ForwardThenClose forwards the request and closes the client's connection without a response.
func ForwardThenClose() Action {
	return RewriteResponse(func(int, http.Header, []byte) (int, []byte) { return 0, nil })
}

// DropWithoutForward closes the client's connection; the server never sees the request.
func DropWithoutForward() Action {
	return Action{run: func(x *exchange, _ func(*http.Request, int)) {
		_, _ = io.Copy(io.Discard, x.r.Body) // See RespondWithoutForward.
		x.hangUp()
	}}
}

// Delay waits for d and then runs the given action, which defaults to Forward. The action runs even
// if the client has canceled the request.
func Delay(d time.Duration, then ...Action) Action {
	return Action{run: func(x *exchange, onForwarded func(*http.Request, int)) {
		timer := time.NewTimer(d)
		defer timer.Stop()
		x.hold(timer.C, func() { actionOrForward(then).serve(x, onForwarded) })
	}}
}

// BlockUntil waits to receive from release and then runs the given action, which defaults to
// Forward. The action runs even if the client has canceled the request. Use one channel per request
// to control the order in which requests reach the server.
func BlockUntil(release <-chan struct{}, then ...Action) Action {
	return Action{run: func(x *exchange, onForwarded func(*http.Request, int)) {
		gate := make(chan time.Time)
		stop := make(chan struct{})
		defer close(stop)
		go func() {
			select {
			case <-release:
				close(gate)
			case <-stop:
			}
		}()

		x.hold(gate, func() { actionOrForward(then).serve(x, onForwarded) })
	}}
}

func actionOrForward(then []Action) Action {
	if len(then) == 0 {
		return Forward()
	}
	return then[0]
}

// MethodPath matches a method ("" for any) and a path pattern. "*" matches one path segment. "**"
// matches zero or more segments, or one or more at the end of the pattern. For example,
// "/v1/**/tables/*" matches catalogs with or without a prefix.
func MethodPath(method, pattern string) func(*http.Request) bool {
	return func(r *http.Request) bool {
		return (method == "" || r.Method == method) && pathMatches(r.URL.Path, pattern)
	}
}

// RequestMatches is like MethodPath, but matches recorded requests. Use it with Proxy.Count.
func RequestMatches(method, pattern string) func(Request) bool {
	return func(r Request) bool {
		return (method == "" || r.Method == method) && pathMatches(r.Path, pattern)
	}
}

func pathMatches(path, pattern string) bool {
	return segmentsMatch(strings.Split(path, "/"), strings.Split(pattern, "/"))
}

func segmentsMatch(have, want []string) bool {
	switch {
	case len(want) == 0 || len(have) == 0:
		return len(want) == len(have)
	case want[0] == "**":
		return len(want) == 1 || segmentsMatch(have, want[1:]) || segmentsMatch(have[1:], want)
	}
	return (want[0] == "*" || want[0] == have[0]) && segmentsMatch(have[1:], want[1:])
}
