package store_test

import (
	"context"
	"io/fs"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

// isPublishRequest reports whether r makes an object visible: a single PUT or the completion of a
// multipart upload.
func isPublishRequest(r *http.Request) bool {
	return (r.Method == http.MethodPut && !r.URL.Query().Has("partNumber")) ||
		(r.Method == http.MethodPost && r.URL.Query().Has("uploadId"))
}

var publishSizes = map[string]int{"a single PUT": 1000, "a multipart upload": 11 * mib}

func TestS3Publish_CancelWaitsForRequest(t *testing.T) {
	for name, size := range publishSizes {
		t.Run(name, func(t *testing.T) {
			s, proxy, root := newProxiedStore(t)
			arrived, release := make(chan struct{}), make(chan struct{})
			proxy.Handle(testenv.Rule{
				Match: isPublishRequest, Times: 1,
				Before: func(*http.Request) { close(arrived) },
				Action: testenv.BlockUntil(release),
			})

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			done := make(chan error, 1)
			go func() { done <- s.FS(ctx, nil).WriteFile(root+"/x", make([]byte, size)) }()
			<-arrived
			cancel()

			clean := s.FS(t.Context(), nil)
			select {
			case err := <-done:
				// A caller that receives an error cleans up now, before the request takes effect.
				require.Error(t, err)
				require.NoError(t, clean.Remove(root+"/x"))
				close(release)
				t.Fatalf("the write returned before its publish request finished: %v", err)
			case <-time.After(300 * time.Millisecond): // Long enough for a write that does not wait.
			}

			close(release)
			require.NoError(t, <-done, "the write must succeed because the object was created")
			info, err := clean.Stat(root + "/x")
			require.NoError(t, err)
			require.EqualValues(t, size, info.Size())
		})
	}
}

func TestS3Publish_NoRetryAfterCancel(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	proxy.Handle(testenv.Rule{
		Match: isPublishRequest, Before: func(*http.Request) { cancel() },
		Action: testenv.RespondWithoutForward(http.StatusServiceUnavailable, ""),
	})

	require.Error(t, s.FS(ctx, nil).WriteFile(root+"/x", []byte("x")))
	require.Equal(t, 1, proxy.Count(func(r testenv.Request) bool { return r.Method == http.MethodPut }))
}

func TestS3Publish_LostResponseLeavesNoObject(t *testing.T) {
	for name, size := range publishSizes {
		t.Run(name, func(t *testing.T) {
			s, proxy, root := newProxiedStore(t, func(o *store.Options) { o.S3.MaxAttempts = 1 })
			f := s.FS(t.Context(), nil)
			lost := testenv.Rule{Match: isPublishRequest, Action: testenv.ForwardThenClose()}
			proxy.Handle(lost)

			require.Error(t, f.WriteFile(root+"/x", make([]byte, size)))
			_, err := f.Stat(root + "/x")
			require.ErrorIs(t, err, fs.ErrNotExist)

			proxy.ClearRules()
			require.NoError(t, f.WriteFile(root+"/old", []byte("other size")))
			proxy.Handle(testenv.Rule{Match: isPublishRequest, Action: testenv.DropWithoutForward()})
			require.Error(t, f.WriteFile(root+"/old", make([]byte, size)))
			got, err := f.ReadFile(root + "/old")
			require.NoError(t, err)
			require.Equal(t, "other size", string(got), "the existing object is preserved")
		})
	}
}
