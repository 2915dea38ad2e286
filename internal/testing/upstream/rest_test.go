package upstream_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/catalog/rest"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// recorder is a transport that keeps the latest request. It answers every request with the same table.
type recorder struct {
	request     *http.Request
	body        []byte
	cancel      func() // called during a request, unless nil
	wasCanceled bool
	err         error // returned instead of a response
}

func (r *recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	r.request = req
	if r.cancel != nil {
		r.cancel()
	}
	r.wasCanceled = req.Context().Err() != nil
	if req.Body != nil {
		r.body, _ = io.ReadAll(req.Body)
	}
	if r.err != nil {
		return nil, r.err
	}
	response := httptest.NewRecorder()
	_, _ = response.WriteString(`{"defaults":{},"overrides":{},"metadata-location":"probe://b/t/v1.metadata.json","metadata":` + document + `}`)
	return response.Result(), nil
}

func openREST(t *testing.T) (*rest.Catalog, *recorder) {
	t.Helper()
	sent := &recorder{}
	cat, err := rest.NewCatalog(t.Context(), "test", "http://catalog", rest.WithCustomTransport(sent))
	require.NoError(t, err)
	return cat, sent
}

// Workaround: rest.escapeIdentifier, fixRequest.
func TestREST_DoesNotEscapeTableNames(t *testing.T) {
	cat, sent := openREST(t)
	_, err := cat.LoadTable(t.Context(), table.Identifier{"db", "a%20b+c"})
	require.NoError(t, err)
	require.Equal(t, "/v1/namespaces/db/tables/a%20b+c", sent.request.URL.EscapedPath())
}

// Workaround: rest.escapeIdentifier; sql does not validate names.
func TestREST_ReportsUnusualNamesAsMissing(t *testing.T) {
	cat, _ := openREST(t)
	_, err := cat.LoadTable(t.Context(), table.Identifier{"in/out", "t"})
	require.ErrorIs(t, err, catalog.ErrNoSuchTable)
}

// Workaround: rest.fixRequest.
func TestREST_SendsNullLists(t *testing.T) {
	cat, sent := openREST(t)
	_, _, err := cat.CommitTable(t.Context(), table.Identifier{"db", "t"}, nil, nil)
	require.NoError(t, err)
	require.Contains(t, string(sent.body), `"requirements":null`)
}

// Workaround: catalog/rest/delegation.go.
func TestREST_AlwaysAsksForCredentials(t *testing.T) {
	_, sent := openREST(t)
	require.Equal(t, "vended-credentials", sent.request.Header.Get("X-Iceberg-Access-Delegation"))
}

// Workaround: catalog/rest/rest.go.
func TestREST_ListsInSmallPages(t *testing.T) {
	cat, sent := openREST(t)
	for _, err := range cat.ListTables(t.Context(), table.Identifier{"db"}) {
		require.NoError(t, err)
	}
	require.Equal(t, "20", sent.request.URL.Query().Get("pageSize"))
}

// Workaround: catalog/rest/token.go.
func TestREST_LosesTypeOfTokenError(t *testing.T) {
	sent := &recorder{err: io.ErrClosedPipe}
	_, err := rest.NewCatalog(t.Context(), "test", "http://catalog", rest.WithCustomTransport(sent), rest.WithCredential("id:secret"))
	require.ErrorContains(t, err, sent.err.Error())
	require.NotErrorIs(t, err, sent.err)
}

// Workaround: catalog/rest/token.go, which also replaces rejected tokens.
func TestREST_FetchesTokenAfterCancellation(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sent := &recorder{cancel: cancel}
	_, _ = rest.NewCatalog(ctx, "test", "http://catalog", rest.WithCustomTransport(sent), rest.WithCredential("id:secret"))
	require.NotNil(t, sent.request)
	require.Contains(t, sent.request.URL.Path, "tokens")
	require.False(t, sent.wasCanceled)
}

// Workaround: our own FileIO (docs/adr/0011-table-metadata-is-untrusted.md).
func TestREST_ConfiguresFileIOFromTable(t *testing.T) {
	var endpoint string
	iceio.Register("probe", func(_ context.Context, _ *url.URL, props map[string]string) (iceio.IO, error) {
		endpoint = props["s3.endpoint"]
		return iceio.LocalFS{}, nil
	})
	defer iceio.Unregister("probe")

	cat, _ := openREST(t)
	tbl, err := cat.LoadTable(t.Context(), table.Identifier{"db", "t"})
	require.NoError(t, err)
	_, err = tbl.FS(t.Context())
	require.NoError(t, err)
	require.Equal(t, "http://table", endpoint)
}
