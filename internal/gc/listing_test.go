package gc_test

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// A live file may appear to be missing because its path is corrupt. Nothing is deleted until the
// file is restored or no snapshot references it.
func TestOrphans_SkipsTableWithMissingFiles(t *testing.T) {
	for name, dataPath := range map[string]string{"default data path": "", "external data path": "elsewhere"} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateTable(f.Ident)
			if dataPath != "" {
				tbl = f.CreateTable(table.Identifier{"ns", "outside"}, steptest.WithProps(table.WriteDataPathKey, "file://"+filepath.Join(f.Dir, dataPath)))
				f.Ident = tbl.Identifier()
			}
			tbl = tabletest.AppendFiles(t, tbl, 1, 2)
			f.AgeAllFiles()
			orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			lost := strings.TrimPrefix(tabletest.Files(t, tbl)[0], "file://")
			require.NoError(t, os.Rename(lost, lost+".away"))
			before := f.AllFiles()

			rep, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrBroken)
			require.Contains(t, rep.Reason, lost)
			f.RequireDeleted(before)

			require.NoError(t, os.Rename(lost+".away", lost))
			_, err = f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			require.NoFileExists(t, orphan)
		})
	}
}

// Only a limited number of files is looked up to confirm a loss. Healthy files must not use up that limit.
func TestOrphans_FindsCorruptPathAmongManyExternalFiles(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(1).Location()
	var paths []string
	for i := range 101 {
		paths = append(paths, f.WriteOrphan(f.Dir, fmt.Sprintf("landing/%03d/a.parquet", i), steptest.TenDays))
	}
	f.CommitUnchecked(nil, dataFilesAt(t, paths...)...)
	actual := f.WriteOrphan(location, "data/a.parquet", steptest.TenDays)
	require.NoError(t, os.Rename(paths[100], actual))

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.FileExists(t, actual)
}

// Files that another writer expires and deletes during the listing do not count as missing.
func TestOrphans_ConcurrentExpiration(t *testing.T) {
	var expire func()
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.List && expire != nil {
			do := expire
			expire = nil
			do()
		}
		return storetest.Fault{}
	}).Wrap})
	tbl := f.CreateExpirable(4)
	f.AgeAllFiles()
	orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
	expired := tbl.Metadata().Snapshots()[0]
	expire = func() {
		_, _, err := f.OpenCatalog(nil).CommitTable(t.Context(), f.Ident, nil, []table.Update{testSnapshot{id: expired.SnapshotID}.drop()})
		require.NoError(t, err)
		require.NoError(t, os.Remove(strings.TrimPrefix(expired.ManifestList, "file://")))
	}

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Nil(t, expire)
	require.Equal(t, outcome.Done, rep.Status)
	require.NoFileExists(t, orphan)
}

// commitDataFileAt commits a data file under exactly the given path, which need not exist.
func commitDataFileAt(f *steptest.Fixture, path string) {
	f.T.Helper()
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, 1, 5)
	require.NoError(f.T, err)
	f.CommitUnchecked(nil, b.Build())
}

// The table's readers may find a file under a path that differs from the one in the listing.
func TestOrphans_KeepsFileReferencedUnderAnotherSpelling(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(1).Location()
	f.WriteOrphan(location, "data/a b.parquet", steptest.TenDays)
	commitDataFileAt(f, location+"/data/a%20b.parquet")
	orphan := f.WriteOrphan(location, "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	f.RequireDeleted(before, orphan)

	// If the store itself has a second name, no comparison of paths can be trusted.
	commitDataFileAt(f, "hdfs://mount"+f.WriteOrphan(location, "data/mounted.parquet", steptest.TenDays))
	f.WriteOrphan(location, "data/stray.parquet", steptest.TenDays)
	before = f.AllFiles()

	_, err = f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "another name of the object store")
	f.RequireDeleted(before)
}

// A store that ignores case, for example, can list a live file under a name that makes it look like an orphan.
func TestOrphans_SkipsTableWhoseLiveFilesAreListedUnderOtherNames(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		extensions []string
		reason     string
	}{
		"data files":               {[]string{".parquet"}, "listed under another name"},
		"data files and manifests": {[]string{".parquet", ".avro"}, "the location is wrong"},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
				return listEditingBackend{b, func(o *store.Object) {
					if ext := filepath.Ext(o.Path); slices.Contains(c.extensions, ext) {
						o.Path = strings.TrimSuffix(o.Path, ext) + strings.ToUpper(ext)
					}
				}}
			}})
			f.CreateWithFiles(1)
			f.AgeAllFiles()

			rep, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.ErrorContains(t, err, c.reason)
			require.Zero(t, rep.Orphans.Deleted)
		})
	}
}

// A missing file of an older snapshot does not stop the step, so a failed lookup must not count as proof of that.
func TestOrphans_KeepsFileOfOlderSnapshotBehindSymlink(t *testing.T) {
	t.Parallel()
	var lookupErr error
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Stat && strings.HasSuffix(c.Path, "/link/a.parquet") {
			return storetest.Fault{Err: lookupErr}
		}
		return storetest.Fault{}
	}).Wrap})
	actual := f.WriteOrphan(f.CreateWithFiles(1).Location(), "data/moved/a.parquet", steptest.TenDays)
	link := filepath.Join(actual, "../../link")
	require.NoError(t, os.Symlink("moved", link))
	file := dataFilesAt(t, link+"/a.parquet")
	f.CommitUnchecked(nil, file...)
	f.CommitUnchecked(file)

	for _, lookupErr = range []error{nil, storetest.ErrInjected} {
		_, err := f.Apply(maintenance.OrphanOptions{})
		require.ErrorIs(t, err, cmp.Or(lookupErr, outcome.ErrSkipped))
		require.FileExists(t, actual)
	}
}

// An archived file could not be restored from the trash, so it is deleted only if the operator has turned that off.
func TestOrphans_KeepsArchivedFileIfTheTrashIsUsed(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return listEditingBackend{b, func(o *store.Object) { o.IsArchived = strings.HasSuffix(o.Path, "/archived.parquet") }}
	}})
	location := f.CreateTable(f.Ident).Location()
	archived, orphan := f.WriteOrphan(location, "data/archived.parquet", steptest.TenDays), f.WriteOrphan(location, "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()

	f.TrashOrphans()
	f.RequireDeleted(before, orphan)

	_, err := f.Apply(steptest.WithGracePeriod(0))
	require.NoError(t, err)
	f.RequireDeleted(before, orphan, archived)
}

// Hidden directories hold the unfinished work of other tools. Only those of a partition field belong to the table.
func TestOrphans_KeepsHiddenDirectories(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "_s", Transform: iceberg.IdentityTransform{}})
	location := f.CreateTable(f.Ident, icebergcatalog.WithPartitionSpec(&spec)).Location()
	orphan := f.WriteOrphan(location, "data/_s=a/stray.parquet", steptest.TenDays)
	f.WriteOrphan(location, "data/_staging/a.parquet", steptest.TenDays)
	before := f.AllFiles()

	for _, locations := range [][]string{nil, {location + "/data/_staging"}} {
		_, err := f.Apply(maintenance.OrphanOptions{Locations: locations})
		require.NoError(t, err)
		f.RequireDeleted(before, orphan)
	}
}

// A writer that appends "/data" to a location with a trailing slash creates keys with an empty segment.
func TestOrphans_FindsKeyWithEmptySegment(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return listEditingBackend{b, func(o *store.Object) { o.Path = strings.Replace(o.Path, "/empty/", "//", 1) }}
	}})
	f.WriteOrphan(f.CreateTable(f.Ident).Location(), "data/empty/stray.parquet", steptest.TenDays)

	rep, err := f.Apply(steptest.DryRun(maintenance.OrphanOptions{}, true))
	require.NoError(t, err)
	require.Equal(t, 1, rep.Orphans.Found)
}

// Some stores represent a directory by an object whose name ends with a slash. The directory may hold live files.
func TestOrphans_KeepsDirectoryMarkers(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return listEditingBackend{b, func(o *store.Object) { o.Path = strings.TrimSuffix(o.Path, "marker") }}
	}})
	f.WriteOrphan(f.CreateTable(f.Ident).Location(), "data/marker", steptest.TenDays)

	rep, err := f.Apply(steptest.DryRun(maintenance.OrphanOptions{IncludeOtherFiles: true}, true))
	require.NoError(t, err)
	require.Zero(t, rep.Orphans.Found)
}
