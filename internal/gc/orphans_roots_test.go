package gc_test

import (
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
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// A table with garbage collection disabled is skipped, even in a dry run.
func TestOrphans_GCDisabled(t *testing.T) {
	for _, v := range []string{"false", "FALSE", "no"} {
		for _, dry := range []bool{true, false} {
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateTable(f.Ident, steptest.WithProps("gc.enabled", v))
			tabletest.AppendFiles(t, tbl, 3, 2)
			f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			before := f.AllFiles()

			rep, err := f.Apply(steptest.DryRun(maintenance.OrphanOptions{}, dry))
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.Equal(t, outcome.Skipped, rep.Status)
			require.Contains(t, rep.Reason, "gc.enabled")
			f.RequireDeleted(before)
			require.Zero(t, f.Claim.Acquired())
		}
	}
}

// A data path outside the table location is listed only on request, and its live files are kept.
// The report includes the directories that were not listed.
func TestOrphans_ExternalDataPath(t *testing.T) {
	for _, objectStorage := range []string{"false", "true"} {
		t.Run("object storage "+objectStorage, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			elsewhere := "file://" + filepath.Join(f.Dir, "elsewhere", "t1")
			tbl := f.CreateTable(f.Ident, steptest.WithProps(table.WriteDataPathKey, elsewhere, table.ObjectStoreEnabledKey, objectStorage))
			tbl = tabletest.AppendFiles(t, tbl, 3, 2)
			rows := tabletest.Rows(t, tbl)
			require.Contains(t, tabletest.Files(t, tbl)[0], elsewhere)
			f.AgeAllFiles()
			inside := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			outside := f.WriteOrphan(elsewhere, "0101/stray.parquet", steptest.TenDays)
			f.WriteOrphan(elsewhere+"0", "neighbour.parquet", steptest.TenDays)
			before := f.AllFiles()

			rep, err := f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			f.RequireDeleted(before, inside)
			require.Equal(t, []string{elsewhere}, rep.Orphans.Unlisted)
			require.Contains(t, rep.Reason, elsewhere, "the reason includes the directory that was not listed")

			rep, err = f.Apply(maintenance.OrphanOptions{Locations: []string{elsewhere + "/"}})
			require.NoError(t, err)
			f.RequireDeleted(before, inside, outside)
			require.Empty(t, rep.Orphans.Unlisted)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// A location is invalid if it is unrelated to the table or is a parent of the table's directories.
func TestOrphans_InvalidLocations(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	elsewhere := "file://" + filepath.Join(f.Dir, "elsewhere", "t1")
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.WriteDataPathKey, elsewhere)), 3, 2)
	f.WriteOrphan("file://"+f.Dir, "other/file.parquet", steptest.TenDays)
	before := f.AllFiles()

	for _, l := range []string{
		"file://" + filepath.Join(f.Dir, "other"), filepath.Dir(elsewhere), "file://" + filepath.Join(f.Dir, "elsewhere"),
		"file://" + f.Dir, "file:///", "/", "s3://bucket", "s3://bucket/other", filepath.Dir(strings.TrimPrefix(tbl.Location(), "file://")),
	} {
		rep, err := f.Apply(maintenance.OrphanOptions{Locations: []string{l}})
		require.ErrorIs(t, err, outcome.ErrSkipped, l)
		require.Equal(t, outcome.Skipped, rep.Status, l)
		f.RequireDeleted(before)
	}

	// A whole store holds the files of others, even if the table declares it as its write path.
	for _, l := range []string{"hdfs://host", "/"} {
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: l}))
		_, err := f.Apply(maintenance.OrphanOptions{Locations: []string{l}})
		require.ErrorContains(t, err, "is a whole store", l)
	}
}

// A table nested in the location is skipped and reported. If another table has the same location,
// the whole step is skipped.
func TestOrphans_NestedTables(t *testing.T) {
	t.Run("subdirectory", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		a := tabletest.AppendFiles(t, f.CreateTable(f.Ident), 2, 2)
		b := tabletest.AppendFiles(t, f.CreateTable(table.Identifier{"ns", "b"}, icebergcatalog.WithLocation(a.Location()+"/b")), 3, 2)
		f.AgeAllFiles()
		orphan := f.WriteOrphan(a.Location(), "data/stray.parquet", steptest.TenDays)
		f.WriteOrphan(b.Location(), "data/stray.parquet", steptest.TenDays)
		before := f.AllFiles()

		rep, err := f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		f.RequireDeleted(before, orphan)
		require.Len(t, rep.Orphans.Skipped, 1)
		require.Equal(t, b.Location(), rep.Orphans.Skipped[0].Subject)
		require.Contains(t, rep.Reason, b.Location())
		require.Positive(t, rep.Orphans.Kept.OtherTables)
	})

	t.Run("same location", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		a := tabletest.AppendFiles(t, f.CreateTable(f.Ident), 2, 2)
		tabletest.AppendFiles(t, f.CreateTable(table.Identifier{"ns", "b"}, icebergcatalog.WithLocation(a.Location())), 3, 2)
		f.AgeAllFiles()
		f.WriteOrphan(a.Location(), "data/stray.parquet", steptest.TenDays)
		before := f.AllFiles()

		rep, err := f.Apply(maintenance.OrphanOptions{})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.Contains(t, rep.Reason, "shared location")
		require.Contains(t, rep.Reason, "table ns.b")
		f.RequireDeleted(before)
	})

	t.Run("separate metadata directory", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		a := tabletest.AppendFiles(t, f.CreateTable(f.Ident), 2, 2)
		b := tabletest.AppendFiles(t, f.CreateTable(table.Identifier{"ns", "b"}, icebergcatalog.WithLocation(a.Location()+"/b"),
			steptest.WithProps(table.WriteMetadataPathKey, a.Location()+"/z-meta")), 3, 2)
		f.AgeAllFiles()
		before := f.AllFiles()

		rep, err := f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		f.RequireDeleted(before)
		require.Contains(t, rep.Reason, b.Location(), "the location is read from the other table's metadata")
	})

	t.Run("shared metadata directory", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		a := tabletest.AppendFiles(t, f.CreateTable(f.Ident), 2, 2)
		for _, name := range []string{"b", "c"} {
			tabletest.AppendFiles(t, f.CreateTable(table.Identifier{"ns", name}, icebergcatalog.WithLocation(a.Location()+"/"+name),
				steptest.WithProps(table.WriteMetadataPathKey, a.Location()+"/z-meta")), 3, 2)
		}
		f.AgeAllFiles()
		before := f.AllFiles()

		rep, err := f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		f.RequireDeleted(before)
		require.Contains(t, rep.Reason, a.Location()+"/b")
		require.Contains(t, rep.Reason, a.Location()+"/c")
	})
}

// The table stores its metadata within the directory of a nested table. Nothing there may be deleted, but its metadata
// files still show which files another catalog needs.
func TestOrphans_MetadataDirectoryInsideNestedTable(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(1).Location()
	f.Settings["defaults.expire.locations"] = location
	f.CreateTable(table.Identifier{"ns", "b"}, icebergcatalog.WithLocation(location+"/b"))
	for _, n := range []string{"1", "2", "3"} {
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{
			table.WriteMetadataPathKey: location + "/b/outer", "write.metadata.previous-versions-max": "1", "n": n,
		}))
	}
	f.AgeAllFiles()
	inNested := slices.DeleteFunc(f.AllFiles(), func(path string) bool { return !strings.Contains(path, "/b/") })
	_, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Subset(t, f.AllFiles(), inNested)

	tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 1)
	f.AgeAllFiles()
	before := f.AllFiles()
	_, err = f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	f.RequireDeleted(before)
}

// Other table formats keep their metadata next to their data files, which Iceberg metadata may also
// reference.
func TestCleanup_KeepsFilesOfOtherTableFormats(t *testing.T) {
	for _, log := range []string{"_delta_log/00000000000000000000.json", ".hoodie/hoodie.properties", "schema/schema-0"} {
		f := steptest.New(t, steptest.Options{})
		tbl := f.CreateWithFiles(6)
		orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
		f.WriteOrphan(tbl.Location(), "data/nested/"+log, steptest.TenDays)
		f.WriteOrphan(tbl.Location(), "data/nested/part.parquet", steptest.TenDays)
		before := f.AllFiles()

		rep, err := f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		f.RequireDeleted(before, orphan)
		require.Contains(t, rep.Reason, "nested")

		otherFormatFile := f.WriteOrphan(tbl.Location(), "data/part.parquet", steptest.TenDays)
		f.WriteOrphan(tbl.Location(), log, steptest.TenDays)
		before = f.AllFiles()
		_, err = f.Apply(maintenance.OrphanOptions{})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		f.RequireDeleted(before)

		f.Settings["defaults.allow_externally_managed"] = "true"
		_, err = f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		require.NoFileExists(t, otherFormatFile)
	}
}

// The table directory was moved and replaced by a symbolic link, and the metadata still uses the
// old paths.
func TestOrphans_KeepsFilesBehindSymlink(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	old := strings.TrimPrefix(f.CreateWithFiles(4).Location(), "file://")
	require.NoError(t, os.Rename(old, old+"-moved"))
	require.NoError(t, os.Symlink(old+"-moved", old))
	f.CommitUpdates(table.NewSetLocationUpdate("file://" + old + "-moved"))
	f.AgeAllFiles()
	before := f.AllFiles()

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "under another name")
	f.RequireDeleted(before)
}

// A reader without a catalog may follow a version hint in any directory, such as the table's earlier metadata directory.
func TestOrphans_SkipsTableWithVersionHintElsewhere(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(1)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteMetadataPathKey: tbl.Location() + "/earlier"}))
	hinted := filepath.Base(f.Load().MetadataLocation())
	f.CommitUpdates(table.NewRemovePropertiesUpdate([]string{table.WriteMetadataPathKey}))
	hint := f.WriteOrphan(tbl.Location(), "earlier/version-hint.text", 0)
	require.NoError(t, os.WriteFile(hint, []byte(hinted), 0o600))
	orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.FileExists(t, orphan)

	require.NoError(t, os.Remove(hint))
	require.Equal(t, 1, f.TrashOrphans().Deleted)
}
