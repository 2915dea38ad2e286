// Package gcs accesses Google Cloud Storage through its XML API, which is the S3 API with OAuth tokens instead
// of signatures. Google's client library would enlarge the binary by 20%.
package gcs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"compactor/internal/store"
	"compactor/internal/store/s3"
)

const (
	scope           = "https://www.googleapis.com/auth/devstorage.read_write"
	defaultEndpoint = "https://storage.googleapis.com"
)

// New returns the backend for a table's FileIO properties.
func New(ctx context.Context, c *s3.Connector, props map[string]string) (*s3.Backend, error) {
	tokenClient := c.Pool.HTTP(nil)
	tokenClient.Timeout = c.Options.S3.CredentialTimeout()
	source, err := tokenSource(context.WithValue(context.WithoutCancel(ctx), oauth2.HTTPClient, tokenClient), c.Options.GCS, props)
	if err != nil {
		return nil, err
	}

	client := c.Pool.HTTP(nil)
	client.Transport = copyTransport{client.Transport}
	if source != nil {
		client.Transport = &oauth2.Transport{Source: source, Base: client.Transport}
	}

	b, err := c.Unsigned(ctx, cmp.Or(c.Options.GCS.Endpoint, props["gcs.service.host"], props["gcs.endpoint"], defaultEndpoint), client)
	if err == nil {
		b.DisableRangeCopies(errors.New("Google Cloud Storage only copies whole objects")) //nolint:staticcheck // The message begins with a proper noun.
	}
	return b, err
}

// copyTransport gives the source of a copy the header that the XML API documents.
type copyTransport struct{ base http.RoundTripper }

func (t copyTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	const s3Header = "X-Amz-Copy-Source"
	if source := req.Header.Get(s3Header); source != "" {
		req = req.Clone(req.Context())
		req.Header.Del(s3Header)
		req.Header.Set("X-Goog-Copy-Source", source)
	}
	return t.base.RoundTrip(req) //nolint:wrapcheck // http.Client adds the method and URL.
}

// tokenSource returns nil if authentication is disabled. Otherwise it uses the first available of
// the operator's key file, a vended token and Google's default credentials.
func tokenSource(ctx context.Context, o store.GCSOptions, props map[string]string) (oauth2.TokenSource, error) {
	switch {
	case o.NoAuth, o.CredentialsFile == "" && store.IsTrue(props["gcs.no-auth"]):
		return nil, nil //nolint:nilnil // A nil source means anonymous access.
	case o.CredentialsFile != "":
		key, err := os.ReadFile(o.CredentialsFile)
		if err != nil {
			return nil, fmt.Errorf("read service account key: %w", err)
		}
		creds, err := google.CredentialsFromJSONWithType(ctx, key, google.ServiceAccount, scope)
		if err != nil {
			return nil, fmt.Errorf("read service account key %s: %w", o.CredentialsFile, err)
		}
		return creds.TokenSource, nil
	case props[store.PropGoogleToken] != "":
		return oauth2.StaticTokenSource(&oauth2.Token{AccessToken: props[store.PropGoogleToken], Expiry: store.ParseUnixMilli(props[store.PropGoogleExpiresAt])}), nil
	default:
		creds, err := google.FindDefaultCredentials(ctx, scope)
		if err != nil {
			return nil, fmt.Errorf("find Google credentials (set storage.gcs.credentials_file, or no_auth for public data): %w", err)
		}
		return creds.TokenSource, nil
	}
}
