package rest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/store"
)

// Sign implements store.Signer. It authenticates with the headers of iceberg-go's latest request.
// If the token in them has expired, it triggers a token refresh and retries once.
func (b *backend) Sign(ctx context.Context, target string, request []byte) ([]byte, string, error) {
	if b.transport.signed {
		return nil, "", catalog.ErrCannotSign
	}

	if !strings.Contains(target, "://") {
		base := b.settings.URI
		if uri := b.transport.overrideURI.Load(); uri != nil {
			base = *uri
		}
		target = strings.TrimRight(base, "/") + "/" + strings.TrimLeft(target, "/")
	}

	response, cacheControl, err := b.transport.postSignRequest(ctx, target, request)
	signErr, rejected := errors.AsType[*store.SignError](err)
	tokenExpired := rejected && (signErr.Status == http.StatusUnauthorized || signErr.Status == statusTokenExpired)
	if !tokenExpired {
		return response, cacheControl, err
	}

	// Any request makes iceberg-go refresh its token. The result is irrelevant.
	_, _ = b.client.CheckNamespaceExists(ctx, table.Identifier{"default"})
	return b.transport.postSignRequest(ctx, target, request)
}

// statusTokenExpired is a nonstandard HTTP status defined by the REST catalog specification.
const statusTokenExpired = 419

// postSignRequest sends a signing request and returns the response's body and Cache-Control header.
func (t *transport) postSignRequest(ctx context.Context, target string, body []byte) ([]byte, string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return nil, "", &store.SignError{Status: http.StatusBadRequest, Err: err}
	}
	if last := t.lastHeaders.Load(); last != nil {
		req.Header = last.Clone()
	}
	req.Header.Set("Content-Type", "application/json")

	resp, err := t.http.Send(req)
	if errors.Is(err, errDowngrade) { // The status prevents retries.
		return nil, "", &store.SignError{Status: http.StatusBadRequest, Err: catalog.WithAdvice(err, downgradeAdvice)}
	}
	if err != nil {
		return nil, "", &store.SignError{Err: fmt.Errorf("%s: %w", target, err)}
	}
	response, err := io.ReadAll(resp.Body)
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return nil, "", &store.SignError{Err: fmt.Errorf("%s: %w", target, err)}
	}

	if resp.StatusCode != http.StatusOK {
		var failure struct {
			Error struct {
				Message string `json:"message"`
			} `json:"error"`
		}
		_ = json.Unmarshal(response, &failure) // The message is optional.
		return nil, "", &store.SignError{Status: resp.StatusCode, Err: fmt.Errorf("%s: HTTP status %d: %s", target, resp.StatusCode, failure.Error.Message)}
	}
	return response, resp.Header.Get("Cache-Control"), nil
}
