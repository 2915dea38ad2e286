package gc_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/step/expire"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// If the metadata log no longer includes the loaded version, the intervening commits are unknown,
// so no file may be deleted.
func TestExpire_KeepsFilesWhenHistoryIsUnknown(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(4)
	files := f.Files()
	f.Catalog.AfterCommit = func() {
		for i := range 3 {
			tbl := f.Load()
			tx := tbl.NewTransaction()
			require.NoError(t, tx.SetProperties(iceberg.Properties{"write.metadata.previous-versions-max": "1", "n": fmt.Sprint(i)}))
			_, err := tx.Commit(context.Background())
			require.NoError(t, err)
		}
	}

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Contains(t, rep.Reason, "no file was deleted")
	require.Subset(t, f.Files(), files)
	require.Len(t, f.Load().Metadata().Snapshots(), 1)
}

// The object store rejects three deletes. The step deletes the other data files and reports the
// failures, and the next run finishes the cleanup.
func TestExpire_ResumesAfterFailedDeletes(t *testing.T) {
	var armed atomic.Bool
	var attempts atomic.Int64
	faults := storetest.New(func(c storetest.Call) storetest.Fault {
		if armed.Load() && c.Op == storetest.Delete && strings.HasSuffix(c.Path, ".parquet") && attempts.Add(1) <= 3 {
			return storetest.Fault{Err: storetest.ErrInjected}
		}
		return storetest.Fault{}
	})
	f := steptest.New(t, steptest.Options{Wrap: faults.Wrap})
	tbl := f.CreateExpirable(11)
	rows := tabletest.Rows(t, tbl)
	armed.Store(true)

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, outcome.Partial, rep.Status)
	first := rep.Expire.Files
	require.Equal(t, 7, first.Deleted)
	require.Equal(t, 3, first.Failed)
	require.Equal(t, first.Planned, first.Deleted+first.Failed+first.Left)
	require.Len(t, first.Failures, first.Failed)

	armed.Store(false)
	rep, err = f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, 10, rep.Expire.Resumed)
	require.Equal(t, f.ReachableFiles(), f.Files())
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// The batch size does not affect which files are deleted.
func TestExpire_SmallBatches(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateExpirable(9)
	rows := tabletest.Rows(t, tbl)

	rep, err := f.Apply(steptest.Tuned(maintenance.ExpireOptions{}, func(o *expire.Options) { o.Cleanup.Batch = 1 }))
	require.NoError(t, err)
	require.Equal(t, 8, rep.Expire.Files.ContentFiles)
	require.Equal(t, f.ReachableFiles(), f.Files())
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestExpire_CanceledWhileDeleting(t *testing.T) {
	ctx, stop := context.WithCancelCause(context.Background())
	faults := storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Delete {
			stop(errors.New("terminated"))
		}
		return storetest.Fault{}
	})
	f := steptest.New(t, steptest.Options{Wrap: faults.Wrap})
	f.CreateExpirable(4)
	tbl, err := f.Catalog.LoadTable(context.Background(), f.Ident)
	require.NoError(t, err)

	rep, err := f.WithContext(ctx).From(tbl).Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrStopped)
	require.Equal(t, outcome.Stopped, rep.Status)
	require.Contains(t, rep.Reason, "terminated")
	require.NotContains(t, rep.Reason, "\n")
	require.Subset(t, f.Files(), f.ReachableFiles())
	_, err = f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

// A file is live if a retained manifest lists it as existing, even though the manifest that added
// it is unreachable.
func TestExpire_KeepsFilesOfMergedManifests(t *testing.T) {
	for _, batch := range []int64{0, 1} {
		f := steptest.New(t, steptest.Options{})
		rows := f.CreateWithSnapshots(5)
		_, err := f.Apply(maintenance.ManifestsOptions{})
		require.NoError(t, err)

		rep, err := f.Apply(steptest.Tuned(maintenance.ExpireOptions{}, func(o *expire.Options) { o.Cleanup.Batch = batch }))
		require.NoError(t, err)
		require.Equal(t, 5, rep.Expire.Files.Manifests, "the manifests that were merged")
		require.Zero(t, rep.Expire.Files.ContentFiles)
		require.Equal(t, f.ReachableFiles(), f.Files())
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}

// A live file is kept even if an unreachable manifest lists it under a different form of its URI.
func TestExpire_KeepsFileWithEquivalentURI(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := f.CreateWithSnapshots(1)
	ctx, tbl := context.Background(), f.Load()
	path := tabletest.Files(t, tbl)[0]
	other := "file:" + strings.TrimPrefix(path, "file://")
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, other, iceberg.ParquetFile, nil, nil, nil, 3,
		steptest.CurrentFiles(t, tbl)[0].FileSizeBytes())
	require.NoError(t, err)

	tx := tbl.NewTransaction()
	require.NoError(t, tx.ReplaceDataFilesWithDataFiles(ctx, steptest.CurrentFiles(t, tbl), []iceberg.DataFile{b.Build()}, nil))
	_, err = tx.Commit(ctx)
	require.NoError(t, err)
	_, err = f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Len(t, f.Load().Metadata().Snapshots(), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// createWithImportedFiles creates a table and imports one data file from each directory, as
// add_files does. It then compacts the table, so that only old snapshots reference the imported
// files, and returns their paths.
func createWithImportedFiles(f *steptest.Fixture, dirs ...string) (outside []string) {
	f.T.Helper()
	ctx, tbl := context.Background(), f.CreateWithFiles(2)
	raw, err := os.ReadFile(strings.TrimPrefix(tabletest.Files(f.T, tbl)[0], "file://"))
	require.NoError(f.T, err)

	var names []string
	for _, dir := range dirs {
		path := f.WriteOrphan(f.Dir, filepath.Clean(dir)+"/f.parquet", 0)
		require.NoError(f.T, os.WriteFile(path, raw, 0o600))
		outside, names = append(outside, path), append(names, "file://"+f.Dir+"/"+dir+"/f.parquet")
	}

	tx := tbl.NewTransaction()
	require.NoError(f.T, tx.AddFiles(ctx, names, nil, false))
	_, err = tx.Commit(ctx)
	require.NoError(f.T, err)
	_, err = f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(f.T, err)
	return outside
}

// Files outside the table's directories may belong to someone else. Expiration keeps them unless the
// operator specifies their directory.
func TestExpire_KeepsExternalFiles(t *testing.T) {
	const sibling = "warehouse/ns.db/other"
	for name, c := range map[string]struct {
		locations []string
		property  string
		kept      []int // indexes of the imported files that must be kept
	}{
		"no locations":           {kept: []int{0, 1, 2}},
		"location from options":  {locations: []string{"/landing"}, kept: []int{1, 2}},
		"location from property": {property: "/landing", kept: []int{0, 1, 2}},
		"partial path match":     {locations: []string{"/land", "/landing/f"}, kept: []int{0, 1, 2}},
		"all locations":          {locations: []string{"/landing", "/landing-2", "/warehouse"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			outside := createWithImportedFiles(f, "landing", "landing-2", sibling)
			if c.property != "" {
				f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: "file://" + f.Dir + c.property}))
			}
			o := maintenance.ExpireOptions{}
			for _, l := range c.locations {
				o.Locations = append(o.Locations, "file://"+f.Dir+l)
			}
			rows := tabletest.Rows(t, f.Load())

			dry, err := f.Apply(steptest.DryRun(o, true))
			require.NoError(t, err)

			rep, err := f.Apply(o)
			if c.property != "" {
				require.ErrorContains(t, err, `{locations: "file://`+f.Dir+c.property+`"}`, "only the write path needs the operator")
			} else {
				require.NoError(t, err)
			}

			files := rep.Expire.Files
			for i, path := range outside {
				if slices.Contains(c.kept, i) {
					require.FileExists(t, path)
				} else {
					require.NoFileExists(t, path)
				}
			}
			require.Equal(t, []int{len(c.kept), len(c.kept)}, []int{dry.Expire.Files.Outside, files.Outside})
			require.Len(t, files.OutsidePaths, len(c.kept))
			require.Equal(t, len(c.kept) > 0, strings.Contains(rep.Reason, "expire.locations"), rep.Reason)
			require.Equal(t, 5-len(c.kept), files.ContentFiles)
			require.Equal(t, files.Planned, files.Deleted)
			require.Equal(t, dry.Expire.Files.Planned, files.Planned)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// Files in a table's previous location are kept. They do not cause a completed expiration to
// resume.
func TestExpire_AfterLocationChange(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(4)
	f.CommitUpdates(table.NewSetLocationUpdate("file://" + f.Dir + "/warehouse/moved"))
	files := f.Files()

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 3)
	require.Positive(t, rep.Expire.Files.Outside)

	for _, dry := range []bool{true, false} {
		rep, err = f.Apply(steptest.DryRun(maintenance.ExpireOptions{}, dry))
		require.NoError(t, err)
		require.Equal(t, outcome.NothingToDo, rep.Status, rep.Reason)
	}
	require.ElementsMatch(t, append(files, cleanupRecord(f)), f.Files())
}

// The files of a tagged snapshot are kept even if the catalog omits the snapshot from its response
// after the commit.
func TestExpire_IncompleteCatalogResponse(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateExpirable(4)
	old := tbl.Metadata().Snapshots()[1]
	_, _, err := f.OpenCatalog(nil).CommitTable(context.Background(), f.Ident, nil,
		[]table.Update{table.NewSetSnapshotRefUpdate("v1", old.SnapshotID, table.TagRef, 0, 0, 0)})
	require.NoError(t, err)

	f.Catalog.AfterCommit = func() {
		f.Catalog.AfterLoad = func(full *table.Table) *table.Table {
			part, err := manifest.ModifiedMetadata(full, func(b *table.MetadataBuilder) error {
				return errors.Join(b.RemoveSnapshotRef("v1"), b.RemoveSnapshots([]int64{old.SnapshotID}, false))
			})
			require.NoError(t, err)
			return table.New(full.Identifier(), part, full.MetadataLocation(), full.FS, nil)
		}
	}

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Positive(t, rep.Expire.Files.Deleted)
	require.Equal(t, f.ReachableFiles(), f.Files(), "the tagged snapshot's files are kept")
}

// newFailingFixture returns a fixture whose store fails the selected calls with storetest.ErrInjected.
func newFailingFixture(t *testing.T, fails func(storetest.Call) bool) *steptest.Fixture {
	t.Helper()
	return steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if fails(c) {
			return storetest.Fault{Err: storetest.ErrInjected}
		}
		return storetest.Fault{}
	}).Wrap})
}

// newOwnerOf returns the ownership checker of f's table, for tests that call package gc directly.
func newOwnerOf(f *steptest.Fixture) *ownership.Checker {
	return ownership.NewChecker(ownership.Options{Catalog: f.Catalog}, func(ctx context.Context) (*table.Table, error) {
		return f.Catalog.LoadTable(ctx, f.Ident)
	})
}

// withDeletesDisabled returns tbl as loaded from a catalog that sets s3.delete-enabled=false.
func withDeletesDisabled(f *steptest.Fixture, tbl *table.Table) *table.Table {
	return table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (icebergio.IO, error) {
		return f.Catalog.Store().FS(ctx, map[string]string{store.PropDeleteEnabled: "false"}), nil
	}, nil)
}

// dataFilesAt describes existing local files as data files, whatever they contain.
func dataFilesAt(t *testing.T, paths ...string) (files []iceberg.DataFile) {
	t.Helper()
	for _, path := range paths {
		info, err := os.Stat(path)
		require.NoError(t, err)
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile, nil, nil, nil, 1, info.Size())
		require.NoError(t, err)
		files = append(files, b.Build())
	}
	return files
}

// Only the catalog may delete files, including those that an earlier run has left.
func TestExpire_DeletesNothingIfTheCatalogForbidsIt(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(3)
	expireWithoutSweep(f, 2)
	before := f.AllFiles()
	f.Catalog.AfterLoad = func(tbl *table.Table) *table.Table { return withDeletesDisabled(f, tbl) }

	rep := mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
	require.Len(t, rep.Expire.Snapshots, 1)
	require.Zero(t, rep.Expire.Resumed)
	require.Positive(t, rep.Expire.Files.Left)
	f.RequireDeleted(before)
}

// The files were reported as kept. A record of them could not be removed, and would have them deleted later.
func TestExpire_RecordsNothingIfTheCatalogForbidsDeletes(t *testing.T) {
	t.Parallel()
	d := newDeadFiles(t, maintenance.ExpireOptions{}, 1)
	d.Catalog.AfterLoad = func(tbl *table.Table) *table.Table { return withDeletesDisabled(d.Fixture, tbl) }
	d.fault = func(c storetest.Call) error {
		if c.Op == storetest.Delete {
			return os.ErrPermission
		}
		return nil
	}
	require.Len(t, mustExpire(d.Fixture, d.step).Expire.Snapshots, 2)

	d.Catalog.AfterLoad, d.fault = nil, nil
	mustExpire(d.Fixture, d.step)
	d.requireCounts(12, 0)
}

// An expired snapshot can name any file as its data file or its statistics file.
func TestExpire_KeepsLiveMetadataThatExpiredSnapshotsName(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(1)
	setStatistics := func(snapshot int64, path string) {
		f.CommitUpdates(table.NewSetStatisticsUpdate(table.StatisticsFile{
			SnapshotID: snapshot, StatisticsPath: "file://" + path, FileSizeInBytes: 5, BlobMetadata: []table.BlobMetadata{},
		}))
	}
	shared := f.WriteOrphan(tbl.Location(), "metadata/shared.stats", 0)
	live := []string{shared, f.LoggedVersions()[0], f.WriteOrphan(tbl.Location(), "_compactor/repair.json", 0)}
	dead := f.WriteOrphan(tbl.Location(), "data/dead.parquet", 0)
	entries := dataFilesAt(t, append(live, dead)...)
	f.CommitUnchecked(nil, entries...)
	f.CommitUnchecked(entries)
	ids, headList := history.IDs(f.Load().Metadata().Snapshots()), strings.TrimPrefix(f.Load().CurrentSnapshot().ManifestList, "file://")
	for i, path := range []string{headList, shared, shared} {
		setStatistics(ids[i], path)
	}

	mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
	require.Subset(t, f.AllFiles(), append(live, headList))
	require.NoFileExists(t, dead)
}

// Only the older snapshot still references the manifests that the head's manifest list has lost.
func TestAuditHeads_RejectsListThatLostManifests(t *testing.T) {
	t.Parallel()
	var unreadable string
	f := newFailingFixture(t, func(c storetest.Call) bool { return c.Op == storetest.Open && c.Path == unreadable })
	older := *f.CreateWithFiles(1).CurrentSnapshot()
	tbl := tabletest.AppendFiles(t, f.Load(), 1, 1)
	require.NoError(t, gc.AuditHeads(t.Context(), tbl, []table.Snapshot{older}))

	victim := f.Victim()
	victim.Write(tbl.CurrentSnapshot().ManifestList, victim.Read(older.ManifestList))
	require.ErrorIs(t, gc.AuditHeads(t.Context(), tbl, []table.Snapshot{older}), outcome.ErrIntegrity)

	// A failed read must not hide the loss.
	unreadable = tbl.CurrentSnapshot().ManifestList
	require.ErrorIs(t, gc.AuditHeads(t.Context(), loadWithFaults(f), []table.Snapshot{older}), storetest.ErrInjected)
}
