package maintenance

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

// A table with garbage collection disabled is skipped, even in a dry run.
func TestOrphans_GCDisabled(t *testing.T) {
	for _, v := range []string{"false", "FALSE", "no"} {
		for _, dry := range []bool{true, false} {
			f := newFixture(t, fixtureOptions{})
			tbl := f.createTable(f.ident, withProps("gc.enabled", v))
			tabletest.AppendFiles(t, tbl, 3, 2)
			f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
			before := f.allFiles()

			rep, err := f.removeOrphans(OrphanOptions{DryRun: dry})
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.Equal(t, outcome.Skipped, rep.Status)
			require.Contains(t, rep.Reason, "gc.enabled")
			f.requireDeleted(before)
			require.Zero(t, f.claim.acquired)
		}
	}
}

// A data path outside the table location is listed only on request, and its live files are kept.
// The report includes the directories that were not listed.
func TestOrphans_ExternalDataPath(t *testing.T) {
	for _, objectStorage := range []string{"false", "true"} {
		t.Run("object storage "+objectStorage, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			elsewhere := "file://" + filepath.Join(f.dir, "elsewhere", "t1")
			tbl := f.createTable(f.ident, withProps(table.WriteDataPathKey, elsewhere, table.ObjectStoreEnabledKey, objectStorage))
			tbl = tabletest.AppendFiles(t, tbl, 3, 2)
			rows := tabletest.Rows(t, tbl)
			require.Contains(t, tabletest.Files(t, tbl)[0], elsewhere)
			f.ageAllFiles()
			inside := f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
			outside := f.writeOrphan(elsewhere, "0101/stray.parquet", tenDays)
			f.writeOrphan(elsewhere+"0", "neighbour.parquet", tenDays)
			before := f.allFiles()

			rep, err := f.removeOrphans(OrphanOptions{})
			require.NoError(t, err)
			f.requireDeleted(before, inside)
			require.Equal(t, []string{elsewhere}, rep.Orphans.Unlisted)
			require.Contains(t, rep.Reason, elsewhere, "the reason includes the directory that was not listed")

			rep, err = f.removeOrphans(OrphanOptions{Locations: []string{elsewhere + "/"}})
			require.NoError(t, err)
			f.requireDeleted(before, inside, outside)
			require.Empty(t, rep.Orphans.Unlisted)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

// A location is invalid if it is unrelated to the table or is a parent of the table's directories.
func TestOrphans_InvalidLocations(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	elsewhere := "file://" + filepath.Join(f.dir, "elsewhere", "t1")
	tbl := tabletest.AppendFiles(t, f.createTable(f.ident, withProps(table.WriteDataPathKey, elsewhere)), 3, 2)
	f.writeOrphan("file://"+f.dir, "other/file.parquet", tenDays)
	before := f.allFiles()

	for _, l := range []string{
		"file://" + filepath.Join(f.dir, "other"), filepath.Dir(elsewhere), "file://" + filepath.Join(f.dir, "elsewhere"),
		"file://" + f.dir, "file:///", "/", "s3://bucket", "s3://bucket/other", filepath.Dir(strings.TrimPrefix(tbl.Location(), "file://")),
	} {
		rep, err := f.removeOrphans(OrphanOptions{Locations: []string{l}})
		require.ErrorIs(t, err, outcome.ErrSkipped, l)
		require.Equal(t, outcome.Skipped, rep.Status, l)
		f.requireDeleted(before)
	}
}

// A table nested in the location is skipped and reported. If another table has the same location,
// the whole step is skipped.
func TestOrphans_NestedTables(t *testing.T) {
	t.Run("subdirectory", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		a := tabletest.AppendFiles(t, f.createTable(f.ident), 2, 2)
		b := tabletest.AppendFiles(t, f.createTable(table.Identifier{"ns", "b"}, icebergcatalog.WithLocation(a.Location()+"/b")), 3, 2)
		f.ageAllFiles()
		orphan := f.writeOrphan(a.Location(), "data/stray.parquet", tenDays)
		f.writeOrphan(b.Location(), "data/stray.parquet", tenDays)
		before := f.allFiles()

		rep, err := f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		f.requireDeleted(before, orphan)
		require.Len(t, rep.Orphans.Skipped, 1)
		require.Equal(t, b.Location(), rep.Orphans.Skipped[0].Subject)
		require.Contains(t, rep.Reason, b.Location())
		require.Positive(t, rep.Orphans.Kept.OtherTables)
	})

	t.Run("same location", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		a := tabletest.AppendFiles(t, f.createTable(f.ident), 2, 2)
		b := tabletest.AppendFiles(t, f.createTable(table.Identifier{"ns", "b"}, icebergcatalog.WithLocation(a.Location())), 3, 2)
		f.ageAllFiles()
		f.writeOrphan(a.Location(), "data/stray.parquet", tenDays)
		before := f.allFiles()

		rep, err := f.removeOrphans(OrphanOptions{})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.Contains(t, rep.Reason, "shared location")
		require.Contains(t, rep.Reason, b.Metadata().TableUUID().String())
		f.requireDeleted(before)
	})

	t.Run("separate metadata directory", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		a := tabletest.AppendFiles(t, f.createTable(f.ident), 2, 2)
		b := tabletest.AppendFiles(t, f.createTable(table.Identifier{"ns", "b"}, icebergcatalog.WithLocation(a.Location()+"/b"),
			withProps(table.WriteMetadataPathKey, a.Location()+"/z-meta")), 3, 2)
		f.ageAllFiles()
		before := f.allFiles()

		rep, err := f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		f.requireDeleted(before)
		require.Contains(t, rep.Reason, b.Location(), "the location is read from the other table's metadata")
	})

	t.Run("shared metadata directory", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		a := tabletest.AppendFiles(t, f.createTable(f.ident), 2, 2)
		for _, name := range []string{"b", "c"} {
			tabletest.AppendFiles(t, f.createTable(table.Identifier{"ns", name}, icebergcatalog.WithLocation(a.Location()+"/"+name),
				withProps(table.WriteMetadataPathKey, a.Location()+"/z-meta")), 3, 2)
		}
		f.ageAllFiles()
		before := f.allFiles()

		rep, err := f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		f.requireDeleted(before)
		require.Contains(t, rep.Reason, a.Location()+"/b")
		require.Contains(t, rep.Reason, a.Location()+"/c")
	})
}

// Other table formats keep their metadata next to their data files, which Iceberg metadata may also
// reference.
func TestCleanup_KeepsFilesOfOtherTableFormats(t *testing.T) {
	for _, log := range []string{"_delta_log/00000000000000000000.json", ".hoodie/hoodie.properties", "schema/schema-0"} {
		f := newFixture(t, fixtureOptions{})
		tbl := f.createWithFiles(6)
		orphan := f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
		f.writeOrphan(tbl.Location(), "data/nested/"+log, tenDays)
		f.writeOrphan(tbl.Location(), "data/nested/part.parquet", tenDays)
		before := f.allFiles()

		rep, err := f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		f.requireDeleted(before, orphan)
		require.Contains(t, rep.Reason, "nested")

		otherFormatFile := f.writeOrphan(tbl.Location(), "part.parquet", tenDays)
		f.writeOrphan(tbl.Location(), log, tenDays)
		before = f.allFiles()
		_, err = f.removeOrphans(OrphanOptions{})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		f.requireDeleted(before)

		f.maintainer.AllowExternallyManaged = true
		_, err = f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		require.NoFileExists(t, otherFormatFile)
	}
}

// The table directory was moved and replaced by a symbolic link, and the metadata still uses the
// old paths.
func TestOrphans_KeepsFilesBehindSymlink(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	old := strings.TrimPrefix(f.createWithFiles(4).Location(), "file://")
	require.NoError(t, os.Rename(old, old+"-moved"))
	require.NoError(t, os.Symlink(old+"-moved", old))
	f.commitUpdates(table.NewSetLocationUpdate("file://" + old + "-moved"))
	f.ageAllFiles()
	before := f.allFiles()

	rep, err := f.removeOrphans(OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "under another name")
	f.requireDeleted(before)
}

// Compaction writes to the table's data path, which is where orphan removal later looks for files.
func TestCompact_WritesToDataPath(t *testing.T) {
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "b", Transform: iceberg.BucketTransform{NumBuckets: 2}})
	for name, c := range map[string]struct {
		objectStorage string
		opts          []icebergcatalog.CreateTableOpt
	}{
		"plain": {"false", nil}, "object storage": {"true", nil},
		"partitioned":                 {"false", []icebergcatalog.CreateTableOpt{icebergcatalog.WithPartitionSpec(&spec)}},
		"partitioned, object storage": {"true", []icebergcatalog.CreateTableOpt{icebergcatalog.WithPartitionSpec(&spec)}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			elsewhere := "file://" + filepath.Join(f.dir, "elsewhere", "t1")
			tbl := f.createTable(f.ident, append(c.opts, withProps(table.WriteDataPathKey, elsewhere, table.ObjectStoreEnabledKey, c.objectStorage))...)
			tbl = tabletest.AppendFiles(t, tbl, 6, 6)
			rows := tabletest.Rows(t, tbl)

			rep, err := f.compact(CompactOptions{})
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status)
			for _, path := range tabletest.Files(t, f.load()) {
				require.True(t, parsePath(path).isUnder(parseDir(elsewhere)), path)
			}
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}
