package store_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

func TestMinIO_AbortsOnlyAbandonedUploadsUnderPrefix(t *testing.T) {
	const anyAge = -time.Minute // The store's clock is only known to the second.

	lake := testenv.NewMinIO(t)
	other := createBucket(t, lake)
	for key, name := range map[string]string{"t/data/ours": lake.Bucket, "t2/sibling": lake.Bucket, "t/data/other-bucket": other} {
		_, err := newS3Client(t, lake).CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: &name, Key: &key})
		require.NoError(t, err)
	}
	proxy := testenv.NewProxy(t, lake.S3Endpoint)
	files := newStore(t, s3Options(lake, proxy.URL)).FS(t.Context(), nil)
	root := lake.Warehouse + "/t"

	paths, err := files.AbortUploads(root, time.Hour, false)
	require.ErrorIs(t, err, store.ErrUploadListIncomplete)
	require.Empty(t, paths, "a recent upload may still be in progress")

	paths, err = files.AbortUploads(root, anyAge, true)
	require.ErrorIs(t, err, store.ErrUploadListIncomplete)
	require.Equal(t, []string{root + "/data/ours"}, paths)
	require.Len(t, listUploads(t, lake, lake.Bucket), 2, "a dry run aborts nothing")

	// The upload is also found behind a reverse proxy that hides MinIO's name.
	proxy.Handle(testenv.Rule{Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
		header.Set("Server", "nginx")
		return status, body
	})})
	paths, err = files.AbortUploads(root, anyAge, false)
	require.NoError(t, err)
	require.Equal(t, []string{root + "/data/ours"}, paths)
	require.Equal(t, []string{"t2/sibling"}, listUploads(t, lake, lake.Bucket))
	require.Equal(t, []string{"t/data/other-bucket"}, listUploads(t, lake, other))
}

// MinIO stores keys as directories, so the names include characters on both sides of the slash.
func TestMinIO_ListsKeyRanges(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)
	var want, got []string
	for i := range 50 {
		for _, suffix := range []string{"/a", "/b/c", "-1/a", ".x", "%20+ /a", "é/a"} {
			want = append(want, fmt.Sprintf("%s/p=%d%s", root, i, suffix))
		}
	}
	require.NoError(t, parallel.ForEach(t.Context(), 8, want, func(_ context.Context, _ int, path string) error {
		return f.WriteFile(path, []byte("x"))
	}))

	f.UsePageSize(t, root, 5)
	for o, err := range f.List(t.Context(), root) {
		require.NoError(t, err)
		got = append(got, o.Path)
	}

	require.ElementsMatch(t, want, got)
	require.Positive(t, proxy.Count(func(r testenv.Request) bool { return r.Query.Has("start-after") }))
}
