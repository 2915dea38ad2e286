package rest_test

import (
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
