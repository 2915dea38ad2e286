package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

// newClientCert returns a self-signed client certificate and its key, both in PEM format.
func newClientCert(t *testing.T) (cert, key string) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	return encodePEM("CERTIFICATE", certDER), encodePEM("PRIVATE KEY", keyDER)
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func TestCatalog_ClientCertificate(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	rows := tabletest.Rows(t, tabletest.AppendFiles(t, f.create(), 5, 1))
	cert, key := newClientCert(t)
	otherCert, otherKey := newClientCert(t)

	target, err := url.Parse(f.lake.CatalogURI)
	require.NoError(t, err)
	server := httptest.NewUnstartedServer(httputil.NewSingleHostReverseProxy(target))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	server.TLS.ClientCAs.AppendCertsFromPEM([]byte(cert))
	server.StartTLS()
	defer server.Close()

	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		writeTextFile(t, path, text)
		return path
	}
	f.env["COMPACTOR_CATALOG_URI"] = server.URL
	f.env["COMPACTOR_CATALOG_CA_CERT"] = file(encodePEM("CERTIFICATE", server.Certificate().Raw))
	base := f.env

	for name, c := range map[string]struct{ cert, key, want string }{
		"two files":           {cert: cert, key: key},
		"one file with a BOM": {cert: "\uFEFF" + cert + key},
		"none":                {want: "set catalog.client_cert"},
		"untrusted":           {cert: otherCert, key: otherKey, want: "set catalog.client_cert"},
		"another key":         {cert: cert, key: otherKey, want: "does not match"},
		"an encrypted key":    {cert: cert, key: encodePEM("ENCRYPTED PRIVATE KEY", []byte("x")), want: "must not be encrypted"},
		"only a key":          {key: key, want: "requires catalog.client_cert"},
	} {
		f.env = maps.Clone(base)
		for variable, text := range map[string]string{"COMPACTOR_CATALOG_CLIENT_CERT": c.cert, "COMPACTOR_CATALOG_CLIENT_KEY": c.key} {
			if text != "" {
				f.env[variable] = file(text)
			}
		}
		r := f.compact()
		require.Equal(t, c.want == "", r.code == 0, "%s: %s", name, r.stdout+r.stderr)
		require.Contains(t, r.stdout+r.stderr, c.want, name)
	}
	require.Len(t, tabletest.Files(t, f.load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}
