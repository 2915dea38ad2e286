package rest

import (
	"fmt"
	"testing"

	icerest "github.com/apache/iceberg-go/catalog/rest"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
)

// A token server timeout does not imply invalid credentials. iceberg-go keeps only the error
// message, and net/http has two messages for a timeout.
func TestAdvice_TokenTimeoutDoesNotBlameCredential(t *testing.T) {
	b := newBackend(catalog.Options{})
	for _, message := range []string{
		"context deadline exceeded (Client.Timeout exceeded while awaiting headers)",
		"net/http: request canceled (Client.Timeout exceeded while awaiting headers)",
	} {
		err := b.Advise(fmt.Errorf("%w: Post %q: %s", icerest.ErrOAuthError, "http://h/v1/oauth/tokens", message))
		require.ErrorContains(t, err, "did not respond in time")
		require.NotContains(t, err.Error(), "catalog.credential")
	}

	require.ErrorContains(t, b.Advise(fmt.Errorf("%w: invalid_client", icerest.ErrOAuthError)), "catalog.credential")
}

func TestAdvice_BadRequestSuggestsAnotherService(t *testing.T) {
	require.ErrorContains(t, newBackend(catalog.Options{}).Advise(icerest.ErrBadRequest), "catalog.uri is an Iceberg REST catalog")
}
