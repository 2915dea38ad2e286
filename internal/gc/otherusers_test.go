package gc_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/store/tablepath"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// writeRecord writes one of the records of f's table.
func writeRecord(f *steptest.Fixture, name string, value any) {
	data, err := json.Marshal(value)
	require.NoError(f.T, err)
	require.NoError(f.T, os.WriteFile(f.WriteOrphan(f.Load().Location(), "_compactor/"+name, 0), data, 0o600))
}

// referenceFrom creates the table name next to that of f, with the given properties and no name mapping, and adds file to it.
func referenceFrom(f *steptest.Fixture, name string, file iceberg.DataFile, props ...string) *steptest.Fixture {
	other := f.Sibling(name)
	tabletest.AppendFiles(f.T, other.CreateTable(other.Ident), 1, 1)
	other.CommitUnchecked(nil, file)
	other.CommitUpdates(table.NewRemovePropertiesUpdate([]string{table.DefaultNameMappingKey}))
	for pair := range slices.Chunk(props, 2) {
		other.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{pair[0]: pair[1]}))
	}
	return other
}

// recordLostRef records a lost tag of f's table, whose snapshot has manifestList and is in metadataFile.
func recordLostRef(f *steptest.Fixture, manifestList, metadataFile string) {
	writeRecord(f, "cleanup.json", []any{map[string]any{
		"id": "lost", "table-uuid": f.Load().Metadata().TableUUID(),
		"lost-ref": map[string]any{"name": "audit", "type": "tag", "snapshot-id": 1, "manifest-list": manifestList, "metadata-file": metadataFile},
	}})
}

const someNameMapping = `[{"field-id":1,"names":["id"]}]`

// otherUsers has a function for each kind of user, which makes that user need a data file of f's table.
var otherUsers = map[string]func(f *steptest.Fixture, file iceberg.DataFile){
	"nobody": func(*steptest.Fixture, iceberg.DataFile) {},
	"another catalog": func(f *steptest.Fixture, file iceberg.DataFile) {
		f.InSecondCatalog().CommitUnchecked(nil, file)
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"comment": "the entries have diverged"}))
	},
	"a lost tag": func(f *steptest.Fixture, file iceberg.DataFile) {
		dropped := referenceFrom(f, "dropped", file)
		recordLostRef(f, dropped.Load().CurrentSnapshot().ManifestList, f.Load().MetadataLocation())
		require.NoError(f.T, f.Catalog.Client().DropTable(f.T.Context(), dropped.Ident))
	},
	"a neighbor": func(f *steptest.Fixture, file iceberg.DataFile) {
		referenceFrom(f, "neighbor", file, table.WriteDataPathKey, f.Load().Location()+"/data")
	},
	"a neighbor that has moved out": func(f *steptest.Fixture, file iceberg.DataFile) {
		neighbor := referenceFrom(f, "neighbor", file, table.WriteDataPathKey, f.Load().Location()+"/data")
		stray := f.WriteOrphan(f.Load().Location(), "data/stray.parquet", steptest.TenDays)
		_, err := f.Apply(maintenance.OrphanOptions{})
		require.Error(f.T, err)
		require.NoError(f.T, os.Remove(stray))
		neighbor.CommitUpdates(table.NewRemovePropertiesUpdate([]string{table.WriteDataPathKey}))
	},
	"a neighbor that has moved out after a run on all tables": func(f *steptest.Fixture, file iceberg.DataFile) {
		neighbor := referenceFrom(f, "neighbor", file, table.WriteDataPathKey, f.Load().Location()+"/data")
		_, _ = f.Maintainer().Apply(f.T.Context(), maintenance.Tables{All: true}, maintenance.ManifestsOptions{}) // The neighbor may lack the file.
		neighbor.CommitUpdates(table.NewRemovePropertiesUpdate([]string{table.WriteDataPathKey}))
	},
	"an importer": func(f *steptest.Fixture, file iceberg.DataFile) {
		referenceFrom(f, "importer", file, table.DefaultNameMappingKey, someNameMapping)
	},
	"an importer in another catalog": func(f *steptest.Fixture, file iceberg.DataFile) {
		writeRecord(f, "imported.json", map[string]string{tablepath.Canonical(file.FilePath()): "ns.elsewhere"})
	},
}

func TestOtherUsers_EveryDeleterHeedsEveryUser(t *testing.T) {
	t.Parallel()
	release := func(f *steptest.Fixture) { mustExpire(f, maintenance.ExpireOptions{KeepFiles: true}) }
	for deleter, d := range map[string]struct {
		prepare func(f *steptest.Fixture) // leaves the replaced files to the deleter
		remove  func(f *steptest.Fixture, path string) error
	}{
		"expiration": {func(*steptest.Fixture) {}, func(f *steptest.Fixture, _ string) error {
			_, err := f.Apply(maintenance.ExpireOptions{})
			return err
		}},
		"orphan removal": {release, func(f *steptest.Fixture, path string) error {
			f.SetAge(localPath(path), steptest.TenDays)
			_, err := f.Apply(maintenance.OrphanOptions{})
			return err
		}},
		"purge": {func(f *steptest.Fixture) {
			f.UseTrash()
			mustExpire(f, maintenance.ExpireOptions{})
		}, func(f *steptest.Fixture, _ string) error {
			_, err := gc.PurgeTrash(f.T.Context(), newOwnerOf(f), f.Load(), gc.PurgeOptions{All: true})
			return err
		}},
		"rejected commit": {release, func(f *steptest.Fixture, path string) error {
			require.NoError(f.T, gc.RecordRejected(f.T.Context(), f.Load(), "earlier", []string{path}))
			_, err := gc.DeleteRejected(f.T.Context(), newOwnerOf(f), f.Load(), "later")
			return err
		}},
	} {
		for user, use := range otherUsers {
			t.Run(deleter+"/"+user, func(t *testing.T) {
				t.Parallel()
				f := steptest.New(t, steptest.Options{})
				file := steptest.CurrentFiles(t, f.CreateWithFiles(2))[0]
				f.RewriteAll()
				d.prepare(f)
				use(f, file)

				err := d.remove(f, file.FilePath())
				isKept := slices.ContainsFunc(f.AllFiles(), func(path string) bool { return strings.Contains(path, filepath.Base(file.FilePath())) })
				require.Equal(t, user != "nobody", isKept, "%v", err)
				if user == "nobody" {
					require.NoError(t, err)
				}
			})
		}
	}
}

func TestOtherUsers_OldMetadataOfALostTagStays(t *testing.T) {
	t.Parallel()
	for _, isLost := range []bool{false, true} {
		f := steptest.New(t, steptest.Options{})
		props := steptest.WithProps(table.MetadataDeleteAfterCommitEnabledKey, "true", table.MetadataPreviousVersionsMaxKey, "1")
		tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, props), 2, 1)
		logged := f.LoggedVersions()[0]
		if isLost {
			recordLostRef(f, tbl.CurrentSnapshot().ManifestList, asURI(logged))
		}

		f.RewriteAll()
		require.Equal(t, isLost, slices.Contains(f.AllFiles(), logged))
	}
}

func TestOtherUsers_FilesOfAFormerNeighborAreFreed(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	file := steptest.CurrentFiles(t, f.CreateWithFiles(2))[0]
	f.RewriteAll()
	mustExpire(f, maintenance.ExpireOptions{KeepFiles: true})
	otherUsers["a neighbor that has moved out"](f, file)
	f.AgeAllFiles()
	f.TrashOrphans()
	require.FileExists(t, localPath(file.FilePath()))

	require.NoError(t, f.Catalog.Client().DropTable(t.Context(), f.Sibling("neighbor").Ident))
	f.TrashOrphans()
	require.NoFileExists(t, localPath(file.FilePath()))
	require.NoFileExists(t, localPath(f.Load().Location())+"/_compactor/importers.json")
}

// The importer is the last of more tables than a search for a named table reaches.
func TestImporters_InALargeCatalog(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	idle := f.Sibling("idle")
	due, later := steptest.CurrentFiles(t, f.CreateWithFiles(2)), steptest.CurrentFiles(t, idle.CreateWithFiles(2))
	referenceFrom(f, "x_importer", due[0], table.DefaultNameMappingKey, someNameMapping).CommitUnchecked(nil, later[0])
	filler := f.CreateTable(f.Sibling("x_000").Ident)
	for i := 1; i < 150; i++ {
		f.RegisterMetadata(f.Sibling(fmt.Sprintf("x_%03d", i)).Ident, filler.MetadataLocation())
	}
	f.RegisterMetadata(f.Sibling("x_broken").Ident, filler.MetadataLocation()+".lost")
	f.RewriteAll()

	_, err := f.Maintainer().Apply(t.Context(), maintenance.Tables{All: true, Exclude: []string{"ns.x_*"}}, maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.FileExists(t, localPath(due[0].FilePath()))
	require.NoFileExists(t, localPath(due[1].FilePath()))

	idle.RewriteAll()
	mustExpire(idle, maintenance.ExpireOptions{})
	require.FileExists(t, localPath(later[0].FilePath()))
	require.NoFileExists(t, localPath(later[1].FilePath()))
}
