package gc_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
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

	// An explicit limit applies with the trash too, and the files that are already there do not lower the ratio.
	for i := range 100 {
		f.WriteOrphan(tbl.Location(), fmt.Sprintf("_compactor/trash/run/table/%d.trashed", i), 0)
	}
	_, err = f.Apply(maintenance.OrphanOptions{MaxRatio: 0.5, GracePeriod: time.Hour})
	require.ErrorIs(t, err, outcome.ErrSkipped)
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

// An old version is deleted only from the table's own metadata directory, and only if it is known to be old.
func TestOrphans_KeepsOldMetadataThatMayBeWanted(t *testing.T) {
	t.Parallel()
	var undated string
	f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return listEditingBackend{b, func(o *store.Object) {
			if o.Path == "file://"+undated {
				o.ModTime = time.Time{}
			}
		}}
	}})
	location := f.CreateTable(f.Ident, steptest.WithProps("write.metadata.previous-versions-max", "1")).Location()
	for i := range 5 {
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"n": strconv.Itoa(i)}))
	}
	old := f.StoredVersions()
	undated = old[0]
	require.NoError(t, os.Rename(old[1], f.WriteOrphan(location, "backup/"+filepath.Base(old[1]), 0)))
	require.NoError(t, os.Rename(old[2], f.WriteOrphan(location, "metadata/."+filepath.Base(old[2]), 0)))
	f.AgeAllFiles()
	before := f.AllFiles()

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	f.RequireDeleted(before, old[3])
}

// Only the directories that the operator has named for orphan removal are cleaned.
func TestOrphans_KeepsOldMetadataOutsideListedDirectories(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	elsewhere := "file://" + f.Dir + "/elsewhere"
	location := f.CreateTable(f.Ident, steptest.WithProps("write.metadata.previous-versions-max", "1", table.WriteMetadataPathKey, elsewhere)).Location()
	f.Settings["defaults.expire.locations"] = location + "," + elsewhere
	for i := range 2 {
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"n": strconv.Itoa(i)}))
	}
	oldest := f.StoredVersions()[0]
	f.AgeAllFiles()
	orphan := f.WriteOrphan(location, "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	f.RequireDeleted(before, orphan)

	_, err = f.Apply(maintenance.OrphanOptions{Locations: []string{elsewhere}})
	require.NoError(t, err)
	f.RequireDeleted(before, orphan, oldest)
}

// In format version 1, a snapshot may name its manifests itself, so that no manifest list tells it from the others.
func TestOrphans_KeepsFilesOfSnapshotsWithoutManifestList(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, "1")), 2, 1)
	storage, err := tbl.FS(t.Context())
	require.NoError(t, err)
	var lists []string
	f.EditMetadata(func(meta map[string]any) {
		for i, s := range tbl.Metadata().Snapshots() {
			manifests, err := s.Manifests(storage)
			require.NoError(t, err)
			var paths []string
			for _, m := range manifests {
				paths = append(paths, m.FilePath())
			}
			stored := meta["snapshots"].([]any)[i].(map[string]any)
			stored["manifests"] = paths
			delete(stored, "manifest-list")
			lists = append(lists, strings.TrimPrefix(s.ManifestList, "file://"))
		}
	})
	f.AgeAllFiles()
	before := f.AllFiles()

	_, err = f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	f.RequireDeleted(before, lists...)
}

// If the entry of a data file is lost, the delete file that refers to it is the only sign that its rows are wanted.
func TestOrphans_KeepsDataFileThatADeleteFileRefersTo(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(1).Location()
	target := f.WriteOrphan(location, "data/target.parquet", steptest.TenDays)
	deletes := f.WriteOrphan(location, "data/deletes.parquet", steptest.TenDays)
	orphan := f.WriteOrphan(location, "data/stray.parquet", steptest.TenDays)
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, "file://"+deletes, iceberg.ParquetFile, nil, nil, nil, 1, 5)
	require.NoError(t, err)
	f.CommitUnchecked(nil, b.ReferencedDataFile("file://"+target).Build())
	before := f.AllFiles()

	_, err = f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	f.RequireDeleted(before, orphan)
}

// A catalog's response and the metadata file may each omit what the other has.
func TestOrphans_KeepsFilesThatOnlyOneSourceLists(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(1)
	statistics := func(name string) []any {
		return []any{map[string]any{
			"snapshot-id": tbl.CurrentSnapshot().SnapshotID, "statistics-path": f.WriteOrphan(tbl.Location(), "metadata/"+name, steptest.TenDays),
			"file-size-in-bytes": 5, "file-footer-size-in-bytes": 1, "blob-metadata": []any{},
		}}
	}
	listOnly := func(source string) {
		f.EditMetadata(func(meta map[string]any) {
			meta["statistics"], meta["partition-statistics"] = statistics(source+".puffin"), statistics(source+".parquet")
		})
	}
	listOnly("response")
	incomplete := f.Load()
	stored := tabletest.AppendFiles(t, incomplete, 2, 1)
	listOnly("file")
	response := table.New(f.Ident, incomplete.Metadata(), stored.MetadataLocation(), stored.FS, nil)
	f.AgeAllFiles()
	f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)

	plan := gc.NewOrphans(newOrphansChecker(f), gc.OrphanOptions{OlderThan: gc.MinOrphanAge}, zerolog.Nop())
	require.NoError(t, plan.Find(t.Context(), response))
	require.Equal(t, 1, plan.Remaining())
}
