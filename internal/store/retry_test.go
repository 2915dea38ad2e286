package store_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

func TestRetry_OnlyThrottlingExceedsMaxAttempts(t *testing.T) {
	var log strings.Builder
	s, proxy, root := newProxiedStore(t, func(o *store.Options) {
		o.S3.MaxAttempts, o.RetryThrottled, o.Log = 2, true, zerolog.New(&log)
	})
	f := s.FS(t.Context(), nil)

	for _, status := range []int{http.StatusServiceUnavailable, http.StatusTooManyRequests} {
		proxy.Handle(testenv.Rule{Times: 2, Action: testenv.RespondWithoutForward(status, "")})
		require.NoError(t, f.WriteFile(root+"/x", []byte("x")), status)
		proxy.ClearRules()
	}
	require.Equal(t, 1, strings.Count(log.String(), "throttling"), log.String())

	proxy.Handle(testenv.Rule{Times: 2, Action: testenv.RespondWithoutForward(http.StatusInternalServerError, "")})
	_, err := f.ReadFile(root + "/x")
	require.ErrorContains(t, err, "maximum number of attempts, 2")
}

func TestRetry_WarnsAboutStall(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	s, proxy, root := newProxiedStore(t, func(o *store.Options) { o.Log = zerolog.New(&log) })
	proxy.Handle(testenv.Rule{Times: 1, Action: testenv.StallWithoutForward()})

	require.NoError(t, s.FS(t.Context(), nil).WriteFile(root+"/x", []byte("x")))
	require.Contains(t, log.String(), "stalling")
}

func TestRetry_EndsWithLifetime(t *testing.T) {
	lifetime, end := context.WithCancel(t.Context())
	defer end()
	s, proxy, root := newProxiedStore(t, func(o *store.Options) { o.Lifetime = lifetime })
	proxy.Handle(testenv.Rule{Before: func(*http.Request) { end() }, Action: testenv.StallWithoutForward()})

	for _, request := range []string{"in flight", "new"} {
		err := s.FS(t.Context(), nil).Remove(root + "/x")
		require.ErrorContains(t, err, "shutdown", request)
		require.NotContains(t, err.Error(), "attempts", request)
	}
}
