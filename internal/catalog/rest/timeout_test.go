package rest_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

// signalError is a typed cancellation cause, like the one that a signal produces.
type signalError struct{ signal string }

func (s *signalError) Error() string { return "stopped by " + s.signal }

const tokenPath = "/v1/oauth/tokens"

// blockRequests makes proxy block matching requests. The returned channel receives a value for
// each blocked request.
func blockRequests(proxy *testenv.Proxy, method, path string) <-chan struct{} {
	blocked := make(chan struct{}, 100)
	proxy.Handle(testenv.Rule{
		Match: testenv.MethodPath(method, path), Before: func(*http.Request) { blocked <- struct{}{} },
		Action: testenv.BlockUntil(nil),
	})
	return blocked
}

// requirePromptCancel runs f and cancels its context once a request is blocked. It checks that f
// promptly fails with the cancellation cause, and returns that error.
func requirePromptCancel(t *testing.T, blocked <-chan struct{}, f func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()

	<-blocked
	cancel(&signalError{"SIGTERM"})
	select {
	case err := <-done:
		var cause *signalError
		require.ErrorAs(t, err, &cause)
		require.Equal(t, "SIGTERM", cause.signal)
		return err
	case <-time.After(5 * time.Second):
		t.Fatal("the call did not return after cancellation")
		return nil
	}
}

func TestCancelDuringOpen(t *testing.T) {
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		for path, method := range map[string]string{tokenPath: http.MethodPost, "/v1/config": http.MethodGet} {
			t.Run(path, func(t *testing.T) {
				proxy := testenv.NewProxy(t, lake.CatalogURI)
				err := requirePromptCancel(t, blockRequests(proxy, method, path), func(ctx context.Context) error {
					_, err := registry.Open(ctx, catalogtest.LakeOptions(lake, proxy.URL))
					return err
				})
				require.NotContains(t, err.Error(), "check catalog.", "cancellation must not produce configuration advice")
			})
		}
	})
}

func TestCancelDuringTokenFetch(t *testing.T) {
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		proxy := testenv.NewProxy(t, lake.CatalogURI)
		proxy.Handle(testenv.Rule{
			Match: testenv.MethodPath(http.MethodPost, tokenPath),
			Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
				return status, shortenTokenLifetime(t, body)
			}),
		})
		c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
		ident := catalogtest.CreateTable(t, c, lake.Namespace, "t")
		tbl := catalogtest.Load(t, c, ident)
		proxy.ClearRules()
		blocked := blockRequests(proxy, http.MethodPost, tokenPath)
		proxy.ResetRequests()

		// The commit starts the token fetch. Later calls wait for the same fetch.
		err := requirePromptCancel(t, blocked, func(ctx context.Context) error { return catalogtest.Commit(ctx, t, c, tbl, "late") })
		require.Equal(t, catalog.Rejected, catalog.Classify(err), "%v", err)
		require.Zero(t, proxy.Count(isCommit))

		waiting := make(chan struct{}, 1)
		waiting <- struct{}{}
		_ = requirePromptCancel(t, waiting, func(ctx context.Context) error {
			_, err := c.LoadTable(ctx, ident)
			return err
		})

		waiting <- struct{}{}
		_ = requirePromptCancel(t, waiting, func(ctx context.Context) error {
			for _, err := range c.ListTables(ctx, ident[:1]) {
				return err
			}
			return nil
		})

		waiting <- struct{}{}
		_ = requirePromptCancel(t, waiting, func(ctx context.Context) error {
			_, err := c.ListNamespaces(ctx, nil)
			return err
		})
	})
}

// Each call's timeout includes the time that it waits for a token. Otherwise, calls queued for the
// same token would take several times the timeout.
func TestTimeout_IncludesTokenWait(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		proxy := testenv.NewProxy(t, lake.CatalogURI)
		proxy.Handle(testenv.Rule{
			Match: testenv.MethodPath(http.MethodPost, tokenPath),
			Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
				return status, shortenTokenLifetime(t, body)
			}),
		})
		o := catalogtest.LakeOptions(lake, proxy.URL)
		o.Catalog.Timeout = 3 * time.Second
		c := catalogtest.Open(t, o)
		ident := catalogtest.CreateTable(t, c, lake.Namespace, "t")
		tbl := catalogtest.Load(t, c, ident)
		proxy.ClearRules()
		blockRequests(proxy, http.MethodPost, tokenPath)

		calls := map[string]func() error{
			"load":   func() error { _, err := c.LoadTable(t.Context(), ident); return err },
			"commit": func() error { return catalogtest.Commit(t.Context(), t, c, tbl, "late") },
			"list tables": func() error {
				for _, err := range c.ListTables(t.Context(), ident[:1]) {
					return err
				}
				return nil
			},
			"list namespaces": func() error { _, err := c.ListNamespaces(t.Context(), nil); return err },
			"open":            func() error { _, err := registry.Open(t.Context(), o); return err },
		}

		type result struct {
			name string
			err  error
		}
		results := make(chan result)
		for name, call := range calls {
			go func() { results <- result{name, call()} }()
		}

		for range calls {
			select {
			case e := <-results:
				require.ErrorIs(t, e.err, context.DeadlineExceeded, e.name)
				require.ErrorContains(t, e.err, "no response within 3s, including the wait for a token", e.name)
			case <-time.After(time.Minute):
				t.Fatal("a call did not time out")
			}
		}
	})
}
