//go:build bench

package main

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

const (
	benchRuns      = 3
	benchSnapshots = 100  // snapshots before expiration
	benchRetained  = 10   // snapshots after expiration
	benchLive      = 1000 // live files in the orphan benchmark
	benchOrphans   = 2000 // orphan files in the orphan benchmark
)

// benchEngine is an implementation of a maintenance step. Its run covers everything from opening
// the catalog to the last delete.
type benchEngine struct {
	name string
	run  func(f *fixture)
}

// measurement is the result of one run of a benchEngine.
type measurement struct {
	elapsed  time.Duration
	requests map[string]int
	deleted  int
}

// TestBenchMaintenance compares expiration and orphan removal with their iceberg-go equivalents.
// Runs alternate between the two, each on a new table of the same shape. The test prints medians
// and makes no assertions about them.
func TestBenchMaintenance(t *testing.T) {
	expiration := []benchEngine{{"compactor", func(f *fixture) {
		r := f.runOnTable("expire", "--use-trash=false", "--older-than", "0s", "--retain-last", fmt.Sprint(benchRetained))
		require.Equal(f.t, 0, r.code, r.stdout+r.stderr)
	}}, {"iceberg-go", func(f *fixture) {
		tbl := f.loadThroughProxies()
		tx := tbl.NewTransaction()
		require.NoError(f.t, tx.ExpireSnapshots(table.WithOlderThan(0), table.WithRetainLast(benchRetained)))
		_, err := tx.Commit(context.Background())
		require.NoError(f.t, err)
	}}}

	orphans := []benchEngine{{"compactor", func(f *fixture) {
		r := f.runOnTable("orphans", "--max-orphan-ratio", "1", "--grace-period", "0")
		require.Equal(f.t, 0, r.code, r.stdout+r.stderr)
	}}, {"iceberg-go", func(f *fixture) {
		tbl := withWalkDir(f.loadThroughProxies())
		_, err := tbl.DeleteOrphanFiles(context.Background(), table.WithFilesOlderThan(72*time.Hour))
		require.NoError(f.t, err)
	}}}

	for _, latency := range []time.Duration{0, 20 * time.Millisecond} {
		compareEngines(t, "expire", latency, expiration, createManySnapshots)
		compareEngines(t, "orphans", latency, orphans, createManyOrphans)
	}
}

// createManySnapshots creates a table in which all but the last benchRetained snapshots reference
// files that a compaction has replaced.
func createManySnapshots(f *fixture) {
	appendMany(f.t, f.create(), benchSnapshots-benchRetained)
	require.Equal(f.t, 0, f.compact("--min-input-files", "2", "--max-hold", "0").code)
	appendMany(f.t, f.load(), benchRetained-1)
}

func createManyOrphans(f *fixture) {
	tbl := tabletest.AppendFiles(f.t, f.create(), 3, 3)
	var live, orphans []string
	for n := range benchLive {
		live = append(live, fmt.Sprintf("%s/data/live-%05d.parquet", tbl.Location(), n))
	}
	for n := range benchOrphans {
		orphans = append(orphans, fmt.Sprintf("%s/data/stray-%05d.parquet", tbl.Location(), n))
	}

	f.putObjects(slices.Concat(live, orphans)...)
	f.commitPaths(live...)
}

func compareEngines(t *testing.T, step string, latency time.Duration, engines []benchEngine, prepare func(*fixture)) {
	t.Helper()
	runs := map[string][]measurement{}
	for range benchRuns {
		for _, e := range engines {
			t.Run(step, func(t *testing.T) {
				f := newFixture(t)
				prepare(f)
				runs[e.name] = append(runs[e.name], f.measure(latency, e))
			})
		}
	}

	for _, e := range engines {
		fmt.Printf("%-8s %5s per request  %-10s %s\n", step, latency, e.name, summarizeRuns(runs[e.name], runs[engines[0].name]))
	}
}

// measure runs e with latency added to every object store request. Listings report every object as
// ten days old.
func (f *fixture) measure(latency time.Duration, e benchEngine) measurement {
	f.t.Helper()
	live, before := tabletest.Files(f.t, f.load()), f.objects()
	if latency > 0 {
		f.s3.Handle(testenv.Rule{Match: isList, Action: testenv.Delay(latency, backdateListing())})
		f.s3.Handle(testenv.Rule{Action: testenv.Delay(latency)})
	} else {
		f.backdateObjects()
	}

	f.s3.ResetRequests()
	started := time.Now()
	e.run(f)
	m := measurement{elapsed: time.Since(started), requests: map[string]int{}}
	for _, req := range f.s3.Requests() {
		m.requests[requestKind(req)]++
	}
	m.deleted = len(f.deletedSince(before))

	require.Positive(f.t, m.deleted)
	require.Equal(f.t, live, tabletest.Files(f.t, f.load()))
	require.Subset(f.t, f.objects(), live, "live files must not be deleted")
	return m
}

func requestKind(req testenv.Request) string {
	switch {
	case req.Method == http.MethodGet && req.Query.Has("list-type"):
		return "list"
	case req.Method == http.MethodPost && req.Query.Has("delete"), req.Method == http.MethodDelete:
		return "delete"
	default:
		return strings.ToLower(req.Method)
	}
}

// summarizeRuns formats the median run and the median of the pairwise time ratios to base.
func summarizeRuns(runs, base []measurement) string {
	ratios := make([]float64, len(runs))
	for i, r := range runs {
		ratios[i] = r.elapsed.Seconds() / base[i].elapsed.Seconds()
	}
	slices.Sort(ratios)

	sorted := slices.SortedFunc(slices.Values(runs), func(a, b measurement) int { return int(a.elapsed - b.elapsed) })
	median := sorted[len(sorted)/2]
	var kinds []string
	for _, k := range []string{"get", "head", "list", "put", "delete"} {
		if n := median.requests[k]; n > 0 {
			kinds = append(kinds, fmt.Sprintf("%d %s", n, k))
		}
	}

	return fmt.Sprintf("median %6.2f s (%.2f to %.2f), ratio %5.2f; %d objects deleted; requests: %s", median.elapsed.Seconds(),
		sorted[0].elapsed.Seconds(), sorted[len(sorted)-1].elapsed.Seconds(), ratios[len(ratios)/2], median.deleted, strings.Join(kinds, ", "))
}

// loadThroughProxies loads the table through the same proxies that compactor uses.
func (f *fixture) loadThroughProxies() *table.Table {
	f.t.Helper()
	tbl, err := f.openCatalogWithS3(f.catalog.URL, f.s3.URL).LoadTable(context.Background(), f.ident)
	require.NoError(f.t, err)
	return tbl
}

// withWalkDir adds the listing that iceberg-go's orphan removal needs.
func withWalkDir(tbl *table.Table) *table.Table {
	return table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (iceio.IO, error) {
		files, err := tableio.Open(ctx, tbl)
		return walkableFS{files}, err
	}, nil)
}

type walkableFS struct{ *store.FS }

func (f walkableFS) WalkDir(root string, visit fs.WalkDirFunc) error {
	for o, err := range f.List(context.Background(), root) {
		if err := visit(o.Path, fs.FileInfoToDirEntry(o.FileInfo()), err); err != nil {
			return err
		}
	}
	return nil
}
