package store_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

func TestNoteIgnored_OnlyOtherServersCount(t *testing.T) {
	for _, c := range []struct {
		name, value string
		isOther     bool
	}{
		{store.PropEndpoint, "http://minio:9000", true},
		{store.PropEndpoint, "https://notamazonaws.com", true},
		{store.PropEndpoint, "https://storage.googleapis.com", true},
		{store.PropEndpoint, "S3.Amazonaws.com", false},
		{store.PropEndpoint, "https://s3.cn-north-1.amazonaws.com.cn:443/", false},
		{store.PropEndpoint, "", false},
		{store.PropGoogleHost, "http://127.0.0.1:4443", true},
		{store.PropGoogleHost, "https://storage.googleapis.com", false},
		{"s3.proxy-uri", "http://proxy", false},
	} {
		props := map[string]string{}
		store.NoteIgnored(props, c.name, c.value)
		require.Equal(t, c.isOther, store.CheckDefaultEndpoint(props, c.name) != nil, "%s=%s", c.name, c.value)
	}
}

func TestGCS_IgnoredEndpointIsNotGoogles(t *testing.T) {
	props := map[string]string{}
	store.NoteIgnored(props, store.PropGoogleHost, "http://127.0.0.1:1")
	s := newStore(t, store.Options{GCS: store.GCSOptions{CredentialsFile: t.TempDir()}}) // It would fail before any request.

	_, err := s.FS(t.Context(), props).ReadFile("gs://bucket/a")
	require.ErrorContains(t, err, "remove the table property gcs.service.host")
}
