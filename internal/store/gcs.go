package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"
)

const (
	gcsScope    = "https://www.googleapis.com/auth/devstorage.read_write"
	gcsEndpoint = "https://storage.googleapis.com"
	// tokenTimeout limits a request for a token or credentials. The request that needs them waits
	// regardless of its own context.
	tokenTimeout = 15 * time.Second
)

// credentialTimeout returns the shorter of tokenTimeout and the stall timeout.
func (o S3Options) credentialTimeout() time.Duration {
	return min(tokenTimeout, cmp.Or(o.StallTimeout, defaultStallTimeout))
}

// gcsFactory creates a backend for the XML API of Google Cloud Storage, which is the S3 API with
// OAuth tokens instead of signatures. Google's client library would enlarge the binary by 20%.
func (s *Store) gcsFactory(ctx context.Context, props map[string]string) (Backend, error) {
	tokenClient := *s.http
	tokenClient.Timeout = s.opts.S3.credentialTimeout()
	source, err := gcsTokenSource(context.WithValue(context.WithoutCancel(ctx), oauth2.HTTPClient, &tokenClient), s.opts.GCS, props)
	if err != nil {
		return nil, err
	}

	client := *s.http
	client.Transport = gcsTransport{cmp.Or(client.Transport, http.DefaultTransport)}
	if source != nil {
		client.Transport = &oauth2.Transport{Source: source, Base: client.Transport}
	}

	b, err := newS3Backend(ctx, S3Options{
		Endpoint: cmp.Or(s.opts.GCS.Endpoint, props["gcs.service.host"], props["gcs.endpoint"], gcsEndpoint),
		Region:   "auto", URLStyle: StylePath, Interop: true, MaxAttempts: s.opts.S3.MaxAttempts, unsignedClient: &client,
	}, s, nil)
	if err == nil {
		_ = b.copies.record(errors.New("Google Cloud Storage only copies whole objects")) //nolint:staticcheck // The message begins with a proper noun.
	}
	return b, err
}

// gcsTransport gives the source of a copy the header that the XML API documents.
type gcsTransport struct{ base http.RoundTripper }

func (t gcsTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	const s3Header = "X-Amz-Copy-Source"
	if source := req.Header.Get(s3Header); source != "" {
		req = req.Clone(req.Context())
		req.Header.Del(s3Header)
		req.Header.Set("X-Goog-Copy-Source", source)
	}
	return t.base.RoundTrip(req) //nolint:wrapcheck // http.Client adds the method and URL.
}

// gcsTokenSource returns nil if authentication is disabled. Otherwise it uses the first available of
// the operator's key file, a vended token and Google's default credentials.
func gcsTokenSource(ctx context.Context, o GCSOptions, props map[string]string) (oauth2.TokenSource, error) {
	switch {
	case o.NoAuth, o.CredentialsFile == "" && isTrue(props["gcs.no-auth"]):
		return nil, nil //nolint:nilnil // A nil source means anonymous access.
	case o.CredentialsFile != "":
		key, err := os.ReadFile(o.CredentialsFile)
		if err != nil {
			return nil, fmt.Errorf("read service account key: %w", err)
		}
		creds, err := google.CredentialsFromJSONWithType(ctx, key, google.ServiceAccount, gcsScope)
		if err != nil {
			return nil, fmt.Errorf("read service account key %s: %w", o.CredentialsFile, err)
		}
		return creds.TokenSource, nil
	case props[propGoogleToken] != "":
		return oauth2.StaticTokenSource(&oauth2.Token{AccessToken: props[propGoogleToken], Expiry: parseUnixMilli(props[propGoogleExpiresAt])}), nil
	default:
		creds, err := google.FindDefaultCredentials(ctx, gcsScope)
		if err != nil {
			return nil, fmt.Errorf("find Google credentials (set storage.gcs.credentials_file, or no_auth for public data): %w", err)
		}
		return creds.TokenSource, nil
	}
}

const acceptEncoding = "Accept-Encoding"

type acceptEncodingKey struct{}

// leaveAcceptEncodingUnsigned sends the Accept-Encoding header without signing it. Google's front
// end rewrites the header before checking the signature, so a signature that covers it never matches.
func leaveAcceptEncodingUnsigned(stack *middleware.Stack) error {
	removeHeader := middleware.FinalizeMiddlewareFunc("RemoveAcceptEncoding",
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
			if req, ok := in.Request.(*smithyhttp.Request); ok {
				ctx = middleware.WithStackValue(ctx, acceptEncodingKey{}, req.Header.Get(acceptEncoding))
				req.Header.Del(acceptEncoding)
			}
			return next.HandleFinalize(ctx, in)
		})
	restoreHeader := middleware.FinalizeMiddlewareFunc("RestoreAcceptEncoding",
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (middleware.FinalizeOutput, middleware.Metadata, error) {
			value, _ := middleware.GetStackValue(ctx, acceptEncodingKey{}).(string)
			if req, ok := in.Request.(*smithyhttp.Request); ok && value != "" {
				req.Header.Set(acceptEncoding, value)
			}
			return next.HandleFinalize(ctx, in)
		})

	if err := stack.Finalize.Insert(removeHeader, "Signing", middleware.Before); err != nil {
		return fmt.Errorf("insert middleware: %w", err)
	}
	if err := stack.Finalize.Insert(restoreHeader, "Signing", middleware.After); err != nil {
		return fmt.Errorf("insert middleware: %w", err)
	}
	return nil
}
