package distributed

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
)

// A shard with invalid credentials must fail instead of waiting for the other shards.
func TestIsNotWrittenYet(t *testing.T) {
	status, code := 0, ""
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code></Error>") // A write error surfaces in the client.
	}))
	t.Cleanup(server.Close)

	s, err := backends.New(store.Options{S3: store.S3Options{Endpoint: server.URL, AccessKeyID: "k", SecretAccessKey: "s", MaxAttempts: 1}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	wrapped := table.New(table.Identifier{"n", "t"}, nil, "", func(ctx context.Context) (icebergio.IO, error) { return s.FS(ctx, nil), nil }, nil)

	for _, c := range []struct {
		status int
		code   string
		absent bool
	}{
		{http.StatusNotFound, "NoSuchKey", true},
		{http.StatusForbidden, "AccessDenied", true}, // a missing key, without list permission
		{http.StatusNotFound, "NoSuchBucket", false},
		{http.StatusForbidden, "ExpiredToken", false},
		{http.StatusForbidden, "AuthenticationFailed", false}, // Azure's code for an expired token
		{http.StatusUnauthorized, "AuthenticationRequired", false},
	} {
		status, code = c.status, c.code
		_, err := await(t.Context(), shardFiles{wrapped, "s3://b/"}, "x", 0, func(string) bool { return false })
		require.Equal(t, c.absent, strings.HasPrefix(err.Error(), "no response"), "%v", err)
		require.Error(t, err)
		require.Equal(t, c.absent, store.MayBeAbsent(err), "%v", err)
	}
}
