package testenv

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// AuthenticatingLake returns the shared lake behind a proxy that checks client secrets, tokens and
// SigV4 signatures. The reference catalog issues tokens but checks nothing.
func AuthenticatingLake(t *testing.T) *Lake {
	t.Helper()
	lake := SharedLake(t)
	proxy := NewProxy(t, lake.CatalogURI)
	lake.CatalogURI = proxy.URL
	wantsToken := func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/oauth/tokens") }

	proxy.Handle(Rule{
		Match: func(r *http.Request) bool {
			return wantsToken(r) && !bytes.Contains(peekBody(r), []byte(lake.SecretKey))
		},
		Action: RespondWithoutForward(http.StatusUnauthorized, `{"error": "invalid_client"}`),
	})
	proxy.Handle(Rule{
		Match: func(r *http.Request) bool {
			hasToken := r.Header.Get("Authorization") == "Bearer client-credentials-token:sub="+lake.AccessKey
			return !wantsToken(r) && !hasToken && !hasValidSignature(r, lake)
		},
		Action: RespondWithoutForward(http.StatusUnauthorized, `{"error": {"type": "NotAuthorizedException", "message": "denied", "code": 401}}`),
	})
	return lake
}

// hasValidSignature signs the request as it was received, and compares the signatures.
func hasValidSignature(r *http.Request, lake *Lake) bool {
	signedAt, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
	if err != nil {
		return false
	}

	_, names, _ := strings.Cut(r.Header.Get("Authorization"), "SignedHeaders=")
	names, _, _ = strings.Cut(names, ",")
	want := r.Clone(r.Context())
	want.Header = http.Header{}
	for name := range strings.SplitSeq(names, ";") {
		for _, value := range r.Header.Values(name) {
			want.Header.Add(name, value)
		}
	}

	keys := aws.Credentials{AccessKeyID: lake.AccessKey, SecretAccessKey: lake.SecretKey}
	err = v4.NewSigner().SignHTTP(r.Context(), keys, want, fmt.Sprintf("%x", sha256.Sum256(peekBody(r))), "s3tables", lake.Region, signedAt)
	return err == nil && want.Header.Get("Authorization") == r.Header.Get("Authorization")
}

// peekBody returns the body of a request without consuming it.
func peekBody(r *http.Request) []byte {
	body, _ := io.ReadAll(r.Body) // A truncated body fails authentication.
	r.Body = io.NopCloser(bytes.NewReader(body))
	return body
}
