package maintenance

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// createExpirable creates a table with n snapshots: n-1 appends and a compaction that replaces all
// their files.
func (f *fixture) createExpirable(n int) *table.Table {
	f.t.Helper()
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(context.Background()), f.t, direct.Client(), f.ident, tabletest.Schema())
	tabletest.AppendFiles(f.t, f.load(), n-1, 3)
	_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(f.t, err)
	f.cat.commits = 0
	return f.load()
}

func (f *fixture) expire(o ExpireOptions) (result.Step, error) {
	f.t.Helper()
	tbl, err := f.cat.LoadTable(context.Background(), f.ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.maintainer.Expire(context.Background(), tbl, o)
}

// reachableFiles returns the sorted local paths of all files reachable from the table's snapshots.
func (f *fixture) reachableFiles() []string {
	f.t.Helper()
	tbl := f.load()
	fio, err := tbl.FS(context.Background())
	require.NoError(f.t, err)

	set := map[string]bool{}
	for _, s := range tbl.Metadata().Snapshots() {
		set[s.ManifestList] = true
		manifests, err := s.Manifests(fio)
		require.NoError(f.t, err)
		for _, m := range manifests {
			set[m.FilePath()] = true
			for e, err := range m.Entries(fio, true) {
				require.NoError(f.t, err)
				set[e.DataFile().FilePath()] = true
			}
		}
	}
	for s := range tbl.Metadata().Statistics() {
		set[s.StatisticsPath] = true
	}

	var out []string
	for p := range set {
		out = append(out, strings.TrimPrefix(p, "file://"))
	}
	slices.Sort(out)
	return out
}

// A tag that is created after the table is loaded under the claim is detected before the commit is
// sent.
func TestExpire_DetectsConcurrentTag(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.maintainer.CommitRetryTimeout = time.Nanosecond
	tbl := f.createExpirable(4)
	files := f.files()
	loads := 0
	f.cat.beforeLoad = func() {
		if loads++; loads == 3 { // The pre-commit check follows the initial load and the load under the claim.
			direct := f.openCatalog(nil)
			_, _, err := direct.CommitTable(context.Background(), f.ident, nil,
				[]table.Update{table.NewSetSnapshotRefUpdate("late", tbl.Metadata().Snapshots()[0].SnapshotID, table.TagRef, 0, 0, 0)})
			require.NoError(t, err)
		}
	}

	rep, err := f.expire(ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Equal(t, outcome.Conflict, rep.Status)
	require.Contains(t, rep.Reason, "tag late")
	require.Zero(t, f.cat.commits)
	require.Equal(t, files, f.files())
	require.False(t, f.claim.held)
}

func TestExpire_ClaimLostBeforeCommit(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	before := f.createExpirable(4)
	files := f.files()
	f.claim.verifyErr = outcome.ErrClaimLost

	rep, err := f.expire(ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimLost)
	require.Equal(t, outcome.Lost, rep.Status)
	require.Zero(t, f.cat.commits)
	f.requireUnchanged(before, files)
}

// An old schema is still needed if files have bounds of a column's old type, or if
// coldfront.sort-key uses a column's old name.
func TestExpire_KeepsSchemaWithOldTypesAndNames(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	direct, p := f.openCatalog(nil), iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: p.Int32},
		iceberg.NestedField{ID: 2, Name: "region", Type: p.String})
	tabletest.Create(direct.Context(t.Context()), t, direct.Client(), f.ident, sc,
		icebergcatalog.WithProperties(iceberg.Properties{"coldfront.sort-key": "region"}))
	tabletest.Append(t, f.load(), `[{"id":1,"region":"b"}]`)
	tabletest.Append(t, f.load(), `[{"id":101,"region":"a"}]`)

	promotion := table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: p.Int64, Valid: true}}
	for _, change := range []func(*table.UpdateSchema) *table.UpdateSchema{
		func(u *table.UpdateSchema) *table.UpdateSchema { return u.RenameColumn([]string{"region"}, "area") },
		func(u *table.UpdateSchema) *table.UpdateSchema { return u.UpdateColumn([]string{"id"}, promotion) },
	} {
		tx := f.load().NewTransaction()
		require.NoError(t, change(tx.UpdateSchema(true, false)).Commit())
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}
	tabletest.Append(t, f.load(), `[{"id":102,"area":"c"}]`)
	rows := tabletest.Rows(t, f.load())

	rep, err := f.expire(ExpireOptions{CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Equal(t, []int{1}, rep.Expire.Schemas, "schema 0 has the old name and the old type")

	rep, err = f.compact(CompactOptions{Plan: planner.Options{MinInputFiles: 2, Where: "id > 100"}})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, rep.Reason)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// Catalogs built on older versions of Iceberg Java can remove snapshots, but not schemas or specs.
func TestExpire_CatalogRejectsSchemaRemoval(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(2)
	tx := f.load().NewTransaction()
	require.NoError(t, tx.UpdateSchema(true, false).AddColumn([]string{"q"}, iceberg.PrimitiveTypes.String, "", false, nil).Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
	tabletest.Append(t, f.load(), `[{"id":102,"s":"c","q":null}]`)

	for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
		f.cat.nextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.New("unknown action")}
		rep, err := f.expire(ExpireOptions{RetainLast: 1, CleanExpiredMetadata: true})
		require.NoError(t, err)
		require.Equal(t, want, rep.Status, rep.Reason)
		require.Contains(t, rep.Reason, "unused schemas and specs were kept")
		require.Empty(t, rep.Expire.Schemas)
		require.Len(t, f.load().Metadata().Snapshots(), 1)
		require.Len(t, f.load().Metadata().Schemas(), 2)
		require.Equal(t, f.reachableFiles(), f.files())
	}

	rep, err := f.expire(ExpireOptions{RetainLast: 1, CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Equal(t, []int{0}, rep.Expire.Schemas)
}

// If the metadata log no longer includes the loaded version, the intervening commits are unknown,
// so no file may be deleted.
func TestExpire_KeepsFilesWhenHistoryIsUnknown(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createExpirable(4)
	files := f.files()
	f.cat.afterCommit = func() {
		for i := range 3 {
			tbl := f.load()
			tx := tbl.NewTransaction()
			require.NoError(t, tx.SetProperties(iceberg.Properties{"write.metadata.previous-versions-max": "1", "n": fmt.Sprint(i)}))
			_, err := tx.Commit(context.Background())
			require.NoError(t, err)
		}
	}

	rep, err := f.expire(ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Contains(t, rep.Reason, "no file was deleted")
	require.Subset(t, f.files(), files)
	require.Len(t, f.load().Metadata().Snapshots(), 1)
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
	f := newFixture(t, fixtureOptions{wrap: faults.Wrap})
	tbl := f.createExpirable(11)
	rows := tabletest.Rows(t, tbl)
	armed.Store(true)

	rep, err := f.expire(ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, outcome.Partial, rep.Status)
	first := rep.Expire.Files
	require.Equal(t, 7, first.Deleted)
	require.Equal(t, 3, first.Failed)
	require.Equal(t, first.Planned, first.Deleted+first.Failed+first.Left)
	require.Len(t, first.Failures, first.Failed)

	armed.Store(false)
	rep, err = f.expire(ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, 10, rep.Expire.Resumed)
	require.Equal(t, f.reachableFiles(), f.files())
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// The batch size does not affect which files are deleted.
func TestExpire_SmallBatches(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createExpirable(9)
	rows := tabletest.Rows(t, tbl)

	rep, err := f.expire(ExpireOptions{SweepBatch: 1})
	require.NoError(t, err)
	require.Equal(t, 8, rep.Expire.Files.ContentFiles)
	require.Equal(t, f.reachableFiles(), f.files())
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestExpire_CanceledWhileDeleting(t *testing.T) {
	ctx, stop := context.WithCancelCause(context.Background())
	faults := storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Delete {
			stop(errors.New("terminated"))
		}
		return storetest.Fault{}
	})
	f := newFixture(t, fixtureOptions{wrap: faults.Wrap})
	f.createExpirable(4)
	tbl, err := f.cat.LoadTable(context.Background(), f.ident)
	require.NoError(t, err)

	rep, err := f.maintainer.Expire(ctx, tbl, ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrStopped)
	require.Equal(t, outcome.Stopped, rep.Status)
	require.Contains(t, rep.Reason, "terminated")
	require.NotContains(t, rep.Reason, "\n")
	require.Subset(t, f.files(), f.reachableFiles())
	_, err = f.expire(ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, f.reachableFiles(), f.files())
}

// A file is live if a retained manifest lists it as existing, even though the manifest that added
// it is unreachable.
func TestExpire_KeepsFilesOfMergedManifests(t *testing.T) {
	for _, batch := range []int64{0, 1} {
		f := newFixture(t, fixtureOptions{})
		rows := f.createWithSnapshots(5)
		_, err := f.rewriteManifests(ManifestsOptions{})
		require.NoError(t, err)

		rep, err := f.expire(ExpireOptions{SweepBatch: batch})
		require.NoError(t, err)
		require.Equal(t, 5, rep.Expire.Files.Manifests, "the manifests that were merged")
		require.Zero(t, rep.Expire.Files.ContentFiles)
		require.Equal(t, f.reachableFiles(), f.files())
		require.Equal(t, rows, tabletest.Rows(t, f.load()))
	}
}

// A live file is kept even if an unreachable manifest lists it under a different form of its URI.
func TestExpire_KeepsFileWithEquivalentURI(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := f.createWithSnapshots(1)
	ctx, tbl := context.Background(), f.load()
	path := tabletest.Files(t, tbl)[0]
	other := "file:" + strings.TrimPrefix(path, "file://")
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, other, iceberg.ParquetFile, nil, nil, nil, 3,
		currentFiles(t, tbl)[0].FileSizeBytes())
	require.NoError(t, err)

	tx := tbl.NewTransaction()
	require.NoError(t, tx.ReplaceDataFilesWithDataFiles(ctx, currentFiles(t, tbl), []iceberg.DataFile{b.Build()}, nil))
	_, err = tx.Commit(ctx)
	require.NoError(t, err)
	_, err = f.expire(ExpireOptions{})
	require.NoError(t, err)
	require.Len(t, f.load().Metadata().Snapshots(), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// createWithImportedFiles creates a table and imports one data file from each directory, as
// add_files does. It then compacts the table, so that only old snapshots reference the imported
// files, and returns their paths.
func (f *fixture) createWithImportedFiles(dirs ...string) (outside []string) {
	f.t.Helper()
	ctx, tbl := context.Background(), f.createWithFiles(2)
	raw, err := os.ReadFile(strings.TrimPrefix(tabletest.Files(f.t, tbl)[0], "file://"))
	require.NoError(f.t, err)

	var names []string
	for _, dir := range dirs {
		path := f.writeOrphan(f.dir, filepath.Clean(dir)+"/f.parquet", 0)
		require.NoError(f.t, os.WriteFile(path, raw, 0o600))
		outside, names = append(outside, path), append(names, "file://"+f.dir+"/"+dir+"/f.parquet")
	}

	tx := tbl.NewTransaction()
	require.NoError(f.t, tx.AddFiles(ctx, names, nil, false))
	_, err = tx.Commit(ctx)
	require.NoError(f.t, err)
	_, err = f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(f.t, err)
	return outside
}

// Files outside the table's directories may belong to someone else. Expiration keeps them unless a
// table property or the operator specifies their directory.
func TestExpire_KeepsExternalFiles(t *testing.T) {
	const sibling = "warehouse/ns.db/events/../other" // directory of a sibling table
	for name, c := range map[string]struct {
		locations []string
		property  string
		kept      []int // indexes of the imported files that must be kept
	}{
		"no locations":           {kept: []int{0, 1, 2}},
		"location from options":  {locations: []string{"/landing"}, kept: []int{1, 2}},
		"location from property": {property: "/landing", kept: []int{1, 2}},
		"partial path match":     {locations: []string{"/land", "/landing/f"}, kept: []int{0, 1, 2}},
		"all locations":          {locations: []string{"/landing", "/landing-2", "/warehouse"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			outside := f.createWithImportedFiles("landing", "landing-2", sibling)
			if c.property != "" {
				f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: "file://" + f.dir + c.property}))
			}
			o := ExpireOptions{}
			for _, l := range c.locations {
				o.Locations = append(o.Locations, "file://"+f.dir+l)
			}
			rows := tabletest.Rows(t, f.load())

			o.DryRun = true
			dry, err := f.expire(o)
			require.NoError(t, err)
			o.DryRun = false

			rep, err := f.expire(o)
			require.NoError(t, err)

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
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

// Files in a table's previous location are kept. They do not cause a completed expiration to
// resume.
func TestExpire_AfterLocationChange(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createExpirable(4)
	f.commitUpdates(table.NewSetLocationUpdate("file://" + f.dir + "/warehouse/moved"))
	files := f.files()

	rep, err := f.expire(ExpireOptions{})
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 3)
	require.Positive(t, rep.Expire.Files.Outside)

	for _, dry := range []bool{true, false} {
		rep, err = f.expire(ExpireOptions{DryRun: dry})
		require.NoError(t, err)
		require.Equal(t, outcome.NothingToDo, rep.Status, rep.Reason)
	}
	require.Equal(t, files, f.files())

	rep, err = f.expire(ExpireOptions{Locations: []string{"file://" + f.dir + "/warehouse"}})
	require.NoError(t, err)
	require.Equal(t, 3, rep.Expire.Resumed, "Locations now includes their directory")
	require.Equal(t, f.reachableFiles(), f.files())
}

// currentFiles returns the live data and delete files of the current snapshot.
func currentFiles(t *testing.T, tbl *table.Table) []iceberg.DataFile {
	t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(t, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(fio)
	require.NoError(t, err)

	var files []iceberg.DataFile
	for _, m := range manifests {
		for e, err := range m.Entries(fio, true) {
			require.NoError(t, err)
			files = append(files, e.DataFile())
		}
	}
	return files
}

// The files of a tagged snapshot are kept even if the catalog omits the snapshot from its response
// after the commit.
func TestExpire_IncompleteCatalogResponse(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createExpirable(4)
	old := tbl.Metadata().Snapshots()[1]
	_, _, err := f.openCatalog(nil).CommitTable(context.Background(), f.ident, nil,
		[]table.Update{table.NewSetSnapshotRefUpdate("v1", old.SnapshotID, table.TagRef, 0, 0, 0)})
	require.NoError(t, err)

	f.cat.afterCommit = func() {
		f.cat.afterLoad = func(full *table.Table) *table.Table {
			part, err := simulateExpiration(full, expirationPlan{refs: []string{"v1"}, snapshots: []table.Snapshot{old}})
			require.NoError(t, err)
			return part
		}
	}

	rep, err := f.expire(ExpireOptions{})
	require.NoError(t, err)
	require.Positive(t, rep.Expire.Files.Deleted)
	require.Equal(t, f.reachableFiles(), f.files(), "the tagged snapshot's files are kept")
}
