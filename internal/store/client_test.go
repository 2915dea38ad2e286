package store_test

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

func TestClient_ViewsShareLimitAndConnections(t *testing.T) {
	s, proxy, root := newProxiedStore(t, func(o *store.Options) { o.MaxRequests = 1 })
	var mu sync.Mutex
	connections := map[string]bool{}
	proxy.Handle(testenv.Rule{Before: func(r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		connections[r.RemoteAddr] = true
	}})

	require.NoError(t, parallel.ForEach(t.Context(), 32, make([]int, 32), func(ctx context.Context, i int, _ int) error {
		return s.FS(ctx, nil).WriteFile(fmt.Sprintf("%s/%d", root, i), []byte("x"))
	}))

	// Listings, open files and failed requests hold no slot, or the only slot would never be free.
	f := s.FS(t.Context(), nil)
	for o, err := range f.List(t.Context(), root) {
		require.NoError(t, err)
		file, err := f.Open(o.Path)
		require.NoError(t, err)
		_, err = f.Open(o.Path + "-missing")
		require.ErrorIs(t, err, fs.ErrNotExist)
		require.NoError(t, file.Close())
	}

	mu.Lock()
	defer mu.Unlock()
	require.Less(t, len(connections), 4, "net/http may discard a connection on a busy machine")
}

func TestClient_SmallObjectsAreCheap(t *testing.T) {
	const objects = 20
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range objects {
		require.NoError(t, f.WriteFile(root+"/x", []byte("x")))
		requireContent(t, f, root+"/x", []byte("x"))
	}
	runtime.ReadMemStats(&after)

	require.Len(t, proxy.Requests(), 2*objects)
	require.Less(t, (after.TotalAlloc-before.TotalAlloc)/objects, uint64(mib), "bytes per PUT and GET, including the proxy")
}

func TestClient_RetriesTruncatedListing(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	proxy.Handle(testenv.Rule{Times: 1, Action: testenv.TruncatedResponse(http.StatusOK, "<ListBucketResult>")})

	for _, err := range s.FS(t.Context(), nil).List(t.Context(), root) {
		require.NoError(t, err)
	}
	require.Len(t, proxy.Requests(), 2)
}
