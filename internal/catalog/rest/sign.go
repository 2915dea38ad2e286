package rest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/limits"
	"compactor/internal/store"
)

// signEndpoint is how a server's configuration announces the specification's signing route.
const signEndpoint = "POST /v1/{prefix}/namespaces/{namespace}/tables/{table}/sign"

// signingConfig is the remote-signing-config of a load response. Every signing request of the table must repeat it.
type signingConfig struct {
	Properties map[string]string   `json:"properties,omitempty"`
	Headers    map[string][]string `json:"headers,omitempty"`
}

// configureSigner sets the signer's endpoint in the FileIO properties of a table, if they enable remote signing. config
// is nil if the load response has none. As in Iceberg Java, an endpoint in the properties takes precedence over the
// table's own route. A server that shows no support for that route keeps the store's default.
//
// The configuration travels to Sign in the endpoint's fragment, which is never sent. The store therefore keeps the
// clients and signatures of different configurations apart.
func (b *backend) configureSigner(props map[string]string, ident table.Identifier, config *signingConfig) {
	endpoint := cmp.Or(props["signer.endpoint"], props["s3.signer.endpoint"])
	hasOwnSigner := endpoint != "" || cmp.Or(props["signer.uri"], props["s3.signer.uri"]) != ""
	hasRoute := config != nil || (!hasOwnSigner && b.server.lists(signEndpoint))
	if !store.IsTrue(props[store.PropRemoteSigning]) || !hasRoute {
		return
	}

	endpoint = cmp.Or(endpoint, b.tablePath(ident)+"/sign")
	if config != nil {
		encoded, _ := json.Marshal(config) // Encoding strings cannot fail.
		endpoint += "#" + base64.RawURLEncoding.EncodeToString(encoded)
	}
	props["signer.endpoint"] = endpoint
}

// tablePath returns the escaped path of a table, relative to the catalog's URI.
func (b *backend) tablePath(ident table.Identifier) string {
	var levels []string
	for _, level := range ident {
		levels = append(levels, strings.ReplaceAll(escapeSegment(level), "+", "%2B")) // See fixRequest.
	}
	namespace := strings.Join(levels[:len(levels)-1], cmp.Or(b.config["namespace-separator"], "%1F"))
	return strings.TrimSuffix("v1/"+strings.Trim(b.config["prefix"], "/"), "/") + "/namespaces/" + namespace + "/tables/" + levels[len(levels)-1]
}

// Sign implements store.Signer. It sends the headers of iceberg-go's latest request, and the current token.
func (b *backend) Sign(ctx context.Context, target string, request []byte) ([]byte, string, error) {
	if b.transport.signed {
		return nil, "", catalog.ErrCannotSign
	}

	target, fragment, _ := strings.Cut(target, "#")
	if !strings.Contains(target, "://") {
		target = strings.TrimRight(cmp.Or(b.server.Overrides["uri"], b.settings.URI), "/") + "/" + strings.TrimLeft(target, "/")
	}
	var config signingConfig
	encoded, _ := base64.RawURLEncoding.DecodeString(fragment)
	_ = json.Unmarshal(encoded, &config) // There is none unless configureSigner has encoded it.

	req, err := b.transport.newSignRequest(ctx, target, request, config)
	if err != nil {
		return nil, "", &store.SignError{Status: http.StatusBadRequest, Err: err}
	}
	resp, response, err := b.transport.sendSignRequest(req, config) //nolint:bodyclose // It is closed.
	switch {
	case errors.Is(err, errDowngrade): // The status prevents retries.
		return nil, "", &store.SignError{Status: http.StatusBadRequest, Err: catalog.WithAdvice(err, downgradeAdvice)}
	case err != nil:
		return nil, "", &store.SignError{Err: fmt.Errorf("%s: %w", target, err)}
	case resp.StatusCode != http.StatusOK:
		err = cmp.Or(checkAvailable(resp, response), errors.New(errorMessage(resp, response)))
		return nil, "", &store.SignError{Status: resp.StatusCode, Err: fmt.Errorf("%s: %w", target, err)}
	}
	return response, resp.Header.Get("Cache-Control"), nil
}

// newSignRequest returns the HTTP request for the store's signing request, to which it adds the properties of config.
//
//nolint:wrapcheck // The caller wraps the error.
func (t *transport) newSignRequest(ctx context.Context, target string, body []byte, config signingConfig) (*http.Request, error) {
	if len(config.Properties) > 0 {
		var err error
		if body, err = setMembers(body, map[string]any{"properties": config.Properties}); err != nil {
			return nil, err
		}
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if last := t.lastHeaders.Load(); last != nil {
		req.Header = last.Clone()
	}
	req.Header.Set("Content-Type", "application/json")
	return req, nil
}

// sendSignRequest returns the response, whose body is closed, and that body. The headers of config replace any others.
func (t *transport) sendSignRequest(req *http.Request, config signingConfig) (resp *http.Response, body []byte, err error) {
	resp, err = t.sendRenewing(req, func(req *http.Request) (*http.Response, error) {
		for name, values := range config.Headers {
			req.Header[http.CanonicalHeaderKey(name)] = values
		}
		resp, err := t.http.Send(req)
		if err == nil {
			body, err = httpapi.ReadReply(resp, limits.CatalogSettings())
		}
		return resp, err
	})
	return resp, body, err
}
