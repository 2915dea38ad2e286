package testenv

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// echoServer records each request's method, path and body, and returns them in the response.
type echoServer struct {
	*httptest.Server
	mu   sync.Mutex
	seen []string
}

func newEchoServer(t *testing.T) *echoServer {
	t.Helper()
	e := &echoServer{}
	e.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		line := r.Method + " " + r.URL.Path + " " + string(body)
		e.mu.Lock()
		e.seen = append(e.seen, line)
		e.mu.Unlock()
		w.Header().Set("X-Host", r.Host)
		_, _ = io.WriteString(w, line)
	}))
	t.Cleanup(e.Close)
	return e
}

func (e *echoServer) requests() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append([]string(nil), e.seen...)
}

// post sends a request on a new connection, which prevents net/http from retrying it.
func post(ctx context.Context, url, body string) (status int, respBody string, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	data, err := io.ReadAll(response.Body)
	return response.StatusCode, string(data), errors.Join(err, response.Body.Close())
}

func TestProxy_ForwardsAndRecords(t *testing.T) {
	server := newEchoServer(t)
	p := NewProxy(t, server.URL)
	status, respBody, err := post(t.Context(), p.URL+"/v1/a%2Fb/tables?x=1&x=2", "body")
	require.NoError(t, err)
	require.Equal(t, 200, status)
	require.Equal(t, "POST /v1/a/b/tables body", respBody)

	records := p.Requests()
	require.Len(t, records, 1)
	r := records[0]
	require.Equal(t, []string{"1", "2"}, r.Query["x"])
	require.Equal(t, []any{"POST", "/v1/a/b/tables", 200, 200, true, int64(4), int64(len(respBody))},
		[]any{r.Method, r.Path, r.Status, r.ServerStatus, r.Forwarded, r.BodyBytes, r.ResponseBytes})
	require.Equal(t, 1, p.Count(RequestMatches("POST", "/v1/**")))
	require.Equal(t, 0, p.Count(RequestMatches("GET", "/v1/**")))

	p.ResetRequests()
	require.Empty(t, p.Requests())
}

func TestProxy_PreservesHost(t *testing.T) {
	server := newEchoServer(t)
	p := NewProxy(t, server.URL)
	response, err := http.Get(p.URL + "/x")
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, strings.TrimPrefix(p.URL, "http://"), response.Header.Get("X-Host"))
}

func TestProxy_Actions(t *testing.T) {
	for _, c := range []struct {
		name       string
		action     Action
		status     int // 0 if the connection is closed without a response.
		respBody   string
		reached    bool
		wantStatus int
	}{
		{"forward", Forward(), 200, "POST /x body", true, 200},
		{"respond without forwarding", RespondWithoutForward(500, "no"), 500, "no", false, 500},
		{"replace the response", ForwardThenRespond(504, "late"), 504, "late", true, 504},
		{"rewrite the response", RewriteResponse(func(s int, h http.Header, b []byte) (int, []byte) {
			h.Set("X-Changed", "yes")
			return s + 1, append(b, '!')
		}), 201, "POST /x body!", true, 201},
		{"forward and close", ForwardThenClose(), 0, "", true, 0},
		{"drop", DropWithoutForward(), 0, "", false, 0},
		{"delay", Delay(time.Millisecond), 200, "POST /x body", true, 200},
		{"delay, then replace the response", Delay(time.Millisecond, ForwardThenRespond(409, "")), 409, "", true, 409},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := newEchoServer(t)
			p := NewProxy(t, server.URL)
			var forwarded atomic.Int32 // The race detector does not treat a closed connection as synchronization.
			p.Handle(Rule{Match: MethodPath("POST", "/x"), Action: c.action, Times: 1, OnForwarded: func(_ *http.Request, status int) {
				require.Equal(t, 200, status)
				forwarded.Add(1)
			}})

			status, respBody, err := post(t.Context(), p.URL+"/x", "body")
			if c.status == 0 {
				require.ErrorIs(t, err, io.EOF)
			} else {
				require.NoError(t, err)
			}
			require.Equal(t, c.status, status)
			require.Equal(t, c.respBody, respBody)
			if c.reached {
				require.Equal(t, []string{"POST /x body"}, server.requests())
				require.EqualValues(t, 1, forwarded.Load())
			} else {
				require.Empty(t, server.requests())
				require.Zero(t, forwarded.Load())
			}
			require.Equal(t, c.wantStatus, p.Requests()[0].Status)
			require.Equal(t, c.reached, p.Requests()[0].Forwarded)

			// The rule is exhausted, so the next request is forwarded.
			status, _, err = post(t.Context(), p.URL+"/x", "again")
			require.NoError(t, err)
			require.Equal(t, 200, status)
		})
	}
}

func TestProxy_BeforeHook(t *testing.T) {
	server := newEchoServer(t)
	p := NewProxy(t, server.URL)
	p.Handle(Rule{Match: MethodPath("", "/commit"), Before: func(r *http.Request) {
		body, err := io.ReadAll(r.Body)
		require.NoError(t, err)
		require.Equal(t, "ours", string(body))
		_, _, err = post(context.Background(), server.URL+"/commit", "foreign")
		require.NoError(t, err)
	}})

	_, respBody, err := post(t.Context(), p.URL+"/commit", "ours")
	require.NoError(t, err)
	require.Equal(t, "POST /commit ours", respBody)
	require.Equal(t, []string{"POST /commit foreign", "POST /commit ours"}, server.requests())
	require.Equal(t, "ours", string(p.Requests()[0].Body))
}

func TestProxy_ReordersRequests(t *testing.T) {
	server := newEchoServer(t)
	p := NewProxy(t, server.URL)
	release, arrived := make(chan struct{}), make(chan struct{})
	p.Handle(Rule{Match: MethodPath("", "/first"), Before: func(*http.Request) { close(arrived) }, Action: BlockUntil(release)})

	done := make(chan error, 1)
	go func() {
		_, _, err := post(context.Background(), p.URL+"/first", "")
		done <- err
	}()
	<-arrived
	_, _, err := post(t.Context(), p.URL+"/second", "")
	require.NoError(t, err)
	close(release)
	require.NoError(t, <-done)

	require.Equal(t, []string{"POST /second ", "POST /first "}, server.requests())
}

func TestProxy_DeliversAfterCancel(t *testing.T) {
	server := newEchoServer(t)
	p := NewProxy(t, server.URL)
	release, arrived, delivered := make(chan struct{}), make(chan struct{}), make(chan int, 1)
	p.Handle(Rule{
		Before: func(*http.Request) { close(arrived) }, Action: BlockUntil(release),
		OnForwarded: func(_ *http.Request, status int) { delivered <- status },
	})

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		_, _, err := post(ctx, p.URL+"/late", "body")
		done <- err
	}()
	<-arrived
	cancel()
	require.ErrorIs(t, <-done, context.Canceled)
	require.Empty(t, server.requests())

	close(release)
	require.Equal(t, 200, <-delivered)
	require.Equal(t, []string{"POST /late body"}, server.requests())
}

func TestProxy_DropsHeldRequestsOnClose(t *testing.T) {
	server := newEchoServer(t)
	done := make(chan error, 1)
	t.Run("a request that is never released", func(t *testing.T) {
		p := NewProxy(t, server.URL)
		arrived := make(chan struct{})
		p.Handle(Rule{Before: func(*http.Request) { close(arrived) }, Action: BlockUntil(make(chan struct{}))})
		go func() {
			_, _, err := post(context.Background(), p.URL+"/x", "")
			done <- err
		}()
		<-arrived
	})
	require.Error(t, <-done)
	require.Empty(t, server.requests())
}

func TestPathMatches(t *testing.T) {
	for _, c := range []struct {
		path, pattern string
		want          bool
	}{
		{"/v1/a/namespaces/n/tables/t", "/v1/*/namespaces/*/tables/*", true},
		{"/v1/a/namespaces/n/tables", "/v1/*/namespaces/*/tables/*", false},
		{"/v1/a/namespaces/n/tables/t/metrics", "/v1/*/namespaces/*/tables/*", false},
		{"/v1/a/namespaces/n/tables/t", "/v1/**/namespaces/*/tables/*", true},
		{"/v1/namespaces/n/tables/t", "/v1/**/namespaces/*/tables/*", true},
		{"/v1/namespaces/n/tables/t/metrics", "/v1/**/namespaces/*/tables/*", false},
		{"/analytics/n/t/data/f.parquet", "/analytics/**", true},
		{"/other/n", "/analytics/**", false},
		{"/analytics", "/analytics/**", false},
		{"/analytics", "/analytics", true},
	} {
		require.Equal(t, c.want, pathMatches(c.path, c.pattern), "%s against %s", c.path, c.pattern)
	}
}

func TestCountingBody_StaysAtEOFAfterClose(t *testing.T) {
	reader, writer := io.Pipe()
	require.NoError(t, writer.Close())
	body := &countingBody{ReadCloser: reader, proxy: &Proxy{}, total: new(int64)}
	_, err := io.ReadAll(body)
	require.NoError(t, err)

	require.NoError(t, reader.Close())
	_, err = body.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}
