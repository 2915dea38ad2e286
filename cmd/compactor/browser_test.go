package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// browser is a headless Chromium instance owned by one test. All its network traffic goes to a proxy
// that records and rejects every request.
type browser struct {
	t   *testing.T
	ctx context.Context

	mu                                sync.Mutex
	proxyRequests, requests, messages []string
}

// browserTimeout limits the lifetime of a browser. It allows for a heavily loaded machine.
const browserTimeout = 5 * time.Minute

func newBrowser(t *testing.T) *browser {
	t.Helper()
	b := &browser{t: t}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.record(&b.proxyRequests, r.Method+" "+r.RequestURI)
		w.WriteHeader(http.StatusBadGateway)
	}))
	t.Cleanup(proxy.Close)

	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]), chromedp.NoSandbox, chromedp.WSURLReadTimeout(browserTimeout),
		chromedp.ExecPath(testenv.ProgramPath(t, "chromium-headless-shell")), chromedp.ProxyServer(proxy.Listener.Addr().String()),
		chromedp.Flag("proxy-bypass-list", "<-loopback>"))
	ctx, stop := context.WithTimeout(context.Background(), browserTimeout)
	t.Cleanup(stop)
	ctx, cancel := chromedp.NewExecAllocator(ctx, options...)
	t.Cleanup(cancel)
	b.ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)

	require.NoError(t, chromedp.Do(b.ctx))
	return b
}

// screen describes the emulated display.
type screen struct {
	width, height int64
	mobile, dark  bool
}

// open loads address in a new tab and waits for it to finish loading. It resets b.requests and
// b.messages, which then collect the page's requests and its console output, exceptions and browser
// log entries.
func (b *browser) open(address string, s screen) context.Context {
	b.t.Helper()
	b.requests, b.messages = nil, nil
	page, cancel := chromedp.NewContext(b.ctx)
	b.t.Cleanup(cancel)
	require.NoError(b.t, chromedp.Listen(page, func(event any) {
		switch e := event.(type) {
		case *network.EventRequestWillBeSent:
			b.record(&b.requests, e.Request.URL)
		case *runtime.EventConsoleAPICalled, *runtime.EventExceptionThrown, *log.EventEntryAdded:
			b.record(&b.messages, fmt.Sprintf("%T %+v", e, e))
		}
	}))

	size := emulation.SetDeviceMetricsOverrideParams{Width: s.width, Height: s.height, DeviceScaleFactor: 1, Mobile: s.mobile}
	_, err := chromedp.Call(page, emulation.SetDeviceMetricsOverride, size)
	require.NoError(b.t, err)
	scheme := emulation.MediaFeature{Name: "prefers-color-scheme", Value: map[bool]string{false: "light", true: "dark"}[s.dark]}
	_, err = chromedp.Call(page, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{&scheme}})
	require.NoError(b.t, err)

	require.NoError(b.t, chromedp.Do(page, chromedp.Navigate(address)))
	return page
}

func (b *browser) record(list *[]string, entry string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	*list = append(*list, entry)
}

// recorded returns a copy of list. It is safe to call while events are being recorded.
func (b *browser) recorded(list *[]string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(*list)
}

// eval evaluates an expression in a page.
func eval[T any](page context.Context, t *testing.T, expression string) T {
	t.Helper()
	value, err := chromedp.Run(page, chromedp.Evaluate[T](expression))
	require.NoError(t, err)
	return value
}

// screenshot writes the whole page as a PNG file.
func screenshot(page context.Context, t *testing.T, path string) {
	t.Helper()
	png, err := chromedp.Run(page, chromedp.FullScreenshot(100))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, png, 0o644))
}

// The browser must record requests and console messages and apply the color scheme. Otherwise tests
// that expect no requests or messages would pass vacuously.
func TestBrowser_RecordsPageActivity(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const page = `<!doctype html><style>@media (prefers-color-scheme: dark) { p { color: rgb(1, 2, 3) } }</style><p>here</p>
		<img src="http://elsewhere.test/picture.png"><script>console.log("said"); undefined.nothing</script>`
	path := filepath.Join(t.TempDir(), "page.html")
	require.NoError(t, os.WriteFile(path, []byte(page), 0o600))

	b := newBrowser(t)
	address := (&url.URL{Scheme: "file", Path: path}).String()
	p := b.open(address, screen{width: 390, height: 844, mobile: true, dark: true})

	require.Equal(t, []string{address, "http://elsewhere.test/picture.png"}, b.recorded(&b.requests))
	require.Equal(t, []string{"GET http://elsewhere.test/picture.png"}, b.recorded(&b.proxyRequests))
	require.GreaterOrEqual(t, len(b.recorded(&b.messages)), 3, "want the console message, the exception and the failed image: %s", b.recorded(&b.messages))
	require.Equal(t, "rgb(1, 2, 3)", eval[string](p, t, `getComputedStyle(document.querySelector("p")).color`))

	pngPath := filepath.Join(t.TempDir(), "page.png")
	screenshot(p, t, pngPath)
	head := make([]byte, 8)
	f, err := os.Open(pngPath)
	require.NoError(t, err)
	_, err = f.Read(head)
	require.NoError(t, err)
	require.NoError(t, f.Close())
	require.Equal(t, "\x89PNG\r\n\x1a\n", string(head))
}
