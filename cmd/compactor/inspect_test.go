package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/inspect"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// fileCounts holds the expected statistics of a table, tallied as its files are created.
type fileCounts struct {
	total      inspect.Data
	partitions map[string]*inspect.Partition
	smallSizes map[string][]int64 // of the files that are worth merging, by partition
}

// createMetadataOnlyTable creates a table whose data files exist only in its manifests. It commits
// them in batches.
func createMetadataOnlyTable(t *testing.T, cat *catalog.Catalog, ident table.Identifier, partitions, files int) fileCounts {
	t.Helper()
	const perCommit, seed, small = 25_000, 20261130, 96 << 20
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, seed))
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	tabletest.Create(storetest.Context(context.Background(), cat.Store()), t, cat.Client(), ident, tabletest.PartitionedSchema(),
		icebergcatalog.WithPartitionSpec(&spec), props("write.target-file-size-bytes", "134217728"))
	tbl, err := cat.LoadTable(context.Background(), ident)
	require.NoError(t, err)

	sum := fileCounts{partitions: map[string]*inspect.Partition{}, smallSizes: map[string][]int64{}}
	for c := range files / perCommit {
		var added []iceberg.DataFile
		for i := range perCommit {
			p := fmt.Sprintf("p%04d", random.IntN(partitions))
			size, rows := 1+random.Int64N(300<<20), 1+random.Int64N(1000)
			b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, fmt.Sprintf("%s/data/p=%s/%d-%d.parquet", tbl.Location(), p, c, i),
				iceberg.ParquetFile, map[int]any{1000: p}, nil, nil, rows, size)
			require.NoError(t, err)
			added = append(added, b.Build())

			partition := sum.partitions["p="+p]
			if partition == nil {
				partition = &inspect.Partition{Name: "p=" + p}
				sum.partitions["p="+p] = partition
			}
			for _, d := range []*int64{&sum.total.Files, &partition.Files} {
				*d++
			}
			sum.total.Bytes, partition.Bytes, sum.total.Rows = sum.total.Bytes+size, partition.Bytes+size, sum.total.Rows+rows
			if size < small {
				sum.total.SmallFiles, partition.SmallFiles = sum.total.SmallFiles+1, partition.SmallFiles+1
				sum.total.SmallBytes, partition.SmallBytes = sum.total.SmallBytes+size, partition.SmallBytes+size
			}
			if size < (128<<20)/4 {
				sum.smallSizes[partition.Name] = append(sum.smallSizes[partition.Name], size)
			} else if size < small {
				sum.total.MediumFiles++
			}
			if size > (128<<20)*180/100 {
				sum.total.LargeFiles++
			}
		}

		tx := tbl.NewTransaction()
		require.NoError(t, tx.AddDataFiles(context.Background(), added, nil, table.WithoutAutoNameMapping()))
		tbl, err = tx.Commit(context.Background())
		require.NoError(t, err)
	}
	return sum
}

// Inspecting 100,000 data files in 5,000 partitions uses bounded memory, and the results match an
// independent count.
func TestInspect_100000Files(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	f := &fixture{t: t, env: map[string]string{}}
	want := createMetadataOnlyTable(t, cat, table.Identifier{"big", "events"}, 5000, 100_000)

	page := filepath.Join(t.TempDir(), "health.html")
	p := f.startBinary(testenv.CompactorBinary(t), "inspect", "--config", config, "-o", "json", "--memory", "256MiB", "--html", page, "big.events")
	peak := p.waitPeakRSS(5 * time.Minute)
	require.Equal(t, 0, p.code, p.stderr)
	t.Logf("peak %d MiB, user time %s", peak>>20, p.cmd.ProcessState.UserTime())
	require.Less(t, peak, int64(256<<20)*13/10)

	var doc inspect.Report
	require.NoError(t, json.Unmarshal([]byte(p.stdout.String()), &doc))
	require.Len(t, doc.Tables, 1)
	h := doc.Tables[0]
	require.Equal(t, want.total, h.Data)
	require.Equal(t, len(want.partitions), h.Partitions.Count)

	worst := slices.SortedFunc(maps.Values(want.partitions), func(a, b *inspect.Partition) int {
		return cmp.Or(cmp.Compare(b.SmallFiles, a.SmallFiles), cmp.Compare(b.Files, a.Files), cmp.Compare(a.Name, b.Name))
	})
	for i, partition := range h.Partitions.Worst {
		worst[i].ScanCost = 1 // Even the small files take far longer to read than to open.
		require.Equal(t, *worst[i], partition)
	}
	require.Len(t, h.Partitions.Worst, 10)

	var files, bytes int64
	for _, b := range h.Sizes {
		files, bytes = files+b.Files, bytes+b.Bytes
	}
	require.Equal(t, []int64{want.total.Files, want.total.Bytes}, []int64{files, bytes}, "the histogram has every file")

	saved := int64(0)
	for _, partition := range want.partitions {
		sizes := slices.Sorted(slices.Values(want.smallSizes[partition.Name]))
		n, total := int64(len(sizes)), int64(0)
		for _, size := range sizes {
			total += size
		}
		for n > 0 && sizes[n-1] > 2*(total-sizes[n-1]) {
			n, total = n-1, total-sizes[n-1]
		}
		if n >= 5 {
			saved += n - (total+128<<20-1)/(128<<20)
		}
	}
	require.Positive(t, saved)
	require.Equal(t, h.Compaction.FilesBefore-saved, h.Compaction.FilesAfter)
	require.Equal(t, 4, h.Snapshots.Count)
	require.True(t, h.Steps[0].Due)
	require.Contains(t, h.Steps[0].Reason, "estimated", "the manifests are not read again for a plan")

	html, err := os.ReadFile(page)
	require.NoError(t, err)
	require.Contains(t, string(html), fmt.Sprintf(`<data data-field="data.bytes" value="%d">`, want.total.Bytes))
	require.Less(t, len(html), 64<<10, "the page size does not grow with the table")
}

// inspect describes a table with deletes before and after maintenance. It needs no PostgreSQL
// connection and writes nothing.
func TestInspect_BeforeAndAfterMaintenance(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	f.writeConfig("advisory", "defaults: {expire: {enabled: true, older_than: 0s}}\n")
	f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://nobody@127.0.0.1:1/none"
	tbl := tabletest.AppendFiles(t, f.create(), 6, 10)
	tbl = tabletest.DeleteWhere(t, tbl, iceberg.LessThan(iceberg.Reference("id"), int64(3)))
	before := f.objects()

	r := f.runOnTable("inspect")
	require.Equal(t, 0, r.code, r.stderr)

	var doc inspect.Report
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
	h := doc.Tables[0]
	require.Equal(t, f.name(), h.Table)
	require.Equal(t, []int64{6, 60, 6}, []int64{h.Data.Files, h.Data.Rows, h.Data.SmallFiles})
	require.Equal(t, int64(3), h.Deletes.Rows)
	require.InDelta(t, 0.05, h.Deletes.Ratio, 1e-9)
	require.Equal(t, len(tabletest.DeleteFilePaths(t, tbl)), int(h.Deletes.PositionFiles+h.Deletes.Vectors))
	require.Equal(t, len(tbl.Metadata().Snapshots()), h.Snapshots.Count)
	committed := time.UnixMilli(tbl.CurrentSnapshot().TimestampMs).UTC()
	require.Equal(t, []inspect.Ref{{Name: "main", Type: "branch", SnapshotID: tbl.CurrentSnapshot().SnapshotID, At: &committed}}, h.Snapshots.Refs)
	require.Equal(t, int64(1), h.Compaction.FilesAfter)
	require.Positive(t, h.Metadata.Bytes)

	due := map[string]bool{}
	for _, v := range h.Steps {
		due[v.Step] = v.Due
	}
	require.Equal(t, map[string]bool{"compact": true, "manifests": false, "statistics": false, "expire": true, "orphans": false}, due)
	require.Equal(t, before, f.objects(), "nothing is written")

	require.NoError(t, json.Unmarshal([]byte(f.runOnTable("inspect", "--where", "id < 10").stdout), &doc))
	require.Equal(t, []int64{1, 10}, []int64{doc.Tables[0].Data.Files, doc.Tables[0].Data.Rows})
	require.Equal(t, 2, f.runOnTable("inspect", "--where", "idd < 10").code)

	f.env["COMPACTOR_CLAIM_POSTGRES"] = f.db.DSN
	require.Equal(t, 0, f.runOnTable("run").code)
	textResult := f.compactor("inspect", "--config", f.config, f.name())
	require.Equal(t, 0, textResult.code, textResult.stderr)
	require.Regexp(t, `data +1 file, .*, 57 rows\n`, textResult.stdout)
	require.Regexp(t, `^`+f.name()+`: healthy\n(.*\n){1,11}$`, textResult.stdout)

	verbose := f.compactor("inspect", "-v", "--config", f.config, f.name()).stdout
	require.Regexp(t, `< 1\.0 MiB +█{20} 1 file, `, verbose)
	require.Regexp(t, `compact +no partition has `, verbose)

	ranking := f.compactor("inspect", "--config", f.config, f.name(), f.ident[0]+".missing")
	require.Equal(t, 1, ranking.code)
	require.Contains(t, ranking.stdout, f.ident[0]+".missing: ")
}
