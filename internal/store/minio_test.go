package store_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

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
	require.NoError(t, err)
	require.Empty(t, paths, "a recent upload may still be in progress")

	paths, err = files.AbortUploads(root, anyAge, true)
	require.NoError(t, err)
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
