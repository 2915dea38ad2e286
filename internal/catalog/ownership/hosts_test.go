package ownership_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// withoutHeaders fails to load the other tables for a search, as during an outage.
type withoutHeaders struct{ *steptest.Catalog }

func (withoutHeaders) LoadHeader(context.Context, table.Identifier) (*metadatafile.Header, error) {
	return nil, storetest.ErrInjected
}

// copyInto copies local files to dir, and returns the locations of the copies.
func copyInto(t *testing.T, dir string, files []string) (copies []string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(dir, 0o700))
	for i, file := range files {
		raw, err := os.ReadFile(strings.TrimPrefix(file, "file://"))
		require.NoError(t, err)
		path := fmt.Sprintf("%s/%d.parquet", dir, i)
		require.NoError(t, os.WriteFile(path, raw, 0o600))
		copies = append(copies, "file://"+path)
	}
	return copies
}

func setDataPath(f *steptest.Fixture, dir string) {
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: dir}))
}

func TestHosts_CompactionSkipsOnlyFilesOfOtherTables(t *testing.T) {
	t.Parallel()
	// Each case gets the files of the table source, and returns the files that the table of f imports.
	for name, c := range map[string]struct {
		arrange   func(f, source *steptest.Fixture, files []string) []string
		isSkipped bool
	}{
		"in its location": {isSkipped: true, arrange: func(_, _ *steptest.Fixture, files []string) []string { return files }},
		"behind dot segments": {isSkipped: true, arrange: func(f, _ *steptest.Fixture, files []string) (spelled []string) {
			for _, file := range files {
				spelled = append(spelled, f.Load().Location()+"/../source/data/"+filepath.Base(file))
			}
			return spelled
		}},
		"behind links": {isSkipped: true, arrange: func(f, _ *steptest.Fixture, files []string) (links []string) {
			for _, file := range files {
				link := strings.TrimPrefix(f.Load().Location(), "file://") + "/data/link-" + filepath.Base(file)
				require.NoError(f.T, os.Symlink(strings.TrimPrefix(file, "file://"), link))
				links = append(links, "file://"+link)
			}
			return links
		}},
		"in its write path": {isSkipped: true, arrange: func(f, source *steptest.Fixture, files []string) []string {
			setDataPath(source, "file://"+f.Dir+"/elsewhere")
			return copyInto(f.T, f.Dir+"/elsewhere/day=1", files)
		}},
		"hashed, in its write path above both tables": {isSkipped: true, arrange: func(f, source *steptest.Fixture, files []string) []string {
			setDataPath(source, "file://"+f.Dir)
			return copyInto(f.T, f.Dir+"/0101/0110/1001/10110010/ns.db/source", files)
		}},
		"the table claims the directory as its write path": {isSkipped: true, arrange: func(f, _ *steptest.Fixture, files []string) []string {
			setDataPath(f, "file://"+f.Dir+"/warehouse")
			return files
		}},
		"the catalog fails to load it": {isSkipped: true, arrange: func(f, _ *steptest.Fixture, files []string) []string {
			f.Commit.Catalog = withoutHeaders{f.Catalog}
			return files
		}},

		"allowed by the operator": {arrange: func(f, source *steptest.Fixture, files []string) []string {
			f.Settings["defaults.expire.locations"] = source.Load().Location()
			return files
		}},
		"it was dropped": {arrange: func(f, source *steptest.Fixture, files []string) []string {
			require.NoError(f.T, f.Catalog.Client().DropTable(f.T.Context(), source.Ident))
			return files
		}},
		"a Hive directory in the warehouse": {arrange: func(f, _ *steptest.Fixture, files []string) []string {
			return copyInto(f.T, f.Dir+"/warehouse/ns.db/source_hive/day=1", files)
		}},
		"a Hive directory during an outage": {arrange: func(f, _ *steptest.Fixture, files []string) []string {
			f.Commit.Catalog = withoutHeaders{f.Catalog}
			return copyInto(f.T, f.Dir+"/warehouse/ns.db/hive/day=1", files)
		}},
		"a Hive directory under a write path above both tables": {arrange: func(f, source *steptest.Fixture, files []string) []string {
			setDataPath(source, "file://"+f.Dir)
			return copyInto(f.T, f.Dir+"/hive", files)
		}},
		"a directory above the other table": {arrange: func(f, _ *steptest.Fixture, files []string) []string {
			return copyInto(f.T, f.Dir+"/warehouse", files)
		}},
		"a shared write path": {arrange: func(f, source *steptest.Fixture, files []string) []string {
			setDataPath(source, "file://"+f.Dir+"/shared")
			setDataPath(f, "file://"+f.Dir+"/shared")
			return copyInto(f.T, f.Dir+"/shared", files)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			source := f.Sibling("source")
			files := tabletest.Files(t, source.CreateWithFiles(5))
			f.CreateWithFiles(5)
			imported := c.arrange(f, source, files)
			f.Import(imported...)
			rows := tabletest.Rows(t, f.Load())

			steps, err := f.Run(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.ElementsMatch(t, rows, tabletest.Rows(t, f.Load()))
			live := tabletest.Files(t, f.Load())
			if !c.isSkipped {
				require.Len(t, live, 1)
				return
			}
			require.Len(t, live, 6, "the table's own files are merged")
			require.Subset(t, live, imported)
			require.Equal(t, outcome.LimitationSharedLocation, steps["compact"].Limitation)
			require.Contains(t, steps["compact"].Skipped[0].Reason, "source")

			// The next run has nothing to commit.
			acquired := f.Claim.Acquired()
			steps, err = f.Run(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.True(t, steps["compact"].IsNotApplicable())
			require.Equal(t, acquired, f.Claim.Acquired())
		})
	}
}

// A directory with many files is read once, instead of looking up each file.
func TestHosts_FindsLinkAmongManyFiles(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	foreign := tabletest.Files(t, f.Sibling("source").CreateWithFiles(1))[0]
	tbl := f.CreateWithFiles(1)
	dir := strings.TrimPrefix(tbl.Location(), "file://") + "/data"
	own := copyInto(t, dir, slices.Repeat(tabletest.Files(t, tbl), 100))
	checker := commit.Begin(f.Commit, "test", tbl).Ownership

	found, err := checker.FindForeignFiles(t.Context(), tbl, own)
	require.NoError(t, err)
	require.Empty(t, found)

	link := dir + "/link.parquet"
	require.NoError(t, os.Symlink(strings.TrimPrefix(foreign, "file://"), link))
	found, err = checker.FindForeignFiles(t.Context(), tbl, append(own, "file://"+link))
	require.NoError(t, err)
	require.Equal(t, map[string]string{"file://" + link: "table ns.source"}, found)
}

func TestHosts_FilesImportedBeforeTheClaimAreSkipped(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	files := tabletest.Files(t, f.Sibling("source").CreateWithFiles(2))
	f.CreateWithFiles(5)
	f.Commit.BeforeRound = func() error {
		if !slices.Contains(tabletest.Files(t, f.Load()), files[0]) {
			f.Import(files...)
		}
		return nil
	}

	steps, err := f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, 5, steps["compact"].Rewritten.FilesIn)
}

func TestHosts_TasksOmitFilesOfOtherTables(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	files := tabletest.Files(t, f.Sibling("source").CreateWithFiles(2))
	f.CreateWithFiles(5)
	f.Import(files...)

	rep, _ := f.Apply(maintenance.CompactOptions{Remote: func(_ context.Context, tasks []maintenance.Task) (results []maintenance.TaskResult, _ error) {
		err := f.Work(tasks, func(r maintenance.TaskResult) error {
			results = append(results, r)
			return nil
		})
		return results, err
	}})
	require.Equal(t, 5, rep.Rewritten.FilesIn)
	require.Subset(t, tabletest.Files(t, f.Load()), files)
}

// Converted deletes would tell the table's owner which keys the other table's file has.
func TestHosts_DeletesAreNotMatchedWithFilesOfOtherTables(t *testing.T) {
	t.Parallel()
	for name, list := range map[string]func(f *steptest.Fixture, foreign iceberg.DataFile){
		"as a data file": func(f *steptest.Fixture, foreign iceberg.DataFile) {
			f.CreateTable(f.Ident)
			f.Import(foreign.FilePath())
			f.DeleteKeys(0, 1)
		},
		"as a delete file": func(f *steptest.Fixture, foreign iceberg.DataFile) {
			tabletest.CommitEqualityDelete(f.T, f.CreateWithFiles(2), foreign)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			list(f, steptest.CurrentFiles(t, f.Sibling("source").CreateWithFiles(1))[0])

			steps, err := f.Run(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.Equal(t, outcome.LimitationSharedLocation, steps["compact"].Limitation)
			require.Empty(t, steps["compact"].Rounds)
		})
	}
}

func TestHosts_StatisticsSkipFilesOfOtherTables(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	source := f.Sibling("source").CreateWithFiles(2)
	f.CreateWithFiles(1)
	f.Import(tabletest.Files(t, source)...)
	before, files := f.Load(), f.Files()

	_, err := f.Apply(maintenance.StatisticsOptions{})
	require.Equal(t, outcome.LimitationSharedLocation, outcome.LimitationOf(err))
	f.RequireUnchanged(before, files)

	f.Settings["defaults.expire.locations"] = source.Location()
	rep, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, 3, rep.Statistics.Files)
}

func TestHosts_RepairCopiesNoBoundsOfOtherTables(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	source := f.Sibling("source").CreateWithFiles(1)
	f.CreateTable(f.Ident)
	f.Import(tabletest.Files(t, source)...)
	f.Victim().Inject("wrong bounds")
	before, files := f.Load(), f.Files()

	rep, err := f.Apply(maintenance.RepairOptions{ReadData: true})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Contains(t, rep.Repair.Remaining[0].Action, "expire.locations")
	f.RequireUnchanged(before, files)

	f.Settings["defaults.expire.locations"] = source.Location()
	f.RequireRepaired(maintenance.RepairOptions{ReadData: true}, tabletest.Rows(t, source))
}

func TestHosts_ManifestsOfOtherTablesAreNotCopied(t *testing.T) {
	t.Parallel()
	// moveManifest moves a manifest of f's table into the directory of source.
	moveManifest := func(f *steptest.Fixture, source *table.Table) {
		victim := f.Victim()
		manifest := victim.Files(checktest.IsData)[0].Manifest
		moved := victim.Write(source.Location()+"/metadata/moved.avro", victim.Read(manifest))
		victim.EditListRecord(manifest, func(r checktest.Record) { r["manifest_path"] = moved })
	}

	for name, step := range map[string]maintenance.Step{
		"manifests": maintenance.ManifestsOptions{}, "compact": maintenance.CompactOptions{}, "statistics": maintenance.StatisticsOptions{},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			source := f.Sibling("source").CreateWithFiles(1)
			f.CreateWithSnapshots(6)
			moveManifest(f, source)
			before, files := f.Load(), f.Files()

			_, err := f.Apply(steptest.DryRun(step, true))
			require.ErrorIs(t, err, outcome.ErrSkipped)
			_, err = f.Apply(step)
			require.ErrorContains(t, err, "moved.avro is in the directory of table")
			f.RequireUnchanged(before, files)

			f.Settings["defaults.expire.locations"] = source.Location()
			rep, err := f.Apply(step)
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status)
		})
	}

	// The manifest list keeps its name, and changes after the step has checked it.
	for name, step := range map[string]maintenance.Step{"manifests": maintenance.ManifestsOptions{}, "compact": maintenance.CompactOptions{}} {
		t.Run(name+", listed under the claim", func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			source := f.Sibling("source").CreateWithFiles(1)
			f.CreateWithSnapshots(6)
			f.AfterRoundLoads(func() { moveManifest(f, source) })

			_, err := f.Apply(step)
			require.ErrorContains(t, err, "moved.avro is in the directory of table")
			require.Zero(t, f.Catalog.Commits)
		})
	}
}
