package store_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestS3Properties_ApplyToNewObjects(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	files := s.FS(t.Context(), map[string]string{
		"s3.write.storage-class": "REDUCED_REDUNDANCY", "s3.acl": "bucket-owner-full-control",
		"s3.write.tags.team": "data platform", "s3.write.tags.env": "prod",
	})
	proxy.ResetRequests()
	require.NoError(t, files.WriteFile(root+"/small", []byte("x")))
	require.NoError(t, files.WriteFile(root+"/multipart", randomBytes(9*mib)))

	var methods []string
	for _, r := range proxy.Requests() {
		if (r.Method == http.MethodPut && !r.Query.Has("partNumber")) || r.Query.Has("uploads") {
			methods = append(methods, r.Method)
			require.Equal(t, "REDUCED_REDUNDANCY", r.Header.Get("X-Amz-Storage-Class"))
			require.Equal(t, "bucket-owner-full-control", r.Header.Get("X-Amz-Acl"))
			require.Equal(t, "env=prod&team=data%20platform", r.Header.Get("X-Amz-Tagging"))
		}
	}
	require.Subset(t, methods, []string{http.MethodPut, http.MethodPost})

	err := s.FS(t.Context(), map[string]string{"s3.acl": "everyone"}).WriteFile(root+"/small", nil)
	require.ErrorContains(t, err, "s3.acl=everyone")
}
