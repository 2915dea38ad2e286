package testenv

import (
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// TLSServer is an HTTPS server whose certificate is from a private authority.
type TLSServer struct {
	URL    string
	CACert string // Path of the authority's certificate.

	connections atomic.Int64
}

// NewTLSServer serves handler until the test ends.
func NewTLSServer(tb testing.TB, handler http.Handler) *TLSServer {
	tb.Helper()
	s := &TLSServer{CACert: filepath.Join(tb.TempDir(), "ca.pem")}
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // Failed handshakes are expected.
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.connections.Add(1)
		}
	}
	server.StartTLS()
	tb.Cleanup(server.Close)

	s.URL = server.URL
	require.NoError(tb, os.WriteFile(s.CACert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	return s
}

// RequireUnknownAuthority requires that err advises once how to trust s, and that s has had only one connection.
func (s *TLSServer) RequireUnknownAuthority(tb testing.TB, err error) {
	tb.Helper()
	require.Error(tb, err)
	require.Regexp(tb, `^[^;]*certificate[^;]*; [^;]*SSL_CERT_FILE[^;]*ca_cert[^;]*$`, err.Error())
	require.EqualValues(tb, 1, s.connections.Load(), "connections")
}
