package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// orphanDoc holds the fields of the orphans step's JSON report that tests check.
type orphanDoc struct {
	Status  string          `json:"status"`
	Reason  string          `json:"reason"`
	Orphans *result.Orphans `json:"orphans"`
	Failed  []planner.Skip  `json:"failed"`
}

func (e execution) orphanStep(t *testing.T) orphanDoc {
	t.Helper()
	var doc struct {
		Tables []struct {
			Steps []orphanDoc `json:"steps"`
		} `json:"tables"`
	}
	require.NoError(t, json.Unmarshal([]byte(e.stdout), &doc), "stdout: %s\nstderr: %s", e.stdout, e.stderr)
	require.Len(t, doc.Tables, 1)
	require.Len(t, doc.Tables[0].Steps, 1)
	return doc.Tables[0].Steps[0]
}

var lastModified = regexp.MustCompile(`<LastModified>[^<]*</LastModified>`)

func backdateListing() testenv.Action {
	old := []byte("<LastModified>" + time.Now().Add(-240*time.Hour).UTC().Format("2006-01-02T15:04:05.000Z") + "</LastModified>")
	return testenv.RewriteResponse(func(status int, h http.Header, body []byte) (int, []byte) {
		h.Del("Content-Length")
		return status, lastModified.ReplaceAll(body, old)
	})
}

func isList(r *http.Request) bool {
	return r.Method == http.MethodGet && r.URL.Query().Has("list-type")
}

// putConcurrency is the number of concurrent uploads in putObjects.
const putConcurrency = 32

// commitPaths commits data files with the given paths. Their content is never read.
func (f *fixture) commitPaths(paths ...string) *table.Table {
	f.t.Helper()
	tbl := f.load()
	files := make([]iceberg.DataFile, 0, len(paths))
	for _, p := range paths {
		b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, p, iceberg.ParquetFile, nil, nil, nil, 1, 7)
		require.NoError(f.t, err)
		files = append(files, b.Build())
	}

	tx := tbl.NewTransaction()
	require.NoError(f.t, tx.AddDataFiles(context.Background(), files, nil, table.WithoutAutoNameMapping()))
	next, err := tx.Commit(context.Background())
	require.NoError(f.t, err)
	return next
}

// trickyName returns the nth file name of a series known to cause bugs in S3 clients, listings and
// XML encoding.
func trickyName(n int) string {
	kinds := []string{
		"plain-%05d.parquet", "with space %05d.parquet", "p=a%%2Fb/esc-%05d.parquet", "käse 🧀 %05d.parquet", "plus+%05d&x=y.parquet",
		"a'b\"c<d>-%05d.parquet", "hash#%05d?q.parquet", "p=__HIVE_DEFAULT_PARTITION__/%05d.parquet", "deep/er/and/deeper/%05d.parquet",
		"0110/1001/0101/11110000-%05d.parquet", "%%zz-%05d.parquet", "semi;colon,%05d@x.parquet", "UPPER/Case-%05d.parquet", "dots..%05d...parquet",
	}
	return fmt.Sprintf(kinds[n%len(kinds)], n)
}

// Among thousands of objects, exactly the orphans are deleted, in batches of 1,000.
func TestOrphans_ManyObjects(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 3, 3)
	var live, orphans []string
	objects := 4_000
	if testenv.FullSweeps {
		objects = 20_000
	}
	for n := range objects {
		p := tbl.Location() + "/data/" + trickyName(n)
		if n/14%2 == 0 {
			live = append(live, p)
		} else {
			orphans = append(orphans, p)
		}
	}
	orphans = orphans[:objects/2-14]
	f.putObjects(slices.Concat(live, orphans)...)
	tbl = f.commitPaths(live...)

	kept := []string{
		tbl.Location() + "/data/_temporary/0/part.parquet", tbl.Location() + "/data/.hidden.parquet",
		tbl.Location() + "/metadata/v7.metadata.json", tbl.Location() + "/metadata/version-hint.text",
	}
	f.putObjects(kept...)
	f.backdateObjects()
	before := f.objects()
	require.Greater(t, len(before), objects-30)

	dsn := f.env["COMPACTOR_CLAIM_POSTGRES"]
	f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://nobody@127.0.0.1:1/none"
	dry := f.orphans("--dry-run")
	require.Equal(t, 0, dry.code, dry.stderr)
	planned := []string{}
	for _, file := range dry.orphanStep(t).Orphans.Files {
		planned = append(planned, file.Path)
	}
	slices.Sort(orphans)
	require.Equal(t, orphans, planned, "a dry run without PostgreSQL lists exactly the orphans")
	require.Equal(t, before, f.objects(), "a dry run deletes nothing")

	f.env["COMPACTOR_CLAIM_POSTGRES"] = dsn
	f.s3.ResetRequests()
	r := f.orphans("--max-hold", "0")
	require.Equal(t, 0, r.code, r.stderr)
	require.Len(t, f.trash(), len(orphans))
	require.Equal(t, len(orphans), r.orphanStep(t).Orphans.Deleted)
	want := slices.DeleteFunc(before, func(p string) bool { _, found := slices.BinarySearch(orphans, p); return found })
	require.Equal(t, want, f.objectsOutsideTrash())

	deletes := f.s3.Count(func(r testenv.Request) bool {
		return (r.Method == "POST" && r.Query.Has("delete")) || r.Method == "DELETE"
	})
	require.LessOrEqual(t, deletes, objects/2/1000+1, "each request deletes 1,000 objects, and one tests the trash")
	require.Zero(t, f.commitCount())
	require.True(t, f.isClaimFree())
	require.Equal(t, "nothing-to-do", f.orphans().orphanStep(t).Status)
}

// The schemes s3, s3a and s3n are equivalent. A file that the table references through another
// scheme or authority is reported and never treated as an orphan.
func TestOrphans_SchemesAndSlashes(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	t.Run("equivalent schemes", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t)
		tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
		data := tbl.Location() + "/data/"
		// Some stores collapse repeated slashes, so a key can differ from the path in the manifest.
		f.putObjects(data+"a.parquet", data+"n.parquet", data+"double/slash.parquet", data+"stray.parquet", data+"stray/double.parquet")
		f.commitPaths("s3a"+strings.TrimPrefix(data, "s3")+"a.parquet", "s3n"+strings.TrimPrefix(data, "s3")+"n.parquet", data+"/double//slash.parquet")
		f.backdateObjects()
		before := f.objects()

		r := f.orphans()
		require.Equal(t, 0, r.code, r.stdout+r.stderr)

		remaining := f.objects()
		var deleted []string
		for _, p := range before {
			if !slices.Contains(remaining, p) {
				deleted = append(deleted, p)
			}
		}
		require.Len(t, deleted, 2, "exactly the two orphans are deleted: %v", deleted)
		for _, p := range deleted {
			require.Contains(t, p, "stray")
		}
		require.Equal(t, "nothing-to-do", f.orphans().orphanStep(t).Status)
	})

	for name, aliasFor := range map[string]func(f *fixture, key string) string{
		"another bucket":            func(_ *fixture, key string) string { return "s3://alias/" + key },
		"another scheme":            func(f *fixture, key string) string { return "gs://" + f.lake.Bucket + "/" + key },
		"the endpoint in the path":  func(f *fixture, key string) string { return f.lake.S3Endpoint + "/" + f.lake.Bucket + "/" + key },
		"the bucket in a host name": func(f *fixture, key string) string { return "https://" + f.lake.Bucket + ".s3.amazonaws.com/" + key },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
			p := tbl.Location() + "/data/live under another name.parquet"
			f.putObjects(p, tbl.Location()+"/data/stray.parquet")
			alias := aliasFor(f, strings.TrimPrefix(p, "s3://"+f.lake.Bucket+"/"))
			f.commitPaths(alias)
			f.backdateObjects()
			before := f.objects()

			r := f.orphans()
			require.Equal(t, 3, r.code, r.stdout+r.stderr)
			require.Contains(t, r.orphanStep(t).Reason, p, "the reason identifies the file")
			require.Equal(t, before, f.objects(), "nothing is deleted")
		})
	}
}

// If the catalog disables deletes, the step is skipped unless the operator overrides that setting.
func TestOrphans_DeleteDisabledByCatalog(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
	orphan := tbl.Location() + "/data/stray.parquet"
	f.putObjects(orphan)
	f.backdateObjects()
	f.injectCatalogConfig("s3.delete-enabled", "false")

	for _, flags := range [][]string{nil, {"--dry-run"}} {
		r := f.orphans(flags...)
		require.Equal(t, 3, r.code, r.stdout+r.stderr)
		require.Contains(t, r.orphanStep(t).Reason, "s3.delete-enabled=false")
		require.Contains(t, f.objects(), orphan)
	}

	require.Equal(t, "skipped deletes-disabled", f.runEveryStep(0, f.name())["orphans"])
	require.Contains(t, f.objects(), orphan)

	r := f.orphans("--override-delete-disabled", "true")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.NotContains(t, f.objects(), orphan)
}

// An age below the minimum requires a flag that acknowledges the risk.
func TestOrphans_MinimumAge(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
	orphan := tbl.Location() + "/data/in flight.parquet"
	f.putObjects(orphan)

	for _, age := range []string{"0", "1h", "23h59m"} {
		r := f.orphans("--older-than", age)
		require.Equal(t, 2, r.code, r.stdout+r.stderr)
		require.Contains(t, r.stderr, riskFlag)
		require.Contains(t, f.objects(), orphan)
	}

	r := f.orphans("--older-than", "72h")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, 1, r.orphanStep(t).Orphans.Kept.TooRecent)
	require.Contains(t, f.objects(), orphan)

	r = f.orphans("--older-than", "0", "--"+riskFlag)
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.NotContains(t, f.objects(), orphan)
	require.Len(t, tabletest.Rows(t, f.load()), 4)
}

// Deletion waits for the claim. A timeout reports the holder.
func TestOrphans_DeletesUnderClaim(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
	orphan := tbl.Location() + "/data/stray.parquet"
	f.putObjects(orphan)
	f.backdateObjects()
	held, err := f.openClaimer().Acquire(context.Background(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	r := f.orphans("--claim-timeout", "1s")
	require.Equal(t, 10, r.code, r.stdout+r.stderr)
	require.Contains(t, r.orphanStep(t).Reason, "writer@test")
	require.Contains(t, f.objects(), orphan)

	p := f.start("remove-orphan-files", "--config", f.config, "--output", "json", f.name())
	f.waitQueued()
	require.Contains(t, f.objects(), orphan)

	require.NoError(t, held.Release(context.Background()))
	require.Equal(t, 0, p.wait(time.Minute), p.stderr.String())
	require.NotContains(t, f.objects(), orphan)
}
