// Package host_test checks that the library leaves its host program alone. It is a separate package because
// it changes process-wide state, and because package storetest registers FileIOs.
package host_test

import (
	"context"
	"net/url"
	"testing"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
	"compactor/pkg/maintenance"
)

type hostIO struct{ icebergio.LocalFS }

func TestOpenCatalog_LeavesFileIORegistryAlone(t *testing.T) {
	ctx := t.Context()
	own := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	calls := 0
	factory := func(context.Context, *url.URL, map[string]string) (icebergio.IO, error) {
		calls++
		return hostIO{}, nil
	}
	register := func(scheme string) {
		icebergio.Register(scheme, factory) // It panics if the scheme is taken.
		t.Cleanup(func() { icebergio.Unregister(scheme) })
	}

	register("s3")
	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{Type: "sql", URI: own.Dir + "/catalog.db"})
	require.NoError(t, err)
	defer func() { require.NoError(t, cat.Close()) }()
	register("gs")
	register("abfs")

	for location, want := range map[string]icebergio.IO{
		"/t": icebergio.LocalFS{}, "s3://b/t": hostIO{}, "gs://b/t": hostIO{}, "abfs://c@a/t": hostIO{},
	} {
		got, err := icebergio.LoadFS(ctx, nil, location)
		require.NoError(t, err, location)
		require.Equal(t, want, got, location)
	}
	for i := range 6 {
		own.AppendSeries(i, 1) // The table is on file://.
	}

	// The library does not depend on what the host has registered.
	icebergio.Unregister("file")
	icebergio.Register("file", factory)
	calls = 0
	m, err := maintenance.New(cat, nil, maintenance.Config{DryRun: true})
	require.NoError(t, err)
	plan, err := m.Compact(ctx, own.Name, maintenance.CompactOptions{})
	require.NoError(t, err)
	require.EqualValues(t, 6, plan.FilesIn)
	require.Zero(t, calls)
}
