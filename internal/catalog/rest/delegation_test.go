package rest_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func TestDelegation_RequestedOnlyWithoutOwnCredentials(t *testing.T) {
	const header = "X-Iceberg-Access-Delegation"
	lake := testenv.SharedLake(t)
	ident := catalogtest.CreateTable(t, catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI)), lake.Namespace, "t")

	for name, test := range map[string]struct {
		change func(*catalog.Options)
		want   []string
	}{
		"configured credentials": {func(*catalog.Options) {}, nil},
		"configured credentials with SigV4": {func(o *catalog.Options) {
			o.Catalog.Credential, o.Catalog.SigV4, o.Catalog.SigningName, o.Catalog.SigningRegion = "", true, "s3tables", lake.Region
		}, nil},
		"credentials for another store": {func(o *catalog.Options) {
			o.Storage = store.Options{Azure: store.AzureOptions{ManagedIdentity: true}}
		}, []string{"vended-credentials"}},
		"configured role": {func(o *catalog.Options) {
			o.Storage, o.Catalog.Properties = store.Options{}, map[string]string{"s3.role-arn": "role"}
		}, nil},
		"explicit header": {func(o *catalog.Options) {
			o.Catalog.Properties = map[string]string{"header." + header: "remote-signing"}
		}, []string{"remote-signing"}},
		"empty header": {func(o *catalog.Options) {
			o.Storage, o.Catalog.Properties = store.Options{}, map[string]string{"header." + header: ""}
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := testenv.NewProxy(t, lake.CatalogURI)
			o := catalogtest.LakeOptions(lake, proxy.URL)
			test.change(&o)
			catalogtest.Load(t, catalogtest.Open(t, o), ident)

			requests := proxy.Requests()
			last := requests[len(requests)-1]
			require.True(t, isLoadRequest(last))
			require.Equal(t, test.want, last.Header.Values(header))
		})
	}
}

func TestDelegation_FallsBackIfPolarisCannotVend(t *testing.T) {
	const header = "X-Iceberg-Access-Delegation"
	lake := testenv.SharedLake(t)
	ident := catalogtest.CreateTable(t, catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI)), lake.Namespace, "t")
	t.Setenv("AWS_ACCESS_KEY_ID", lake.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", lake.SecretKey)

	for status, message := range map[int]string{
		http.StatusBadRequest: "Credential vending was requested for table n.t, but no credentials are available",
		http.StatusForbidden:  "Principal 'job' is not authorized for op LOAD_TABLE_WITH_READ_DELEGATION",
	} {
		proxy := testenv.NewProxy(t, lake.CatalogURI)
		proxy.Handle(testenv.Rule{
			Match: func(r *http.Request) bool {
				return r.Header.Get(header) != "" && testenv.MethodPath(http.MethodGet, catalogtest.CommitPath)(r)
			},
			Action: testenv.RespondWithoutForward(status, fmt.Sprintf(`{"error":{"message":%q,"code":%d}}`, message, status)),
		})
		o := catalogtest.LakeOptions(lake, proxy.URL)
		o.Storage.S3 = store.S3Options{Endpoint: lake.S3Endpoint}
		tbl := catalogtest.Load(t, catalogtest.Open(t, o), ident)
		_, err := tableFileIO(t, tbl).ReadFile(tbl.MetadataLocation())
		require.NoError(t, err)

		o.Catalog.Properties = map[string]string{"header." + header: "vended-credentials"}
		_, err = catalogtest.Open(t, o).LoadTable(t.Context(), ident)
		require.ErrorContains(t, err, "remove header."+header)
	}
}
