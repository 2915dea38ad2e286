package rest

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
)

// fakeBigLake replaces Google's token server and a catalog that accepts only the latest token.
type fakeBigLake struct {
	url, key, keyFile string

	issued   atomic.Int64
	lifetime atomic.Int64 // of new tokens, in seconds
	revoked  atomic.Bool
	claims   atomic.Value // JSON of the latest token request
	redirect atomic.Pointer[string]
}

func newFakeBigLake(t *testing.T) *fakeBigLake {
	t.Helper()
	f := &fakeBigLake{keyFile: filepath.Join(t.TempDir(), "key.json")}
	f.lifetime.Store(3600)
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)

	private, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	key, err := json.Marshal(map[string]string{
		"type": "service_account", "client_email": "compactor@example.com", "token_uri": server.URL + "/token",
		"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(private)})),
	})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(f.keyFile, key, 0o600))
	f.url, f.key = server.URL, string(key)
	return f
}

func (f *fakeBigLake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/token" && f.revoked.Load():
		http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
	case r.URL.Path == "/token":
		claims, _ := base64.RawURLEncoding.DecodeString(strings.Split(r.FormValue("assertion"), ".")[1])
		f.claims.Store(string(claims))
		_, _ = fmt.Fprintf(w, `{"access_token":"token-%d","expires_in":%d}`, f.issued.Add(1), f.lifetime.Load())
	case r.Header.Get("Authorization") != fmt.Sprint("Bearer token-", f.issued.Load()):
		w.WriteHeader(http.StatusUnauthorized)
	case f.redirect.Load() != nil:
		http.Redirect(w, r, *f.redirect.Load(), http.StatusTemporaryRedirect)
	default:
		_, _ = fmt.Fprint(w, `{"defaults":{},"overrides":{},"namespaces":[]}`)
	}
}

func (f *fakeBigLake) options() catalog.Options {
	return catalog.Options{Catalog: catalog.Settings{URI: f.url, Properties: map[string]string{"rest.auth.type": "google", "gcp.auth.credentials-path": f.keyFile}}}
}

func openBigLake(t *testing.T, o catalog.Options) *catalog.Catalog {
	t.Helper()
	c, err := catalog.Open(t.Context(), Type(), o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

func TestGoogleAuth_Spellings(t *testing.T) {
	f := newFakeBigLake(t)
	for name, c := range map[string]struct {
		props              map[string]string
		defaultFile, scope string
	}{
		"Java":                {map[string]string{"rest.auth.type": "google", "gcp.auth.credentials-path": f.keyFile, "gcp.auth.scopes": "a, b"}, "missing", "a b"},
		"Java class":          {map[string]string{"rest.auth.type": googleAuthManager, "gcp.auth.credentials-json": f.key}, "missing", googleDefaultScope},
		"PyIceberg":           {map[string]string{"auth.type": "google", "auth.google.credentials_path": f.keyFile, "auth.google.scopes": "c,d"}, "missing", "c d"},
		"default credentials": {map[string]string{"auth.type": "google"}, f.keyFile, googleDefaultScope},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", c.defaultFile)
			openBigLake(t, catalog.Options{Catalog: catalog.Settings{URI: f.url, Properties: c.props}})
			require.Contains(t, f.claims.Load(), `"scope":"`+c.scope+`"`)
		})
	}
}

func TestGoogleAuth_RenewsOnlyExpiringTokens(t *testing.T) {
	f := newFakeBigLake(t)
	f.lifetime.Store(1) // The library renews a token that has less than ten seconds left.
	c := openBigLake(t, f.options())
	issued := f.issued.Load()

	f.lifetime.Store(3600)
	for range 3 {
		_, err := c.ListNamespaces(t.Context(), nil)
		require.NoError(t, err)
		require.Equal(t, issued+1, f.issued.Load())
	}
}

func TestGoogleAuth_SendsTokensOnlyToTheCatalog(t *testing.T) {
	var requests atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		assert.Empty(t, r.Header.Get("Authorization"))
		_, _ = fmt.Fprint(w, `{"namespaces":[]}`)
	}))
	t.Cleanup(other.Close)
	f := newFakeBigLake(t)
	b := newBackend(f.options())
	b.settings.Timeout = time.Minute
	c, err := catalog.Open(t.Context(), catalog.Type{New: func(catalog.Options) catalog.Backend { return b }}, f.options())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })

	f.redirect.Store(&other.URL)
	_, err = c.ListNamespaces(t.Context(), nil)
	require.NoError(t, err)
	_, _, err = b.Sign(t.Context(), other.URL, nil)
	require.NoError(t, err)
	require.EqualValues(t, 2, requests.Load())
}

func TestGoogleAuth_Errors(t *testing.T) {
	f := newFakeBigLake(t)
	f.revoked.Store(true)
	for want, change := range map[string]func(*catalog.Settings){
		"invalid_grant":         func(*catalog.Settings) {},
		googleCredentialsAdvice: func(*catalog.Settings) {},
		"cannot be combined":    func(s *catalog.Settings) { s.Token = "static" },
		"both a key file":       func(s *catalog.Settings) { s.Properties["gcp.auth.credentials-json"] = f.key },
		"read key file":         func(s *catalog.Settings) { s.Properties["gcp.auth.credentials-path"] += ".missing" },
	} {
		o := f.options()
		change(&o.Catalog)
		_, err := catalog.Open(t.Context(), Type(), o)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "PRIVATE KEY")
	}
}
