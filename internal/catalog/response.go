package catalog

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

	"compactor/internal/store"
)

// Size limits for error responses, in bytes.
const (
	maxErrorBodyBytes    = 1 << 20 // how much of the body is read
	maxErrorMessageBytes = 500     // how much of a non-JSON body is quoted in the error
)

// normalizeErrorBody converts a non-JSON error response, such as a gateway's error page, to the REST
// error format. Otherwise iceberg-go would report only a JSON syntax error. Read errors are ignored,
// because a truncated response still has its status.
func normalizeErrorBody(resp *http.Response) {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodyBytes))
	_ = resp.Body.Close()
	if !json.Valid(body) {
		message := strings.ToValidUTF8(string(body[:min(len(body), maxErrorMessageBytes)]), "")
		message = fmt.Sprintf("HTTP status %d: %s", resp.StatusCode, strings.Join(strings.Fields(message), " "))
		body, _ = json.Marshal(map[string]any{ // Encoding strings and numbers cannot fail.
			"error": map[string]any{"message": strings.TrimSuffix(message, ": "), "code": resp.StatusCode},
		})
	}
	replaceBody(resp, body)
}

func replaceBody(resp *http.Response, body []byte) {
	resp.Body = io.NopCloser(bytes.NewReader(body))
	resp.ContentLength = int64(len(body))
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
}

// maxResponseBytes limits the decompressed size of a response, so that an endless response cannot
// exhaust memory. Real table metadata is far smaller.
const maxResponseBytes = 256 << 20

var errResponseTooLarge = errors.New("the catalog's response is longer than 256 MiB")

// boundedBody enforces maxResponseBytes and releases the request's context on Close.
type boundedBody struct {
	io.ReadCloser
	cancel context.CancelFunc
	read   int64
}

func (b *boundedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.read += int64(n); b.read > maxResponseBytes {
		return 0, errResponseTooLarge
	}
	return n, err //nolint:wrapcheck // A wrapper passes errors through.
}

func (b *boundedBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close() //nolint:wrapcheck // A wrapper passes errors through.
}

// readWithinLimit reads a response body, subject to [store.WithReadLimit].
func readWithinLimit(ctx context.Context, body io.Reader) ([]byte, error) {
	limit, limited := store.ReadLimit(ctx)
	if limited {
		body = io.LimitReader(body, limit+1)
	}

	data, err := io.ReadAll(body)
	if limited && int64(len(data)) > limit {
		return nil, store.ErrReadLimit
	}
	return data, err //nolint:wrapcheck // The caller adds the context.
}

// rewriteConfig removes snapshot-loading-mode from the overrides in a /v1/config response, where it
// would take precedence over the client's setting. It also records any uri override.
func (t *transport) rewriteConfig(resp *http.Response) error {
	body, err := io.ReadAll(resp.Body)
	if cerr := resp.Body.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("read catalog configuration: %w", err)
	}

	var conf, overrides map[string]json.RawMessage
	if json.Unmarshal(body, &conf) == nil && json.Unmarshal(conf["overrides"], &overrides) == nil {
		var uri string
		if json.Unmarshal(overrides["uri"], &uri) == nil {
			t.overrideURI.Store(&uri)
		}
		if _, has := overrides[propSnapshotMode]; has {
			delete(overrides, propSnapshotMode)
			if conf["overrides"], err = json.Marshal(overrides); err == nil {
				body, err = json.Marshal(conf)
			}
			if err != nil {
				return fmt.Errorf("rewrite catalog configuration: %w", err)
			}
		}
	}
	replaceBody(resp, body)
	return nil
}
