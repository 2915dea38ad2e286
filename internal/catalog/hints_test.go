package catalog

import (
	"fmt"
	"io/fs"
	"net"
	"testing"

	"github.com/apache/iceberg-go/catalog/rest"
	"github.com/stretchr/testify/require"
)

// A token server timeout does not imply invalid credentials. iceberg-go keeps only the error
// message, and net/http has two messages for a timeout.
func TestAddHint_TokenTimeoutDoesNotBlameCredential(t *testing.T) {
	c := &Catalog{}
	for _, message := range []string{
		"context deadline exceeded (Client.Timeout exceeded while awaiting headers)",
		"net/http: request canceled (Client.Timeout exceeded while awaiting headers)",
	} {
		err := c.addHint(fmt.Errorf("%w: Post %q: %s", rest.ErrOAuthError, "http://h/v1/oauth/tokens", message))
		require.ErrorContains(t, err, "did not respond in time")
		require.NotContains(t, err.Error(), "catalog.credential")
	}

	require.ErrorContains(t, c.addHint(fmt.Errorf("%w: invalid_client", rest.ErrOAuthError)), "catalog.credential")
}

func TestAddHint_BlamesTheRightServer(t *testing.T) {
	c := &Catalog{settings: Settings{Type: TypeSQL}}
	dial := &net.OpError{Op: "dial", Err: net.ErrClosed}
	require.ErrorContains(t, c.addHint(dial), "catalog.uri")
	require.NotContains(t, c.addHint(&fs.PathError{Op: "open", Path: "s3://b/m.json", Err: dial}).Error(), "catalog.uri")
	require.ErrorContains(t, c.addHint(rest.ErrBadRequest), "catalog.uri is an Iceberg REST catalog")
}

func TestOpen_MistypedURIHidesPassword(t *testing.T) {
	for _, uri := range []string{
		"postgresql:/u:hush@h/d", "postgresql:u:hush/@h/d", "postgresql://u:hush/d",
		"jdbc:postgresql://h/d?user=u;password=hush", "postgresql://h/d&password=hush",
	} {
		_, err := Open(t.Context(), Options{Catalog: Settings{Type: TypeSQL, URI: uri, MustExist: true}})
		require.ErrorContains(t, err, "invalid", uri)
		require.NotContains(t, err.Error(), "hush")
	}
}
