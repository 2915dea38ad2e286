package testenv

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// UnrelatedCA returns the path of an unrelated CA certificate, for tests in which certificate
// verification must fail.
func UnrelatedCA(tb testing.TB) string {
	tb.Helper()
	cert, _, err := writeCertificate(tb.TempDir())
	if err != nil {
		tb.Fatal(err)
	}
	return cert
}

// writeCertificate writes a self-signed certificate for localhost and 127.0.0.1, valid for one day,
// and its private key. It returns their paths.
func writeCertificate(dir string) (cert, key string, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", "", fmt.Errorf("generate key: %w", err)
	}

	now := time.Now()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()), Subject: pkix.Name{CommonName: "compactor test authority"},
		DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(24 * time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private)
	if err != nil {
		return "", "", fmt.Errorf("sign certificate: %w", err)
	}
	keyDER, err := x509.MarshalECPrivateKey(private)
	if err != nil {
		return "", "", fmt.Errorf("encode key: %w", err)
	}

	cert, key = filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key")
	return cert, key, errors.Join(
		os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}), 0o644),
		os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}), 0o600))
}

// addCertificate creates a server certificate and enables TLS in settings.
func (s *PostgresServer) addCertificate(settings map[string]string) error {
	cert, key, err := writeCertificate(s.dir)
	if err != nil {
		return err
	}
	s.CACert = cert
	settings["ssl"], settings["ssl_cert_file"], settings["ssl_key_file"] = "on", cert, key
	return chown(s.spec.User, cert, key)
}
