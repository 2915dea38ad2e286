package s3

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"compactor/internal/store"
	"compactor/internal/store/transport"
)

const (
	// defaultSignerEndpoint is used if the catalog specifies no endpoint.
	defaultSignerEndpoint = "v1/aws/s3/sign"
	// maxSignatureAge is how long a cacheable signature is reused. S3 accepts it for 15 minutes.
	maxSignatureAge = 5 * time.Minute
	maxSignatures   = 1000
)

// signerEndpoint returns the remote signing endpoint, or "" if remote signing is disabled.
func signerEndpoint(props map[string]string) string {
	if !store.IsTrue(props[store.PropRemoteSigning]) {
		return ""
	}

	endpoint := cmp.Or(props["signer.endpoint"], props["s3.signer.endpoint"], defaultSignerEndpoint)
	base := cmp.Or(props["signer.uri"], props["s3.signer.uri"])
	if base == "" || strings.Contains(endpoint, "://") {
		return endpoint
	}
	return strings.TrimRight(base, "/") + "/" + strings.TrimLeft(endpoint, "/")
}

// errNoSigner means that remote signing is required but Options.Sign is nil.
var errNoSigner = errors.New("the catalog requires remote signing (s3.remote-signing-enabled=true), but no signer is available: set credentials in storage.s3")

// enableRemoteSigning configures cfg to use sign instead of credentials. Request bodies are not
// hashed, because the signature does not cover them.
func enableRemoteSigning(cfg *aws.Config, target string, sign store.Signer, next *transport.Client) error {
	if sign == nil {
		return errNoSigner
	}

	standard := cfg.Retryer
	cfg.Retryer = func() aws.Retryer { return signingRetryer{standard().(aws.RetryerV2)} }
	cfg.Credentials = aws.AnonymousCredentials{}
	cfg.APIOptions = append(cfg.APIOptions, v4.RemoveContentSHA256HeaderMiddleware, v4.RemoveComputePayloadSHA256Middleware)
	cfg.HTTPClient = &signingClient{next: next, sign: sign, target: target, cache: map[string]signature{}}
	return nil
}

// signingRetryer stops retrying when the catalog rejects a signing request. By default, the SDK
// treats every error that precedes a response as a connection failure.
type signingRetryer struct{ aws.RetryerV2 }

// IsErrorRetryable classifies a *SignError itself and leaves other errors to the SDK.
func (r signingRetryer) IsErrorRetryable(err error) bool {
	if signErr, ok := errors.AsType[*store.SignError](err); ok {
		return signErr.Temporary() && !store.IsCertificateError(err)
	}
	return r.RetryerV2.IsErrorRetryable(err)
}

// signingClient obtains a remote signature for each request. It sits below the SDK's retry loop, so
// every attempt is signed separately.
type signingClient struct {
	next   *transport.Client
	sign   store.Signer
	target string

	mu    sync.Mutex
	cache map[string]signature
}

type signature struct {
	URI       string              `json:"uri"`
	Headers   map[string][]string `json:"headers"`
	expiresAt time.Time
}

// Do signs and sends req. If the object store rejects a cached signature, Do retries once with a
// new signature.
func (c *signingClient) Do(req *http.Request) (*http.Response, error) {
	resp, cached, err := c.attempt(req, true)
	if err == nil && cached && resp.StatusCode == http.StatusForbidden {
		_ = resp.Body.Close() // This response is discarded.
		resp, _, err = c.attempt(req, false)
	}
	return resp, err
}

// attempt signs and sends req once. It reports whether the signature came from the cache.
func (c *signingClient) attempt(req *http.Request, useCache bool) (*http.Response, bool, error) {
	signRequest, body, err := c.encodeSignRequest(req)
	if err != nil {
		return nil, false, err
	}

	c.mu.Lock()
	s, cached := c.cache[string(signRequest)]
	c.mu.Unlock()
	if !cached || !useCache || time.Now().After(s.expiresAt) {
		cached = false
		if s, err = c.fetchSignature(req, signRequest); err != nil {
			return nil, false, err
		}
	}

	signed, err := s.apply(req)
	if err != nil {
		return nil, false, &store.SignError{Status: http.StatusOK, Err: err}
	}
	if body != nil {
		signed.Body = io.NopCloser(bytes.NewReader(body))
	}
	resp, err := c.next.Do(signed)
	return resp, cached, err
}

// encodeSignRequest returns the signing request for req. For a batch delete, it also consumes and
// returns the body of req, because the catalog must see the object keys. Only X-Amz- headers and the
// checksum are signed. Omitting the others makes one signature valid for every range of an object.
func (c *signingClient) encodeSignRequest(req *http.Request) (signRequest, body []byte, err error) {
	payload := struct {
		Region  string              `json:"region"`
		URI     string              `json:"uri"`
		Method  string              `json:"method"`
		Headers map[string][]string `json:"headers"`
		Body    *string             `json:"body,omitempty"`
	}{Region: routeFrom(req.Context()).region, URI: req.URL.String(), Method: req.Method, Headers: map[string][]string{}}
	for name, values := range req.Header {
		if strings.HasPrefix(name, "X-Amz-") || name == "Content-Md5" {
			payload.Headers[name] = values
		}
	}

	if req.Method == http.MethodPost && req.URL.Query().Has("delete") && req.Body != nil {
		if body, err = io.ReadAll(req.Body); err != nil {
			return nil, nil, fmt.Errorf("read request: %w", err)
		}
		payload.Body = aws.String(string(body))
	}

	signRequest, err = json.Marshal(payload)
	return signRequest, body, err //nolint:wrapcheck // Encoding strings cannot fail.
}

// fetchSignature requests a signature from the catalog and caches it if Cache-Control allows.
func (c *signingClient) fetchSignature(req *http.Request, signRequest []byte) (signature, error) {
	response, cacheControl, err := c.sign(req.Context(), c.target, signRequest)
	if err != nil {
		return signature{}, err
	}
	var s signature
	if err := json.Unmarshal(response, &s); err != nil || s.URI == "" {
		return s, &store.SignError{Status: http.StatusOK, Err: fmt.Errorf("the response contains no signature: %w", errors.Join(err, fs.ErrInvalid))}
	}

	directives := []string{cacheControl}
	for name, values := range s.Headers {
		if strings.EqualFold(name, "Cache-Control") { // Some catalogs put it here.
			directives = append(directives, values...)
			delete(s.Headers, name)
		}
	}
	lifetime := cacheLifetime(strings.Join(directives, ","))
	isRead := req.Method == http.MethodGet || req.Method == http.MethodHead
	if lifetime == 0 || !isRead {
		return s, nil
	}

	s.expiresAt = time.Now().Add(lifetime)
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.cache) >= maxSignatures {
		clear(c.cache)
	}
	c.cache[string(signRequest)] = s
	return s, nil
}

// cacheLifetime returns how long a response may be reused, or 0 if it must not be cached.
func cacheLifetime(cacheControl string) time.Duration {
	lifetime := time.Duration(0)
	limit := maxSignatureAge
	for directive := range strings.SplitSeq(strings.ToLower(cacheControl), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(directive), "=")
		switch name {
		case "no-store", "no-cache":
			return 0
		case "private", "public":
			lifetime = maxSignatureAge
		case "max-age":
			if seconds, err := strconv.Atoi(value); err == nil {
				lifetime = maxSignatureAge
				limit = min(limit, time.Duration(seconds)*time.Second)
			}
		}
	}
	return min(lifetime, limit)
}

// apply returns a signed copy of req. Headers that req already has are preserved.
func (s signature) apply(req *http.Request) (*http.Request, error) {
	target, err := url.Parse(s.URI)
	if err != nil {
		return nil, fmt.Errorf("read signed URI: %w", transport.RedactQuery(err))
	}
	if target.Host != req.URL.Host {
		return nil, fmt.Errorf("the signed URI is for %s instead of %s", target.Host, req.URL.Host)
	}

	signed := req.Clone(req.Context())
	signed.URL = target
	for name, values := range s.Headers {
		name = http.CanonicalHeaderKey(name)
		if _, has := signed.Header[name]; !has && name != "Host" && name != "Content-Length" {
			signed.Header[name] = values
		}
	}
	return signed, nil
}
