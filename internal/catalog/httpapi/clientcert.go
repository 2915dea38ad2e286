package httpapi

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"compactor/internal/catalog"
	"compactor/internal/textfile"
)

// ClientCertAdvice is the advice for an error that satisfies RejectsClientCert.
const ClientCertAdvice = "the server requires a client certificate that it trusts: set catalog.client_cert and catalog.client_key, " +
	"and check that the certificate has not expired"

// presentClientCert makes config present the client certificate of s, if it has one.
func presentClientCert(config *tls.Config, s catalog.Settings) error {
	if s.ClientCert == "" {
		return nil
	}

	keyFile := cmp.Or(s.ClientKey, s.ClientCert)
	certPEM, certErr := textfile.Read(s.ClientCert)
	keyPEM, keyErr := textfile.Read(keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return fmt.Errorf("read the client certificate: %w", err)
	}
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return fmt.Errorf("read the client certificate %s with the key in %s: %w; both must be in PEM format, and the key must not be encrypted",
			s.ClientCert, keyFile, err)
	}

	// With Certificates, the client would send nothing to a server that lists another issuer, which hides the cause.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	return nil
}

// RejectsClientCert reports whether a server has ended the TLS handshake with an alert about the client's certificate.
// crypto/tls does not export the type of an alert that it receives.
func RejectsClientCert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" && strings.Contains(op.Err.Error(), "certificate")
}
