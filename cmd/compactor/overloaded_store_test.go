package main

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/runner"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// requireExactCompaction compacts a table of small files and checks its rows and objects.
func (f *fixture) requireExactCompaction(files int) {
	f.t.Helper()
	rows := tabletest.Rows(f.t, tabletest.AppendFilesInOneCommit(f.t, f.create(), files, 2))

	r := f.compact("--memory", "1GiB")

	require.Zero(f.t, r.code, r.stdout+r.stderr)
	require.Len(f.t, tabletest.Files(f.t, f.load()), 1)
	require.Equal(f.t, rows, tabletest.Rows(f.t, f.load()))
	require.Len(f.t, f.dataObjects(), files+1, "retries leave no extra files")
}

func TestOverloadedStore_Throttles(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const files = 200
	f := newFixture(t)
	f.s3.Handle(testenv.Rule{Action: testenv.SlowDownAbove(20, 100*time.Millisecond)})

	f.requireExactCompaction(files)

	rejected := f.s3.Count(func(r testenv.Request) bool { return r.Status == http.StatusServiceUnavailable })
	require.Positive(t, rejected, "the run exceeds the object store's limit")
	require.Less(t, rejected, files/2, "few requests are rejected after the first burst")
}

func TestOverloadedStore_Stalls(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)

	var stalls atomic.Int64
	stallOnce := func(method, suffix string, action testenv.Action) {
		f.s3.Handle(testenv.Rule{
			Match:  func(r *http.Request) bool { return r.Method == method && strings.HasSuffix(r.URL.Path, suffix) },
			Before: func(*http.Request) { stalls.Add(1) },
			Action: action, Times: 1,
		})
	}
	stallOnce(http.MethodGet, ".parquet", testenv.StallWithoutForward())
	stallOnce(http.MethodGet, ".parquet", testenv.ForwardThenStall())
	stallOnce(http.MethodPut, ".parquet", testenv.StallWithoutForward())
	stallOnce(http.MethodPut, ".avro", testenv.ForwardThenStall())

	f.requireExactCompaction(100)

	require.EqualValues(t, 4, stalls.Load())
}

func TestRequestLimit_FollowsMemory(t *testing.T) {
	for memory, want := range map[int64]int{runner.MinMemory: 32, 512 << 20: 64, 64 << 30: 64} {
		budget := runner.Budget{Memory: memory}
		require.Equal(t, want, budget.CatalogOptions(catalog.Settings{}).Storage.MaxRequests)
	}
}
