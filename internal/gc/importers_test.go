package gc_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func localPath(location string) string { return strings.TrimPrefix(location, "file://") }

// importOneFile creates the table of f with three files, and the table ns.importer, which imports the first under the
// name that spell returns. It then compacts the table of f, and returns the importer and the local paths of the files.
func importOneFile(f *steptest.Fixture, spell func(path string) string) (importer *steptest.Fixture, files []string) {
	for _, location := range tabletest.Files(f.T, f.CreateWithFiles(3)) {
		files = append(files, localPath(location))
	}
	importer = f.Sibling("importer")
	importer.CreateTable(importer.Ident)
	importer.Import(spell(files[0]))
	f.RewriteAll()
	return importer, files
}

func asURI(path string) string { return "file://" + path }

func TestImporters_KeepTheirFilesUntilTheyLetGo(t *testing.T) {
	t.Parallel()
	for name, spell := range map[string]func(t *testing.T, path string) string{
		"as a URI":           func(_ *testing.T, path string) string { return asURI(path) },
		"as a path":          func(_ *testing.T, path string) string { return path },
		"with extra slashes": func(_ *testing.T, path string) string { return asURI(strings.Replace(path, "/data/", "//data//", 1)) },
		"through a link": func(t *testing.T, path string) string {
			link := t.TempDir() + "/link"
			require.NoError(t, os.Symlink(filepath.Dir(path), link))
			return asURI(link + "/" + filepath.Base(path))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			importer, files := importOneFile(f, func(path string) string { return spell(t, path) })
			rows := tabletest.Rows(t, importer.Load())

			before := f.AllFiles()
			dry, err := f.Apply(steptest.DryRun(maintenance.ExpireOptions{}, true))
			require.NoError(t, err)
			require.Equal(t, 2, dry.Expire.Files.ContentFiles)
			require.Equal(t, before, f.AllFiles())

			rep := mustExpire(f, maintenance.ExpireOptions{})
			require.Contains(t, strings.Join(rep.Notes, " "), "kept files imported by ns.importer")
			require.NoFileExists(t, files[1])
			require.NoFileExists(t, files[2])
			require.Equal(t, rows, tabletest.Rows(t, importer.Load()))

			// The importer's history still needs the file.
			importer.CommitUnchecked(steptest.CurrentFiles(t, importer.Load()))
			f.AgeAllFiles()
			stray := f.WriteOrphan(f.Load().Location(), "data/stray.parquet", steptest.TenDays)
			orphans := f.TrashOrphans()
			require.Equal(t, []int{1, 1, 1}, []int{orphans.Found, orphans.Deleted, orphans.Kept.OtherTables})
			require.NoFileExists(t, stray)
			require.FileExists(t, files[0])

			mustExpire(importer, maintenance.ExpireOptions{})
			require.Equal(t, 1, f.TrashOrphans().Deleted)
			require.NoFileExists(t, files[0])
			require.NoFileExists(t, localPath(f.Load().Location())+"/_compactor/importers.json")
		})
	}
}

func TestImporters_KeepOrphans(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	_, files := importOneFile(f, asURI)
	mustExpire(f, maintenance.ExpireOptions{KeepFiles: true})
	f.AgeAllFiles()

	f.TrashOrphans()
	require.FileExists(t, files[0])
	require.NoFileExists(t, files[1])
}

func TestImporters_RecordPastLimitStopsDeletions(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	_, files := importOneFile(f, asURI)
	mustExpire(f, maintenance.ExpireOptions{KeepFiles: true})
	record := f.WriteOrphan(f.Load().Location(), "_compactor/importers.json", 0)
	require.NoError(t, os.WriteFile(record, []byte(`["ns.importer"`+strings.Repeat(`,""`, 3_000_000)+"]"), 0o600))
	f.AgeAllFiles()

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorContains(t, err, `"record size"`)
	require.FileExists(t, files[1])

	require.NoError(t, os.Remove(record))
	f.TrashOrphans()
	require.NoFileExists(t, files[1])
}

// The import was committed after the file had been removed.
func TestImporters_KeepTheTrash(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.UseTrash()
	imported := steptest.CurrentFiles(t, f.CreateWithFiles(2))[0]
	importer := f.Sibling("importer")
	importer.CreateTable(importer.Ident, steptest.WithProps(table.DefaultNameMappingKey, `[{"field-id":1,"names":["id"]}]`))
	tabletest.AppendFiles(t, importer.Load(), 1, 1)
	f.RewriteAll()
	mustExpire(f, maintenance.ExpireOptions{})
	importer.CommitUnchecked(nil, imported)

	f.AgeTrash(steptest.TenDays)
	_, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Len(t, f.TrashFiles(), 1)

	_, err = f.Apply(maintenance.RestoreOptions{AllRuns: true})
	require.NoError(t, err)
	f.AgeAllFiles()
	f.TrashOrphans()
	require.Len(t, tabletest.Rows(t, importer.Load()), 4)
}

func TestImporters_UnreadableTableBlocksOnlyItsSources(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	importer, files := importOneFile(f, asURI)
	mustExpire(f, maintenance.ExpireOptions{})
	other := f.Sibling("other")
	unrelated := localPath(tabletest.Files(t, other.CreateWithFiles(2))[0])
	other.RewriteAll()
	replaced := localPath(tabletest.Files(t, f.Load())[0])
	f.RewriteAll()
	f.AgeAllFiles()

	require.NoError(t, os.Remove(localPath(importer.Load().CurrentSnapshot().ManifestList)))
	before := f.AllFiles()
	for _, step := range []maintenance.Step{maintenance.ExpireOptions{}, maintenance.OrphanOptions{}} {
		_, err := f.Apply(step)
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.ErrorContains(t, err, "table ns.importer has imported files of this table and is unreadable")
		f.RequireDeleted(before)
	}

	rep := mustExpire(other, maintenance.ExpireOptions{})
	require.Contains(t, strings.Join(rep.Notes, " "), "could not be read to check for imported files, such as ns.importer")
	require.NoFileExists(t, unrelated)

	require.NoError(t, f.Catalog.Client().DropTable(t.Context(), importer.Ident))
	mustExpire(f, maintenance.ExpireOptions{})
	f.TrashOrphans()
	require.NoFileExists(t, replaced)
	require.NoFileExists(t, files[0])
}

// No run has seen the importer while it was intact.
func TestImporters_CorruptHistoryHidesNoLiveImport(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	importer, files := importOneFile(f, asURI)
	lost := importer.Load().CurrentSnapshot().ManifestList
	tabletest.AppendFiles(t, importer.Load(), 1, 1)
	require.NoError(t, os.Remove(localPath(lost)))

	_, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.FileExists(t, files[0])
}

func TestImporters_AreFoundWithoutTheCatalogsListing(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	_, files := importOneFile(f, asURI)
	mustExpire(f, maintenance.ExpireOptions{})
	f.AgeAllFiles()

	f.Commit.Catalog = unlistableCatalog{f.Catalog}
	f.TrashOrphans()
	require.FileExists(t, files[0])
}

func TestImporters_AreReadOnceAndOnlyForDataFiles(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var loads []string
	var opened []string
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		mu.Lock()
		defer mu.Unlock()
		if c.Op == storetest.Open && strings.HasSuffix(c.Path, ".avro") {
			opened = append(opened, c.Path)
		}
		return storetest.Fault{}
	}).Wrap})
	importer, _ := importOneFile(f, asURI)
	plain, appended, other := f.Sibling("plain"), f.Sibling("appended"), f.Sibling("other")
	for _, sibling := range []*steptest.Fixture{plain, appended, other} {
		tabletest.AppendFiles(t, sibling.CreateTable(sibling.Ident), 2, 1)
		sibling.CommitUpdates(table.NewRemovePropertiesUpdate([]string{table.DefaultNameMappingKey}))
	}
	other.RewriteAll()
	f.Catalog.AfterLoad = func(tbl *table.Table) *table.Table {
		mu.Lock()
		defer mu.Unlock()
		loads = append(loads, tbl.Identifier()[1])
		return tbl
	}
	wasRead := func(name string) bool {
		return slices.ContainsFunc(opened, func(path string) bool { return strings.Contains(path, "/"+name+"/metadata/") })
	}

	opened = nil
	require.Positive(t, mustExpire(appended, maintenance.ExpireOptions{}).Expire.Files.Deleted)
	require.False(t, wasRead("importer"), "only a manifest list was removed")

	both := maintenance.Tables{Names: []table.Identifier{f.Ident, other.Ident}}
	_, err := f.Maintainer().Apply(t.Context(), both, maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.True(t, wasRead("importer"))
	require.False(t, wasRead("plain"), "it has no name mapping")
	require.Len(t, slices.DeleteFunc(loads, func(name string) bool { return name != importer.Ident[1] }), 1)
}

// Allowing the source's location lets compaction read its files, but they remain the source's.
func TestImporters_CannotRemoveLiveFilesOfTheirSource(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	source := f.Sibling("source")
	files := tabletest.Files(t, source.CreateWithFiles(3))
	rows := tabletest.Rows(t, source.Load())
	f.CreateTable(f.Ident)
	f.Import(files...)
	f.Settings["defaults.expire.locations"] = source.Load().Location()

	require.Equal(t, 3, f.RewriteAll().Rewritten.FilesIn)
	rep := mustExpire(f, maintenance.ExpireOptions{})
	require.Zero(t, rep.Expire.Files.ContentFiles)
	require.Equal(t, rows, tabletest.Rows(t, source.Load()))
}

// Both tables have imported a file of a plain directory, in which the operator has allowed the first table to delete.
func TestImporters_KeepFilesInAllowedLocation(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	files := createWithImportedFiles(f, "landing/a", "landing/b")
	importer := f.Sibling("importer")
	importer.CreateTable(importer.Ident)
	importer.Import(asURI(files[0]))
	f.Settings["defaults.expire.locations"] = asURI(f.Dir + "/landing")

	mustExpire(f, maintenance.ExpireOptions{})
	require.FileExists(t, files[0])
	require.NoFileExists(t, files[1])

	f.RewriteAll()
	require.NoError(t, os.Remove(localPath(importer.Load().CurrentSnapshot().ManifestList)))
	_, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorContains(t, err, "table ns.importer has imported files")
}

// The advice must end the error, and must not expose the files of other importers.
func TestImporters_AdviceAboutAnUnreadableTable(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	_, files := importOneFile(f, asURI)
	mustExpire(f, maintenance.ExpireOptions{})
	record := f.Load().Location() + "/_compactor/importers.json"
	f.AgeAllFiles()

	f.Commit.Catalog = unreadableImporter{f.Catalog, storetest.ErrInjected}
	_, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorContains(t, err, "delete the record "+record)
	require.NotContains(t, err.Error(), "drop")

	second := f.Sibling("second")
	second.CreateTable(second.Ident)
	second.Import(tabletest.Files(t, f.Load())...)
	writeRecord(f, "importers.json", []string{"ns.importer", "ns.second"})
	_, err = f.Apply(maintenance.OrphanOptions{})
	require.ErrorContains(t, err, "remove its name from the record "+record)

	writeRecord(f, "importers.json", []string{"ns.second"})
	f.TrashOrphans()
	require.NoFileExists(t, files[0])
}
