// Package gcs accesses Google Cloud Storage through its XML API, which is the S3 API with OAuth tokens instead
// of signatures. Google's client library would enlarge the binary by 20%.
package gcs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"compactor/internal/store"
	"compactor/internal/store/s3"
	"compactor/internal/textfile"
)

const (
	scope           = "https://www.googleapis.com/auth/devstorage.read_write"
	defaultEndpoint = "https://storage.googleapis.com"
)

// New returns the backend for a table's FileIO properties. If vended is nil, a token in props is never renewed.
func New(ctx context.Context, c *s3.Connector, props map[string]string, vended *s3.VendedCredentials) (*s3.Backend, error) {
	endpoint := cmp.Or(c.Options.GCS.Endpoint, props[store.PropGoogleHost], props[store.PropGoogleEndpoint])
	if err := store.CheckDefaultEndpoint(props, store.PropGoogleHost, store.PropGoogleEndpoint); err != nil && endpoint == "" {
		return nil, err
	}

	client := c.Pool.HTTP(nil)
	client.Transport = headerTransport{client.Transport}

	// Use the first available of the operator's key file, a vended token and Google's default credentials.
	o := c.Options.GCS
	isAnonymous := o.NoAuth || (o.CredentialsFile == "" && store.IsTrue(props["gcs.no-auth"]))
	switch {
	case isAnonymous:
		vended = nil
	case o.CredentialsFile != "", props[store.PropGoogleToken] == "", vended == nil:
		vended = nil
		tokenClient := c.Pool.HTTP(nil)
		tokenClient.Timeout = c.Options.S3.CredentialTimeout()
		source, err := tokenSource(context.WithValue(context.WithoutCancel(ctx), oauth2.HTTPClient, tokenClient), o, props)
		if err != nil {
			return nil, err
		}
		client.Transport = &oauth2.Transport{Source: source, Base: client.Transport}
	}

	b, err := c.Unsigned(ctx, cmp.Or(endpoint, defaultEndpoint), client, vended)
	if err == nil {
		b.DisableRangeCopies(errors.New("Google Cloud Storage only copies whole objects")) //nolint:staticcheck // The message begins with a proper noun.
	}
	return b, err
}

// Headers of S3, and their counterparts in the XML API.
const (
	s3CopySource     = "X-Amz-Copy-Source"
	s3Encryption     = "X-Amz-Server-Side-Encryption"
	s3Key            = "X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"
	googleCopySource = "X-Goog-Copy-Source"
	googleKey        = "X-Goog-Encryption-Kms-Key-Name"
)

// headerTransport translates the source of a copy and the KMS key to the headers that the XML API documents.
type headerTransport struct{ base http.RoundTripper }

func (t headerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if source, key := req.Header.Get(s3CopySource), req.Header.Get(s3Key); source != "" || key != "" {
		req = req.Clone(req.Context())
		maps.DeleteFunc(req.Header, func(name string, _ []string) bool { return strings.HasPrefix(name, "X-Amz-") })
		if source != "" {
			req.Header.Set(googleCopySource, source)
		}
		if key != "" {
			req.Header.Set(googleKey, key)
		}
	}

	resp, err := t.base.RoundTrip(req)
	if err == nil && resp.Header.Get(googleKey) != "" {
		// A response names the version of the key, which a request must not.
		key, _, _ := strings.Cut(resp.Header.Get(googleKey), "/cryptoKeyVersions/")
		resp.Header.Set(s3Encryption, "aws:kms")
		resp.Header.Set(s3Key, key)
	}
	return resp, err //nolint:wrapcheck // http.Client adds the method and URL.
}

// tokenSource returns the source of tokens that no catalog renews.
func tokenSource(ctx context.Context, o store.GCSOptions, props map[string]string) (oauth2.TokenSource, error) {
	switch {
	case o.CredentialsFile != "":
		key, err := textfile.Read(o.CredentialsFile)
		if err != nil {
			return nil, fmt.Errorf("read service account key: %w", err)
		}
		creds, err := google.CredentialsFromJSONWithType(ctx, key, google.ServiceAccount, scope)
		if err != nil {
			return nil, fmt.Errorf("read service account key %s: %w", o.CredentialsFile, err)
		}
		return creds.TokenSource, nil
	case props[store.PropGoogleToken] != "":
		return oauth2.StaticTokenSource(&oauth2.Token{AccessToken: props[store.PropGoogleToken]}), nil
	default:
		creds, err := google.FindDefaultCredentials(ctx, scope)
		if err != nil {
			return nil, fmt.Errorf("find Google credentials (set storage.gcs.credentials_file, or no_auth for public data): %w", err)
		}
		return creds.TokenSource, nil
	}
}
