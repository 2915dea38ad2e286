package gc_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestOrphans_DeletesOnlyOrphans(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(5)
	rows := tabletest.Rows(t, tbl)
	f.AgeAllFiles()

	loc := tbl.Location()
	var orphans []string
	for _, name := range []string{
		"data/stray.parquet", "data/p=a%2Fb/x y.parquet", "data/a+b&c=d.parquet", "data/käse 🧀.parquet", "data/%zz.parquet",
		"metadata/stray.avro", "metadata/snap-1.avro", "data/stray.orc", "data/p=1/stray.PARQUET", "data/deep/er/x.puffin", "metadata/x.stats", "data/a#b?c.parquet",
	} {
		orphans = append(orphans, f.WriteOrphan(loc, name, steptest.TenDays))
	}
	for _, name := range []string{
		"data/_temporary/x.parquet", "data/.hidden", "_SUCCESS", "metadata/v9.metadata.json", "metadata/version-hint.text",
		"metadata/1.gz.metadata.json", "data/not-a-table.metadata.json",
	} {
		f.WriteOrphan(loc, name, steptest.TenDays)
	}
	f.WriteOrphan(loc, "data/young.parquet", 71*time.Hour)
	f.WriteOrphan(strings.TrimSuffix(loc, "/")+"2", "data/neighbour.parquet", steptest.TenDays)
	before := f.AllFiles()

	dry, err := f.Apply(steptest.DryRun(maintenance.OrphanOptions{}, true))
	require.NoError(t, err)
	require.Equal(t, outcome.Planned, dry.Status)
	f.RequireDeleted(before)
	require.Zero(t, f.Claim.Acquired(), "a dry run does not acquire the claim")
	planned := make([]string, 0, len(dry.Orphans.Files))
	for _, file := range dry.Orphans.Files {
		planned = append(planned, strings.TrimPrefix(file.Path, "file://"))
		require.EqualValues(t, len("stray"), file.Bytes)
	}
	require.ElementsMatch(t, orphans, planned)
	require.Equal(t, result.OrphansKept{TooRecent: 1, Hidden: 3, Metadata: 4}, dry.Orphans.Kept)

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	f.RequireDeleted(before, orphans...)
	require.Equal(t, len(orphans), rep.Orphans.Deleted)
	require.EqualValues(t, len(orphans)*len("stray"), rep.Orphans.Bytes)
	require.Equal(t, 1, f.Claim.Acquired())
	require.Zero(t, f.Catalog.Commits, "no commit")
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))

	again, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, again.Status)
	require.Equal(t, 1, f.Claim.Acquired(), "the claim is not acquired when there are no orphans")
}

// Statistics files and the files of older snapshots count as referenced.
func TestOrphans_KeepsFilesOfAllSnapshots(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(5)

	before, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.NotNil(t, before.SnapshotAfter)

	stats := f.WriteOrphan(f.Load().Location(), "metadata/stats.puffin", steptest.TenDays)
	_, _, err = f.Catalog.Catalog.CommitTable(context.Background(), f.Ident, nil, []table.Update{
		table.NewSetStatisticsUpdate(table.StatisticsFile{
			SnapshotID: *before.SnapshotAfter, StatisticsPath: "file://" + stats, FileSizeInBytes: 5, FileFooterSizeInBytes: 1,
		}),
	})
	require.NoError(t, err)
	f.AgeAllFiles()
	files := f.AllFiles()

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	f.RequireDeleted(files)
}

// If most files in a directory look like orphans, a misconfiguration is the likelier cause.
func TestOrphans_RatioLimit(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	for i := range 99 {
		f.WriteOrphan(tbl.Location(), fmt.Sprintf("data/stray-%04d.parquet", i), steptest.TenDays)
	}

	rep, err := f.Apply(steptest.DryRun(maintenance.OrphanOptions{}, true))
	require.NoError(t, err, "the limit does not apply below 100 orphans")
	require.Equal(t, 99, rep.Orphans.Found)

	f.WriteOrphan(tbl.Location(), "data/stray-last.parquet", steptest.TenDays)
	before := f.AllFiles()

	rep, err = f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "exceeds the ratio limit")
	f.RequireDeleted(before)

	rep, err = f.Apply(maintenance.OrphanOptions{MaxRatio: 0.99})
	require.NoError(t, err)
	require.Equal(t, 100, rep.Orphans.Deleted)
}

// The ratio is computed per directory, even if one directory's name is a prefix of another's.
func TestOrphans_RatioLimitPerDirectory(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(200)
	other := tbl.Location() + "-data"
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: other}))
	for i := range 100 {
		f.WriteOrphan(other, fmt.Sprintf("of-others-%04d.parquet", i), steptest.TenDays)
	}
	before := f.AllFiles()

	rep, err := f.Apply(maintenance.OrphanOptions{Locations: []string{other}})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "100 of 100 files in "+other)
	f.RequireDeleted(before)
}

// A table can have many old metadata files, so only the beginning of each is read.
func TestOrphans_ReadsOnlyPrefixOfOldMetadata(t *testing.T) {
	var opened []string
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Open {
			opened = append(opened, c.Path)
		}
		return storetest.Fault{}
	}).Wrap})
	tbl := f.CreateWithFiles(3)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"owner": "somebody"}))
	current := f.Load()
	opened = nil
	_, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	for _, path := range opened {
		if strings.HasSuffix(path, ".metadata.json") {
			require.Equal(t, current.MetadataLocation(), path)
		}
	}
	require.NotEmpty(t, opened)
	require.FileExists(t, strings.TrimPrefix(tbl.MetadataLocation(), "file://"))
}

// The step is skipped if the file list exceeds the memory budget.
func TestOrphans_MemoryBudget(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	for i := range 50 {
		f.WriteOrphan(tbl.Location(), fmt.Sprintf("data/stray-%04d.parquet", i), steptest.TenDays)
	}

	rep, err := f.Apply(steptest.Tuned(maintenance.OrphanOptions{}, func(o *gc.OrphanOptions) { o.Memory = 4000 }))
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "memory budget")
}

func TestOrphans_KeepsOtherKindsOfFile(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(2).Location()
	orphan := f.WriteOrphan(location, "data/stray.parquet", steptest.TenDays)
	var others []string
	for _, name := range []string{"README", "checkpoint/offsets/0", "checkpoint/metadata", "data/notes.csv", "exports/2026.parquet"} {
		others = append(others, f.WriteOrphan(location, name, steptest.TenDays))
	}
	before := f.AllFiles()

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	f.RequireDeleted(before, orphan)
	require.Equal(t, len(others), rep.Orphans.Kept.OtherFiles)
	require.Contains(t, rep.Reason, "kept 5 files that Iceberg does not write, such as "+location+"/README")

	_, err = f.Apply(maintenance.OrphanOptions{IncludeOtherFiles: true})
	require.NoError(t, err)
	f.RequireDeleted(before, append(others, orphan)...)
}

func TestOrphans_DeletesOldMetadata(t *testing.T) {
	for name, c := range map[string]struct {
		codec        string
		commits, gap int
	}{
		"above the ratio limit": {codec: "none", commits: 110},
		"gzip":                  {codec: "gzip", commits: 10},
		"gap in the history":    {codec: "none", commits: 20, gap: 8},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateTable(f.Ident, steptest.WithProps("write.metadata.previous-versions-max", "3", table.MetadataCompressionKey, c.codec))
			rows := tabletest.Rows(t, tabletest.AppendFiles(t, tbl, 2, 2))
			for i := range c.commits {
				f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"n": strconv.Itoa(i)}))
			}
			for _, p := range f.StoredVersions()[5 : 5+c.gap] {
				require.NoError(t, os.Remove(p))
			}
			f.AgeAllFiles()
			recent := f.StoredVersions()[1]
			f.SetAge(recent, time.Hour)

			_, err := f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			require.Len(t, f.LoggedVersions(), 4)
			require.ElementsMatch(t, append(f.LoggedVersions(), recent), f.StoredVersions())
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

func TestOrphans_DryRunAboveRatioLimitListsFiles(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	for i := range 100 {
		f.WriteOrphan(tbl.Location(), fmt.Sprintf("data/stray-%d.parquet", i), steptest.TenDays)
	}
	before := f.AllFiles()

	rep, err := f.Apply(steptest.DryRun(maintenance.OrphanOptions{}, true))
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Len(t, rep.Orphans.Files, 100)
	require.Contains(t, rep.Reason, "--max-orphan-ratio")
	require.NotRegexp(t, "dry.run", rep.Reason)
	f.RequireDeleted(before)
}

func TestOrphans_DeletesUnfinishedLocalWrites(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	files, err := tableio.Open(t.Context(), tbl)
	require.NoError(t, err)
	startWrite := func(name string) string {
		w, err := files.CreateWriter(tbl.Location() + "/data/" + name)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, w.Abort()) })
		all := f.Files()
		return all[slices.IndexFunc(all, func(p string) bool { return strings.Contains(p, name) })]
	}
	abandoned := startWrite("abandoned.parquet")
	f.AgeAllFiles()
	startWrite("active.parquet")
	f.WriteOrphan(tbl.Location(), "data/.download.part", steptest.TenDays)
	before := f.AllFiles()

	_, err = f.Apply(steptest.DryRun(maintenance.OrphanOptions{}, true))
	require.NoError(t, err)
	f.RequireDeleted(before)
	f.TrashOrphans()
	f.RequireDeleted(before, abandoned)
}
