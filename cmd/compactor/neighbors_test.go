package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// addNeighbors makes the catalog list n more tables next to the fixture's table, in pages of 100. It answers
// their load requests with the metadata of one real table, padded with the given number of bytes.
func (f *fixture) addNeighbors(n, padding int) {
	f.t.Helper()
	template := *f
	template.ident = table.Identifier{f.ident[0], "template"}
	tbl := template.create()
	metadata, err := json.Marshal(tbl.Metadata())
	require.NoError(f.t, err)
	response := fmt.Sprintf(`{"metadata-location":%q,"metadata":{"padding":[%s0],%s}`, tbl.MetadataLocation(), strings.Repeat(`{"id":1},`, padding/9), metadata[1:])
	f.catalog.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return strings.Contains(r.URL.Path, "/tables/neighbor") },
		Action: testenv.RespondWithoutForward(http.StatusOK, response),
	})

	isListing := testenv.MethodPath(http.MethodGet, "/v1/**/"+f.ident[0]+"/tables")
	for first := 0; first < n; first += 100 {
		var identifiers []map[string]any
		for i := first; i < min(first+100, n); i++ {
			identifiers = append(identifiers, map[string]any{"namespace": f.ident[:1], "name": fmt.Sprint("neighbor", i)})
		}
		page := map[string]any{"identifiers": identifiers, "next-page-token": strconv.Itoa(first + 100)}
		if first+100 >= n {
			page = map[string]any{"identifiers": append(identifiers, map[string]any{"namespace": f.ident[:1], "name": "old_events"})}
		}
		body, err := json.Marshal(page)
		require.NoError(f.t, err)
		f.catalog.Handle(testenv.Rule{
			Match: func(r *http.Request) bool {
				return isListing(r) && cmp.Or(r.URL.Query().Get("pageToken"), "0") == strconv.Itoa(first)
			},
			Action: testenv.RespondWithoutForward(http.StatusOK, string(body)),
		})
	}
}

func isNeighborLoad(r testenv.Request) bool { return strings.Contains(r.Path, "/tables/neighbor") }

func TestNeighbors_SearchIsBounded(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{}))
	tabletest.AppendFiles(t, f.create(), 3, 2)
	f.unsetS3Credentials()
	f.addNeighbors(5000, 0)

	// The number of requests must not depend on the namespaces that other tests have created so far.
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return strings.HasSuffix(r.URL.Path, "/namespaces") && !r.URL.Query().Has("parent")
		},
		Action: testenv.RespondWithoutForward(http.StatusOK, fmt.Sprintf(`{"namespaces":[[%q]]}`, f.ident[0])),
	})

	r := f.runOnTable("expire", "--older-than", "0s")
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Len(t, f.load().Metadata().Snapshots(), 1)
	require.Contains(t, r.stdout, "was partial")

	requests := len(f.catalog.Requests()) + len(f.s3.Requests())
	t.Logf("%d requests", requests)
	require.LessOrEqual(t, requests, 300)
	require.NotZero(t, f.catalog.Count(isNeighborLoad))
	require.Equal(t, 1, f.catalog.Count(testenv.RequestMatches(http.MethodGet, "/v1/**/tables/old_events")), "a similar name comes first")
	for _, request := range f.catalog.Requests() {
		if isNeighborLoad(request) {
			require.Equal(t, "client-managed", request.Header.Get("X-Iceberg-Access-Delegation"))
			require.Equal(t, "refs", request.Query.Get("snapshots"))
		}
	}

	f.catalog.ResetRequests()
	f.runEveryStep(0, f.name())
	require.Zero(t, f.catalog.Count(isNeighborLoad), "a run that deletes nothing searches nothing")
}

func TestNeighbors_LargeMetadataTakesNoMemory(t *testing.T) {
	testenv.Integration(t)
	testenv.RequireLinux(t, "peak memory")
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(), 3, 2)
	f.addNeighbors(4, 22<<20)

	p := f.startBinary(testenv.CompactorBinary(t), f.args("expire", "--older-than", "0s", "--memory", "256MiB")...)
	peak := p.waitPeakRSS(2 * time.Minute)
	require.Zero(t, p.result(time.Second).code)
	require.Equal(t, 4, f.catalog.Count(isNeighborLoad))
	t.Logf("largest resident set: %d MiB", peak>>20)
	require.Less(t, peak, int64(160<<20))
}

func TestNeighbors_RunReusesItsLoads(t *testing.T) {
	t.Parallel()
	f := newIdleLake(t, 3)
	tabletest.AppendFiles(t, f.load(), 1, 2)

	code, output := f.runLikeCron("expire", "--older-than", "0s")
	require.Zero(t, code, output)
	require.Len(t, f.load().Metadata().Snapshots(), 1)
	require.Equal(t, 1, f.catalog.Count(testenv.RequestMatches(http.MethodGet, "/v1/**/"+f.ident[0]+"/tables/t0")))
}
