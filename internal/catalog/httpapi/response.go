package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"compactor/internal/catalog"
	"compactor/internal/limits"
)

// Size limits for error responses, in bytes.
const (
	maxErrorBodyBytes    = 1 << 20 // how much of the body is read
	maxErrorMessageBytes = 500     // how much of a non-JSON body is quoted in the error
)

// normalizeErrorBody redacts an error response, and converts one that is not JSON, such as a gateway's error
// page, to the REST error format. Otherwise iceberg-go would report only a JSON syntax error. Read errors are
// ignored, because a truncated response still has its status. It returns the new body.
func (c *Client) normalizeErrorBody(req *http.Request, resp *http.Response) []byte {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodyBytes))
	_ = resp.Body.Close()
	body = c.redactErrorBody(req, body)
	if !IsTokenRequest(req) && !json.Valid(body) {
		message := strings.ToValidUTF8(string(body[:min(len(body), maxErrorMessageBytes)]), "")
		message = fmt.Sprintf("HTTP status %d: %s", resp.StatusCode, strings.Join(strings.Fields(message), " "))
		body, _ = json.Marshal(map[string]any{ // Encoding strings and numbers cannot fail.
			"error": map[string]any{"message": strings.TrimSuffix(message, ": "), "code": resp.StatusCode},
		})
	}
	ReplaceBody(resp, body)
	return body
}

// ReplaceBody replaces the body of resp, which the caller has read and closed.
func ReplaceBody(resp *http.Response, body []byte) {
	resp.Body = io.NopCloser(bytes.NewReader(body))
	resp.ContentLength = int64(len(body))
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
}

// boundedBody ends a decompressed response at [limits.TableReply], marks a failed connection as an outage, and
// releases the request's context on Close.
type boundedBody struct {
	io.ReadCloser
	cancel context.CancelFunc
	read   int64
}

func (b *boundedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if err := limits.TableReply().Check(b.read); err != nil {
		return 0, err
	}
	if err != nil && !errors.Is(err, io.EOF) && !isInterrupted(err) {
		return n, &catalog.UnavailableError{Err: err}
	}
	return n, err //nolint:wrapcheck // A wrapper passes errors through.
}

func (b *boundedBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close() //nolint:wrapcheck // A wrapper passes errors through.
}

// RetryAfter returns the delay in a Retry-After header (RFC 9110, section 10.2.3), or 0 if there is none.
func RetryAfter(header http.Header) time.Duration {
	value := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(seconds) * time.Second
	}

	at, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	now, err := http.ParseTime(header.Get("Date")) // The server's clock may differ from ours.
	if err != nil {
		now = time.Now()
	}
	return max(0, at.Sub(now))
}
