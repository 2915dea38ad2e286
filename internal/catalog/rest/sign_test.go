package rest_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
)

func isSignRequest(r testenv.Request) bool { return strings.HasSuffix(r.Path, "/aws/s3/sign") }

// newSigningFixture opens a remote-signing catalog through a proxy and creates a table in it. The
// client has no storage credentials, and the S3 server verifies the signatures.
func newSigningFixture(t *testing.T) (*testenv.Lake, *testenv.Proxy, *catalog.Catalog, *table.Table) {
	t.Helper()
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: true})
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	o := catalogtest.LakeOptions(lake, proxy.URL)
	o.Storage = store.Options{PartSize: 5 << 20, SmallObject: 1 << 20}
	c := catalogtest.Open(t, o)
	return lake, proxy, c, catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "t"))
}

func TestSign_ReusesSignatureAcrossRanges(t *testing.T) {
	_, proxy, _, tbl := newSigningFixture(t)
	f, err := tbl.FS(t.Context())
	require.NoError(t, err)
	data := make([]byte, 12<<20)
	for i := range data {
		data[i] = byte(i % 251)
	}
	path := tbl.Location() + "/data/x.parquet"
	require.NoError(t, f.(*store.FS).WriteFile(path, data))

	proxy.ResetRequests()
	file, err := f.Open(path)
	require.NoError(t, err)
	for _, offset := range []int64{3 << 20, 7 << 20, 11 << 20} {
		part := make([]byte, 1000)
		_, err := file.ReadAt(part, offset)
		require.NoError(t, err)
		require.Equal(t, data[offset:offset+1000], part)
	}
	require.NoError(t, file.Close())

	require.Equal(t, 1, proxy.Count(isSignRequest))
}

// The catalog does not sign requests outside the locations of its tables.
func TestSign_RejectionIsNotRetried(t *testing.T) {
	lake, proxy, _, tbl := newSigningFixture(t)
	fio, err := tbl.FS(t.Context())
	require.NoError(t, err)

	proxy.ResetRequests()
	_, err = fio.Open("s3://" + lake.Bucket + "/elsewhere/x.parquet")
	require.ErrorContains(t, err, "Expected location")
	require.Equal(t, 1, proxy.Count(isSignRequest))
}

// An expired token is renewed before the signing request is retried.
func TestSign_RenewsExpiredToken(t *testing.T) {
	_, proxy, _, tbl := newSigningFixture(t)
	fio, err := tbl.FS(t.Context())
	require.NoError(t, err)
	proxy.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return isSignRequest(testenv.Request{Path: r.URL.Path}) },
		Action: testenv.RespondWithoutForward(http.StatusUnauthorized, "token expired"), Times: 1,
	})

	proxy.ResetRequests()
	f, err := fio.Open(tbl.MetadataLocation())
	require.NoError(t, err)
	require.NoError(t, f.Close())

	require.Equal(t, 2, proxy.Count(isSignRequest))
	require.Equal(t, 1, proxy.Count(func(r testenv.Request) bool { return !isSignRequest(r) && r.Header.Get("Authorization") != "" }))
}

// Remote signing also works for tables loaded directly through iceberg-go, as in the smoke test.
func TestSign_TableLoadedThroughClient(t *testing.T) {
	_, _, c, loaded := newSigningFixture(t)
	tbl, err := c.Client().LoadTable(storetest.Context(t.Context(), c.Store()), loaded.Identifier())
	require.NoError(t, err)

	txn := tbl.NewTransaction()
	require.NoError(t, txn.SetProperties(iceberg.Properties{"mark": "x"}))
	_, err = txn.Commit(storetest.Context(t.Context(), c.Store()))
	require.NoError(t, err)

	require.Equal(t, "x", catalogtest.Load(t, c, loaded.Identifier()).Properties()["mark"])
}
