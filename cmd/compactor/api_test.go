package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// maintainer returns the Go API with the fixture's servers and proxies, and otherwise its defaults.
func (f *fixture) maintainer() *maintenance.Maintainer {
	f.t.Helper()
	cat, err := maintenance.OpenCatalog(f.t.Context(), maintenance.CatalogConfig{
		URI: f.catalog.URL, Warehouse: f.lake.Warehouse, Credential: f.lake.AccessKey + ":" + f.lake.SecretKey,
		Properties: map[string]string{
			"s3.endpoint": f.s3.URL, "s3.region": f.lake.Region, "s3.access-key-id": f.lake.AccessKey, "s3.secret-access-key": f.lake.SecretKey,
		},
	})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, cat.Close()) })

	m, err := maintenance.New(cat, f.openClaimer(), maintenance.Config{Realm: f.realm()})
	require.NoError(f.t, err)
	return m
}

func TestAPI_SendsTheRequestsOfTheCommand(t *testing.T) {
	t.Parallel()
	requestsOf := func(run func(*fixture)) map[string]int {
		f := newFixture(t)
		appendMany(t, f.create(), 10)
		run(f)
		require.Positive(t, f.commitCount())

		counts := map[string]int{}
		for server, proxy := range map[string]*testenv.Proxy{"catalog": f.catalog, "store": f.s3} {
			for _, r := range proxy.Requests() {
				counts[server+" "+r.Method]++
			}
		}
		return counts
	}

	command := requestsOf(func(f *fixture) {
		r := f.runOnTable("run")
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
	})
	api := requestsOf(func(f *fixture) {
		_, err := f.maintainer().Run(t.Context(), maintenance.Tables{Names: [][]string{f.ident}}, maintenance.RunOptions{})
		require.NoError(t, err)
	})
	require.Equal(t, command, api)
}

func TestAPI_NoticesManifestLostBetweenCalls(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	list := appendMany(t, f.create(), 2).CurrentSnapshot().ManifestList
	m := f.maintainer()
	tables := maintenance.Tables{Names: [][]string{f.ident}}
	_, err := m.Check(t.Context(), tables, maintenance.CheckOptions{})
	require.NoError(t, err)

	require.NoError(t, f.directCatalog.Store().FS(t.Context(), nil).Remove(list))
	_, err = m.Check(t.Context(), tables, maintenance.CheckOptions{})
	require.ErrorIs(t, err, maintenance.ErrBroken)
}
