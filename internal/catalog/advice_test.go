package catalog

import (
	"crypto/tls"
	"crypto/x509"
	"io/fs"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store/remote"
)

type fakeMetastore struct{ Backend }

func (fakeMetastore) IsMetastore() bool { return true }

func TestAddAdvice_BlamesTheRightServer(t *testing.T) {
	c := &Catalog{backend: fakeMetastore{}}
	dial := &net.OpError{Op: "dial", Err: net.ErrClosed}
	require.ErrorContains(t, c.addAdvice(dial), "catalog.uri")
	require.NotContains(t, c.addAdvice(&fs.PathError{Op: "open", Path: "s3://b/m.json", Err: dial}).Error(), "catalog.uri")
}

func TestAddAdvice_CertificateFitsTheServer(t *testing.T) {
	untrusted := &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
	database := &Catalog{backend: fakeMetastore{}}
	require.NotContains(t, database.addAdvice(untrusted).Error(), "ca_cert")

	overHTTP := &Catalog{backend: fakeMetastore{}, kind: Type{URI: URIRules{IsHTTP: true}}}
	require.ErrorContains(t, overHTTP.addAdvice(untrusted), "catalog.ca_cert")
	fromStore := &fs.PathError{Op: "open", Path: "s3://b/m.json", Err: remote.TranslateError(untrusted)}
	require.EqualError(t, overHTTP.addAdvice(fromStore), fromStore.Error(), "the store has given the advice")
	require.False(t, IsLastingError(fromStore), "the table may share files, and be readable tomorrow")
}
