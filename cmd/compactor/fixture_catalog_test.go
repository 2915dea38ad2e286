package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// openCatalog opens the catalog at uri, bypassing the object store's proxy.
func (f *fixture) openCatalog(uri string) *catalog.Catalog {
	return f.openCatalogWithS3(uri, f.lake.S3Endpoint)
}

// useEmbeddedCatalog points the fixture at a SQLite catalog in dir. It appends extraConfig to the
// configuration file.
func (f *fixture) useEmbeddedCatalog(dir, warehouse string, storage store.Options, extraConfig string) {
	f.t.Helper()
	s := catalog.Settings{Type: "sql", Name: "test", URI: "sqlite:" + filepath.Join(dir, "catalog.db"), Warehouse: warehouse}
	opened, err := registry.Open(context.Background(), catalog.Options{Catalog: s, Storage: storage})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, opened.Close()) })
	f.directCatalog = opened
	writeTextFile(f.t, f.config, fmt.Sprintf("catalog: {type: sql, name: test, uri: '%s', warehouse: '%s'}\n%s", s.URI, warehouse, extraConfig))
}

// injectCatalogConfig adds a property to the config of the catalog's load table response.
func (f *fixture) injectCatalogConfig(key, value string) {
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "/tables/"+f.ident[1])
		},
		Action: testenv.RewriteResponse(func(status int, h http.Header, body []byte) (int, []byte) {
			var doc map[string]json.RawMessage
			if json.Unmarshal(body, &doc) != nil {
				return status, body
			}

			config := map[string]any{}
			_ = json.Unmarshal(doc["config"], &config) // The config may be absent.
			config[key] = value
			doc["config"] = rawJSON(config)
			h.Del("Content-Length")
			return status, rawJSON(doc)
		}),
	})
}

// create creates the table with the basic test schema.
func (f *fixture) create(opts ...icebergcatalog.CreateTableOpt) *table.Table {
	f.t.Helper()

	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), f.t, f.directCatalog.Client(), f.ident, tabletest.Schema(), opts...)
	return f.load()
}

// createPartitioned creates the table with an extra column p. The table is partitioned by p only if
// opts include a partition spec.
func (f *fixture) createPartitioned(opts ...icebergcatalog.CreateTableOpt) *table.Table {
	f.t.Helper()

	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), f.t, f.directCatalog.Client(), f.ident, tabletest.PartitionedSchema(), opts...)
	return f.load()
}

func (f *fixture) load() *table.Table {
	f.t.Helper()
	tbl, err := f.directCatalog.LoadTable(context.Background(), f.ident)
	require.NoError(f.t, err)
	return tbl
}

// commitUpdates commits updates directly to the catalog, bypassing compactor.
func (f *fixture) commitUpdates(updates ...table.Update) *table.Table {
	f.t.Helper()
	tbl := f.load()
	_, _, err := f.directCatalog.CommitTable(context.Background(), f.ident, []table.Requirement{table.AssertTableUUID(tbl.Metadata().TableUUID())}, updates)
	require.NoError(f.t, err)
	return f.load()
}

// reachableFiles returns the manifest lists, manifests, live files and statistics files of the
// given snapshots. It shares no code with compactor.
func (f *fixture) reachableFiles(tbl *table.Table, ids ...int64) map[string]bool {
	f.t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(f.t, err)

	out := map[string]bool{}
	for _, id := range ids {
		snap := tbl.Metadata().SnapshotByID(id)
		require.NotNil(f.t, snap)
		out[snap.ManifestList] = true
		manifests, err := snap.Manifests(fio)
		require.NoError(f.t, err)
		for _, m := range manifests {
			out[m.FilePath()] = true
			for e, err := range m.Entries(fio, true) {
				require.NoError(f.t, err)
				out[e.DataFile().FilePath()] = true
			}
		}
	}

	for s := range tbl.Metadata().Statistics() {
		if slices.Contains(ids, s.SnapshotID) {
			out[s.StatisticsPath] = true
		}
	}
	return out
}

// commitCount counts the commit requests that reached the catalog proxy.
func (f *fixture) commitCount() int {
	return f.catalog.Count(func(r testenv.Request) bool {
		return r.Method == "POST" && strings.HasSuffix(r.Path, "/tables/"+f.ident[1])
	})
}

// commitMatcher returns a matcher for the table's commit requests.
func (f *fixture) commitMatcher() func(method, path string) bool {
	return func(method, path string) bool {
		return method == "POST" && strings.HasSuffix(path, "/tables/"+f.ident[1])
	}
}
