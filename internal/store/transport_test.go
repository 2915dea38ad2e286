package store_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
)

// fakeStore is an HTTP handler that records requests and delegates the response to respond. Its
// clock is 48 hours ahead.
type fakeStore struct {
	mu       sync.Mutex
	requests []*http.Request
	respond  func(w http.ResponseWriter, r *http.Request)
}

func (s *fakeStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	s.mu.Lock()
	s.requests = append(s.requests, r.Clone(context.WithoutCancel(r.Context())))
	s.mu.Unlock()

	w.Header().Set("Date", time.Now().Add(48*time.Hour).UTC().Format(http.TimeFormat))
	s.respond(w, r)
}

func (s *fakeStore) firstRequest(t *testing.T) *http.Request {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	require.NotEmpty(t, s.requests)
	return s.requests[0]
}

func listAll(t *testing.T, o store.Options, props map[string]string, prefix string) []store.Object {
	t.Helper()
	s, err := backends.New(o)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()

	var out []store.Object
	for obj, err := range s.FS(t.Context(), props).List(t.Context(), prefix) {
		require.NoError(t, err)
		out = append(out, obj)
	}
	return out
}

func TestAzure_ListsWithEachCredentialType(t *testing.T) {
	c := &fakeStore{respond: func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		_, _ = io.WriteString(w, `<?xml version="1.0" encoding="utf-8"?><EnumerationResults ContainerName="c"><Blobs><Blob><Name>t/data</Name>`+
			`<Properties><Content-Length>0</Content-Length></Properties><Metadata><hdi_isfolder>true</hdi_isfolder></Metadata></Blob><Blob><Name>t/data/x y.parquet</Name>`+
			`<Properties><Last-Modified>Fri, 02 Jan 2026 03:04:05 GMT</Last-Modified><Content-Length>7</Content-Length></Properties></Blob></Blobs>`+
			`<NextMarker/></EnumerationResults>`)
	}}
	server := httptest.NewServer(c)
	defer server.Close()

	const key = "c2VjcmV0" // "secret" in base64
	u, err := url.Parse(server.URL)
	require.NoError(t, err)
	connection := "DefaultEndpointsProtocol=http;AccountName=acct;AccountKey=" + key + ";BlobEndpoint=http://" + u.Host + "/acct;"

	for name, test := range map[string]struct {
		o     store.AzureOptions
		props map[string]string
		sas   bool
	}{
		"connection string": {o: store.AzureOptions{ConnectionString: connection}},
		"shared key":        {o: store.AzureOptions{AccountName: "acct", AccountKey: key, Endpoint: server.URL + "/acct"}},
		"sas token":         {o: store.AzureOptions{AccountName: "acct", SASToken: "?sv=1&sig=abc", Endpoint: server.URL + "/acct"}, sas: true},
		"vended sas token": {o: store.AzureOptions{Endpoint: server.URL + "/acct"},
			props: map[string]string{"adls.sas-token.acct.dfs.core.windows.net": "sv=1&sig=abc"}, sas: true},
	} {
		t.Run(name, func(t *testing.T) {
			c.requests = nil
			got := listAll(t, store.Options{Azure: test.o}, test.props, "abfss://c@acct.dfs.core.windows.net/t")

			require.Len(t, got, 1)
			require.Equal(t, "abfss://c@acct.dfs.core.windows.net/t/data/x y.parquet", got[0].Path)
			require.WithinDuration(t, time.Now().Add(48*time.Hour), got[0].ListedAt, time.Minute)
			r := c.firstRequest(t)
			require.Equal(t, "/acct/c", strings.TrimSuffix(r.URL.Path, "/"))
			require.Equal(t, test.sas, r.URL.Query().Get("sig") == "abc")
			require.Equal(t, !test.sas, strings.HasPrefix(r.Header.Get("Authorization"), "SharedKey acct:"))
		})
	}
}

// The request rate limit also applies to Azure and GCS: the second request waits for one second.
func TestRateLimit_AppliesToAzureAndGCS(t *testing.T) {
	c := &fakeStore{respond: func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/acct/") {
			w.Header().Set("Content-Type", "application/xml")
			_, _ = io.WriteString(w, `<?xml version="1.0" encoding="utf-8"?><EnumerationResults ContainerName="c"><Blobs/><NextMarker/></EnumerationResults>`)
			return
		}
		w.Header().Set("Content-Type", "application/xml")
		_, _ = io.WriteString(w, `<ListBucketResult/>`)
	}}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)

	for prefix, o := range map[string]store.Options{
		"gs://b/t": {GCS: store.GCSOptions{Endpoint: server.URL, NoAuth: true}},
		"abfss://c@acct.dfs.core.windows.net/t": {Azure: store.AzureOptions{
			AccountName: "acct", SASToken: "sv=1&sig=abc", Endpoint: server.URL + "/acct",
		}},
	} {
		t.Run(prefix, func(t *testing.T) {
			t.Parallel()
			o.RequestsPerSecond = 1
			s, err := backends.New(o)
			require.NoError(t, err)
			defer func() { require.NoError(t, s.Close()) }()

			_, known := s.Server().ClockOffset()
			require.False(t, known, "no request has been sent yet")

			start := time.Now()
			for range 2 {
				for _, err := range s.FS(t.Context(), nil).List(t.Context(), prefix) {
					require.NoError(t, err)
				}
			}

			require.GreaterOrEqual(t, time.Since(start), time.Second)
			offset, known := s.Server().ClockOffset()
			require.True(t, known)
			require.InDelta(t, 48*time.Hour, offset, float64(time.Minute))
		})
	}
}

// Errors include request URLs, which can contain tokens and signatures.
func TestErrors_RedactSecrets(t *testing.T) {
	closedServer := httptest.NewServer(http.NotFoundHandler())
	closedServer.Close()
	azure := func(token string) store.Options {
		return store.Options{Azure: store.AzureOptions{Endpoint: closedServer.URL, SASToken: token}}
	}
	signed := func(uri string) store.Options {
		return store.Options{
			S3: store.S3Options{Endpoint: closedServer.URL, Region: "eu-west-1"},
			Sign: func(context.Context, string, []byte) ([]byte, string, error) {
				response, err := json.Marshal(map[string]any{"uri": uri})
				return response, "", err
			},
		}
	}

	for name, test := range map[string]struct {
		o    store.Options
		root string
	}{
		"Azure unreachable":      {azure("sv=1&sig=hush"), "abfss://c@" + azureHost},
		"malformed SAS token":    {azure("sv=1&sig=hush\n"), "abfss://c@" + azureHost},
		"unreachable signed URL": {signed(closedServer.URL + "/b/x?X-Amz-Signature=hush"), "s3://b"},
		"malformed signed URL":   {signed(closedServer.URL + "/b/x?X-Amz-Signature=hush\n"), "s3://b"},
	} {
		t.Run(name, func(t *testing.T) {
			test.o.S3.MaxAttempts = 1
			files := newStore(t, test.o).FS(t.Context(), map[string]string{"s3.remote-signing-enabled": "true"})

			_, err := files.ReadFile(test.root + "/x")
			require.ErrorContains(t, err, closedServer.URL, "the error includes the URL")
			require.NotContains(t, err.Error(), "hush")

			err = files.WriteFile(test.root+"/x", []byte("x"))
			require.ErrorContains(t, err, closedServer.URL)
			require.NotContains(t, err.Error(), "hush")
		})
	}
}

func TestAzure_ReportsMissingCredentials(t *testing.T) {
	// Limit the default chain to a source that needs no network.
	t.Setenv("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential")
	t.Setenv("AZURE_TENANT_ID", "")

	_, err := newStore(t, store.Options{}).FS(t.Context(), nil).Size("abfss://c@acct.dfs.core.windows.net/file")
	require.ErrorContains(t, err, "/file: no Azure credentials were found; set storage.azure")
	require.True(t, store.IsMisconfigured(err))
}
