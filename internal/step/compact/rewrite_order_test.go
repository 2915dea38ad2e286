package compact_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// filesPerLookup returns the most data files that iceberg-go plans to read for one of some IDs below limit.
func filesPerLookup(f *steptest.Fixture, limit int64) (most int) {
	for id := int64(1); id < limit; id += limit / 17 {
		tasks, err := f.Load().Scan(table.WithRowFilter(iceberg.EqualTo(iceberg.Reference("id"), id))).PlanFiles(f.T.Context())
		require.NoError(f.T, err)
		most = max(most, len(tasks))
	}
	return most
}

// upsertRows replaces or inserts rows by their ID.
func upsertRows(f *steptest.Fixture, rows string) {
	tbl := f.Load()
	keys := tabletest.WriteFile(f.T, tbl, rows)
	deletes, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentEqDeletes, keys.FilePath(), iceberg.ParquetFile,
		nil, nil, nil, keys.Count(), keys.FileSizeBytes())
	require.NoError(f.T, err)
	deletes.EqualityFieldIDs([]int{1}).NullValueCounts(keys.NullValueCounts())
	deletes.LowerBoundValues(keys.LowerBoundValues()).UpperBoundValues(keys.UpperBoundValues())

	tx := tbl.NewTransaction()
	require.NoError(f.T, tx.NewRowDelta(nil).AddRows(tabletest.WriteFile(f.T, tbl, rows)).AddDeletes(deletes.Build()).Commit(f.T.Context()))
	_, err = tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

// declareKey makes id the table's identifier field.
func declareKey(f *steptest.Fixture) {
	tx := f.Load().NewTransaction()
	require.NoError(f.T, tx.UpdateSchema(true, true).SetIdentifierField([][]string{{"id"}}).Commit())
	_, err := tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

func TestObservedOrder_LookupsReadOneFile(t *testing.T) {
	testenv.Integration(t)
	const files, rowsPerFile = 12, 4000
	for name, c := range map[string]struct {
		updates  int
		tasks    bool
		sortedBy string
	}{
		"updates are sorted":   {updates: 2, sortedBy: "id"},
		"updates, by a worker": {updates: 2, tasks: true},
		"only a declared key":  {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{Verify: true})
			tbl := f.CreateTable(f.Ident)
			for i := range files {
				tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(i*5%files*rowsPerFile, rowsPerFile))
			}
			if c.updates == 0 {
				declareKey(f)
			}
			for update := range c.updates {
				var rows []string
				for id := update; id < files*rowsPerFile; id += 500 {
					rows = append(rows, fmt.Sprintf(`{"id":%d,"s":"updated"}`, id))
				}
				upsertRows(f, "["+strings.Join(rows, ",")+"]")
			}
			rows := tabletest.Rows(t, f.Load())

			o := maintenance.CompactOptions{TargetFileSize: 2 * tabletest.LargestFileSize(t, tbl)}
			if c.tasks {
				var publish maintenance.PublishOptions
				tasks, err := f.Tasks(o)
				require.NoError(t, err)
				require.NoError(t, f.Work(tasks, func(r maintenance.TaskResult) error {
					publish.Results = append(publish.Results, r)
					return nil
				}))
				_, err = f.Apply(publish)
				require.NoError(t, err)
			} else {
				rep, err := f.Apply(o)
				require.NoError(t, err)
				column, _, _ := strings.Cut(rep.SortedBy, " ")
				require.Equal(t, c.sortedBy, column)
			}

			require.Greater(t, len(tabletest.Files(t, f.Load())), 1)
			require.Equal(t, 1, filesPerLookup(f, files*rowsPerFile))
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			require.True(t, f.Load().SortOrder().IsUnsorted())
			rep, err := f.Apply(o)
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)
		})
	}
}

func TestKeyBounds_NewKeysRewriteNothing(t *testing.T) {
	f := steptest.New(t, steptest.Options{Verify: true})
	tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident), 2, 100)
	upsertRows(f, tabletest.SequentialRows(199, 2)) // Its bounds touch those of the last file.
	needed := tabletest.DeleteFilePaths(t, f.Load())
	for i := range 3 {
		upsertRows(f, tabletest.SequentialRows(201+100*i, 100))
	}
	files, rows := tabletest.Files(t, f.Load()), tabletest.Rows(t, f.Load())
	require.Len(t, rows, 501)

	_, err := f.Apply(maintenance.CompactOptions{MinFileSize: 1, RewriteDeletes: new(false)})
	require.NoError(t, err)
	require.ElementsMatch(t, files, tabletest.Files(t, f.Load()))
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	live, _ := f.PathsByStatus()
	require.ElementsMatch(t, slices.Concat(files, needed), live)
}

// Each daily load has four files in the order of id, so id separates most pairs of files.
func TestCommitOrder_KeepsDailyLoadsTogether(t *testing.T) {
	testenv.Integration(t)
	for name, c := range map[string]struct {
		version   string
		hasDelete bool
		hasKey    bool
	}{
		"version 1":      {version: "1"},
		"version 2":      {version: "2"},
		"after a delete": {version: "2", hasDelete: true},
		"with a key":     {version: "2", hasKey: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateTable(f.Ident, steptest.WithProps("format-version", c.version))
			for day := range 12 {
				var files []iceberg.DataFile
				for part := range 4 {
					rows := make([]string, 1000)
					for i := range rows {
						rows[i] = fmt.Sprintf(`{"id":%d,"s":"day %02d"}`, 12*(1000*part+i)+day, day)
					}
					files = append(files, tabletest.WriteFile(t, tbl, "["+strings.Join(rows, ",")+"]"))
				}
				tx := f.Load().NewTransaction()
				require.NoError(t, tx.AddDataFiles(t.Context(), files, nil))
				_, err := tx.Commit(t.Context())
				require.NoError(t, err)
			}
			if c.hasKey {
				declareKey(f)
			}
			if c.hasDelete {
				f.DeleteByPosition(15)
			}

			_, err := f.Apply(maintenance.CompactOptions{TargetFileSize: 4 * tabletest.LargestFileSize(t, f.Load())})
			require.NoError(t, err)
			require.Greater(t, len(tabletest.Files(t, f.Load())), 2)
			tasks, err := f.Load().Scan(table.WithRowFilter(iceberg.EqualTo(iceberg.Reference("s"), "day 05"))).PlanFiles(t.Context())
			require.NoError(t, err)
			require.LessOrEqual(t, len(tasks), 2)
		})
	}
}

func TestCommitOrder_FollowsTheManifestWithinACommit(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident), 12, 4000)

	_, err := f.Apply(maintenance.CompactOptions{TargetFileSize: 2 * tabletest.LargestFileSize(t, tbl)})
	require.NoError(t, err)
	require.Greater(t, len(tabletest.Files(t, f.Load())), 1)
	require.Equal(t, 1, filesPerLookup(f, 12*4000))
}
