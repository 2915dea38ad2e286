package maintenance

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/store"
	"compactor/internal/tableio"
	"compactor/internal/testing/tabletest"
)

// slowRewriter simulates a rewrite that outlasts the storage credentials. It calls after when
// RewritePart returns.
type slowRewriter struct {
	Rewriter

	after func()
}

func (r slowRewriter) RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]engine.Result, error) {
	defer r.after()
	return r.Rewriter.RewritePart(ctx, tbl, files, groups, total)
}

func TestCompactShard_OutlastsCredentials(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := tabletest.Rows(t, f.createWithFiles(4))
	tbl := f.load()
	token, expireToken := context.WithCancel(t.Context())
	wrapped := table.New(f.ident, tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (icebergio.IO, error) {
		files, err := tableio.Open(ctx, tbl)
		if err == nil && token.Err() == nil {
			files = files.WithContext(token)
		}
		return files, err
	}, nil)
	f.maintainer.Rewriter = slowRewriter{f.maintainer.Rewriter, expireToken}

	rep, err := f.maintainer.CompactShard(t.Context(), wrapped, CompactOptions{Plan: smallPlanOptions()}, Shard{Run: "r", Count: 1}, 1)
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// A shard with invalid credentials must fail instead of waiting for the other shards.
func TestIsNotWrittenYet(t *testing.T) {
	status, code := 0, ""
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code></Error>") // A write error surfaces in the client.
	}))
	t.Cleanup(server.Close)

	s, err := store.New(store.Options{S3: store.S3Options{Endpoint: server.URL, AccessKeyID: "k", SecretAccessKey: "s", MaxAttempts: 1}})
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
		var content string
		err := shardFiles{wrapped, "s3://b/"}.await(t.Context(), "x", &content, time.Now())
		require.Error(t, err)
		require.Equal(t, c.absent, store.MayBeAbsent(err), "%v", err)
	}
}
