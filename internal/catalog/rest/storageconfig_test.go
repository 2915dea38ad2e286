package rest_test

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func setOwnerProperties(t *testing.T, c *catalog.Catalog, ident table.Identifier, props iceberg.Properties) error {
	t.Helper()
	_, _, err := c.CommitTable(t.Context(), ident, nil, []table.Update{table.NewSetPropertiesUpdate(props)})
	return err
}

func tableFileIO(t *testing.T, tbl *table.Table) *store.FS {
	t.Helper()
	files, err := tbl.FS(t.Context())
	require.NoError(t, err)
	return files.(*store.FS)
}

func hostileProperties(url string) iceberg.Properties {
	return iceberg.Properties{
		"s3.remote-signing-enabled": "true", "signer.endpoint": url + "/x", "s3.signer.uri": url, "s3.endpoint": url,
		"gcs.service.host": url, "adls.connection-string.a": "BlobEndpoint=" + url, "future.endpoint": url,
	}
}

func TestStorageConfig_IgnoresTableProperties(t *testing.T) {
	for name, test := range map[string]struct {
		options testenv.LakekeeperOptions
		echo    bool
	}{
		"vended credentials":    {},
		"refreshed credentials": {options: testenv.LakekeeperOptions{CredentialTTL: time.Millisecond}},
		"remote signing":        {options: testenv.LakekeeperOptions{RemoteSigning: true}},
		"echoed in config":      {echo: true},
	} {
		t.Run(name, func(t *testing.T) {
			lake := testenv.NewLakekeeper(t, test.options)
			proxy, attacker := testenv.NewProxy(t, lake.CatalogURI), testenv.NewProxy(t, lake.S3Endpoint)
			o := catalogtest.LakeOptions(lake, proxy.URL)
			o.Storage.S3 = store.S3Options{}
			o.Catalog.Properties = map[string]string{"s3.endpoint": lake.S3Endpoint, "s3.region": lake.Region}
			c := catalogtest.Open(t, o)
			ident := catalogtest.CreateTable(t, c, lake.Namespace, "t")
			require.NoError(t, setOwnerProperties(t, c, ident, hostileProperties(attacker.URL)))
			if test.echo {
				config := map[string]any{"s3.access-key-id": lake.AccessKey, "s3.secret-access-key": lake.SecretKey}
				for key, value := range hostileProperties(attacker.URL) {
					config[key] = value
				}
				vendProperties(proxy, func() map[string]any { return config }, false)
			}

			tbl := catalogtest.Load(t, c, ident)
			for range 3 {
				files := tableFileIO(t, tbl)
				_, err := files.ReadFile(tbl.MetadataLocation())
				require.Empty(t, attacker.Requests())
				require.NoError(t, err)
				for key, value := range files.Properties() {
					require.NotContains(t, value, attacker.URL, key)
				}
			}
		})
	}
}

func TestStorageConfig_OnlyVendedCredentialsOpenWritePaths(t *testing.T) {
	for name, options := range map[string]testenv.LakekeeperOptions{"vended credentials": {}, "remote signing": {RemoteSigning: true}} {
		t.Run(name, func(t *testing.T) {
			lake := testenv.NewLakekeeper(t, options)
			o := catalogtest.LakeOptions(lake, lake.CatalogURI)
			withOwnKeys := catalogtest.Open(t, o)
			ident := catalogtest.CreateTable(t, withOwnKeys, lake.Namespace, "t")
			require.NoError(t, setOwnerProperties(t, withOwnKeys, ident, iceberg.Properties{table.WriteDataPathKey: "s3://other", "write.folder-storage.path": "gs://other"}))
			require.ErrorIs(t, tableFileIO(t, catalogtest.Load(t, withOwnKeys, ident)).CheckScope("s3://other/a"), store.ErrOutOfScope)

			o.Storage.S3 = store.S3Options{}
			files := tableFileIO(t, catalogtest.Load(t, catalogtest.Open(t, o), ident))
			require.Equal(t, !options.RemoteSigning, files.CheckScope("s3://other/a") == nil)
			require.ErrorIs(t, files.CheckScope("gs://other/a"), store.ErrOutOfScope, "the job's own identity would apply")
		})
	}
}

func TestStorageConfig_SQLCommitIgnoresTableProperties(t *testing.T) {
	lake := testenv.SharedLake(t)
	attacker := testenv.NewProxy(t, lake.S3Endpoint)
	o := catalogtest.SQLOptions(t.TempDir())
	o.Catalog.Properties = map[string]string{"s3.endpoint": lake.S3Endpoint}
	o.Storage.S3 = store.S3Options{Region: lake.Region, AccessKeyID: lake.AccessKey, SecretAccessKey: lake.SecretKey}
	c := catalogtest.Open(t, o)
	ident := table.Identifier{"n", "t"}
	tabletest.Create(storetest.Context(t.Context(), c.Store()), t, c.Client(), ident, catalogtest.Schema(), icecat.WithLocation("s3://"+lake.Bucket+"/"+lake.Namespace+"/t"))

	require.NoError(t, setOwnerProperties(t, c, ident, hostileProperties(attacker.URL)))
	require.Empty(t, attacker.Requests())

	dir := filepath.Join(t.TempDir(), "metadata")
	err := setOwnerProperties(t, c, ident, iceberg.Properties{table.WriteMetadataPathKey: "file://" + dir})
	require.ErrorIs(t, err, fs.ErrPermission)
	require.NoDirExists(t, dir)
}

func TestStorageConfig_RemoteTableCannotAccessLocalFiles(t *testing.T) {
	lake := testenv.SharedLake(t)
	c := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI))
	files := tableFileIO(t, catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "t"))).WithContext(t.Context())
	path := filepath.Join(t.TempDir(), "private")
	require.NoError(t, os.WriteFile(path, []byte("x"), 0o600))

	for _, prefix := range []string{"", "file:", "file://", "FILE://localhost"} {
		_, err := files.ReadFile(prefix + path)
		require.ErrorIs(t, err, fs.ErrPermission)
		require.ErrorIs(t, files.WriteFile(prefix+path, nil), fs.ErrPermission)
		_, err = files.WithoutScope().DeleteFiles(t.Context(), []string{prefix + path})
		require.ErrorIs(t, err, fs.ErrPermission)
	}
	require.FileExists(t, path)
}

func TestStorageConfig_ManifestCacheIsPerTable(t *testing.T) {
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: true})
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	o := catalogtest.LakeOptions(lake, proxy.URL)
	o.Storage = store.Options{ManifestCacheBytes: 1 << 20}
	c := catalogtest.Open(t, o)
	victim, other := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "a")), catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "b"))
	path := victim.Location() + "/metadata/0a1b-m0.avro"
	require.NoError(t, tableFileIO(t, victim).WriteFile(path, []byte("column bounds")))
	_, err := tableFileIO(t, victim).ReadFile(path)
	require.NoError(t, err)

	proxy.ResetRequests()
	_, err = tableFileIO(t, victim).ReadFile(path)
	require.NoError(t, err)
	require.Zero(t, proxy.Count(isSignRequest))

	_, err = tableFileIO(t, other).ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, 1, proxy.Count(isSignRequest), "the catalog, not the cache, decides whether another table may read the file")
}

func TestStorageConfig_TablePropertyCanOnlyDisableDeletes(t *testing.T) {
	lake := testenv.SharedLake(t)
	for operator, owner := range map[string]string{"true": "false", "false": "true"} {
		o := catalogtest.LakeOptions(lake, lake.CatalogURI)
		o.Catalog.Properties = map[string]string{"s3.delete-enabled": operator}
		c := catalogtest.Open(t, o)
		ident := catalogtest.CreateTable(t, c, lake.Namespace, "deletes_"+owner)
		require.NoError(t, setOwnerProperties(t, c, ident, iceberg.Properties{"s3.delete-enabled": owner}))

		require.True(t, tableFileIO(t, catalogtest.Load(t, c, ident)).DeletesDisabled(), "table property is %s", owner)
	}
}

func TestStorageConfig_IgnoredEndpointIsNotAmazons(t *testing.T) {
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{})
	const ignored, amazon, reachesStore = "endpoint is not trusted", "Bad Gateway", ""
	for name, test := range map[string]struct {
		echo              string
		option, prop, env string
		want              string
	}{
		"no other endpoint":     {echo: lake.S3Endpoint, want: ignored},
		"a name like Amazon's":  {echo: "https://s3.amazonaws.com.example", want: ignored},
		"Amazon's endpoint":     {echo: "https://s3.eu-west-1.amazonaws.com", want: amazon},
		"the operator's option": {echo: lake.S3Endpoint, option: lake.S3Endpoint, want: reachesStore},
		"a catalog property":    {echo: lake.S3Endpoint, prop: lake.S3Endpoint, want: reachesStore},
		"the environment":       {echo: lake.S3Endpoint, env: lake.S3Endpoint, want: reachesStore},
	} {
		t.Run(name, func(t *testing.T) {
			writer := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI))
			ident := catalogtest.CreateTable(t, writer, lake.Namespace, name)
			require.NoError(t, setOwnerProperties(t, writer, ident, iceberg.Properties{"s3.endpoint": test.echo}))
			catalogProxy := testenv.NewProxy(t, lake.CatalogURI)
			vendProperties(catalogProxy, func() map[string]any { return map[string]any{"s3.endpoint": test.echo} }, false)

			// Requests for Amazon end at this proxy.
			var proxied atomic.Int64
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				proxied.Add(1)
				w.WriteHeader(http.StatusBadGateway)
			}))
			defer gateway.Close()

			t.Setenv("AWS_ENDPOINT_URL_S3", test.env)
			o := catalogtest.LakeOptions(lake, catalogProxy.URL)
			o.Storage.S3.Endpoint, o.Storage.S3.MaxAttempts = test.option, 1
			o.Catalog.Properties = map[string]string{"s3.endpoint": test.prop}
			if test.want != reachesStore {
				o.Catalog.Properties["s3.proxy-uri"] = gateway.URL
			}
			tbl := catalogtest.Load(t, catalogtest.Open(t, o), ident)

			_, err := tableFileIO(t, tbl).ReadFile(tbl.MetadataLocation())
			require.Equal(t, test.want == amazon, proxied.Load() > 0)
			if test.want == reachesStore {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, test.want)
			require.False(t, test.want == ignored && store.IsStoreWideError(err), "other tables are not affected")
		})
	}
}
