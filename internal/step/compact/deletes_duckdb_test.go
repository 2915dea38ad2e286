package compact_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// duckDBTable has eight data files of nine rows, which count as full-size, and gets the delete files of DuckDB 1.5.
type duckDBTable struct {
	*steptest.Fixture

	data []string
}

func newDuckDBTable(t *testing.T) duckDBTable {
	t.Helper()
	f := steptest.New(t, steptest.Options{})
	return duckDBTable{f, tabletest.Files(t, tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident), 8, 9))}
}

// delete commits one delete file for the data file with the given index.
func (d duckDBTable) delete(file int, positions ...int64) {
	tabletest.CommitDuckDBDelete(d.T, d.Load(), d.data[file], d.data[file], positions...)
}

// removeDataFile removes a data file and leaves its delete files, as another tool's rewrite can.
func (d duckDBTable) removeDataFile(file int) {
	d.CommitUnchecked(slices.DeleteFunc(steptest.CurrentFiles(d.T, d.Load()), func(df iceberg.DataFile) bool { return df.FilePath() != d.data[file] }))
}

// deleteRules are the options of a compaction that no file's size causes.
type deleteRules struct {
	files      int     // the delete file threshold
	ratio      float64 // the delete ratio threshold
	batchFiles int
	cold       *snapshot.Cold
}

func (r deleteRules) step() maintenance.Step {
	return steptest.Tuned(maintenance.CompactOptions{MinFileSize: 1, DeleteRatioThreshold: r.ratio}, func(o *compact.Options) {
		o.Plan.DeleteFileThreshold = r.files
		o.Plan.BatchFiles = r.batchFiles
		o.Cold = r.cold
	})
}

// compact runs a compaction that keeps the rows, agrees with its dry run, and leaves no work.
func (d duckDBTable) compact(r deleteRules) result.Step {
	d.T.Helper()
	rows := tabletest.Rows(d.T, d.Load())
	preview, err := d.Apply(steptest.DryRun(r.step(), true))
	require.NoError(d.T, err)

	rep, err := d.Apply(r.step())
	require.NoError(d.T, err)
	require.Equal(d.T, rows, tabletest.Rows(d.T, d.Load()))
	require.Equal(d.T, rep.Status == outcome.Done, preview.Plan != nil)
	if preview.Plan != nil {
		require.Equal(d.T, rep.Rewritten.FilesIn, preview.Plan.Total.Files)
	}

	again, err := d.Apply(r.step())
	require.NoError(d.T, err)
	require.Equal(d.T, outcome.NothingToDo, again.Status, again.Reason)
	return rep
}

// replaced returns the indexes of the original data files that have left the table.
func (d duckDBTable) replaced() (files []int) {
	live := tabletest.Files(d.T, d.Load())
	for i, path := range d.data {
		if !slices.Contains(live, path) {
			files = append(files, i)
		}
	}
	return files
}

func TestDuckDBDeletes_CountAgainstTheirOwnFile(t *testing.T) {
	for name, c := range map[string]struct {
		write       func(duckDBTable)
		threshold   int
		replaced    []int
		deleteFiles int
	}{
		"five deletes in one file": {func(d duckDBTable) {
			for pos := range int64(5) {
				d.delete(3, pos)
			}
		}, 5, []int{3}, 0},
		"most of one file":            {func(d duckDBTable) { d.delete(3, 0, 1, 2, 3, 4, 5, 6, 7); d.delete(5, 0) }, 0, []int{3}, 1},
		"every file with deletes":     {func(d duckDBTable) { d.delete(3, 0); d.delete(5, 0) }, 1, []int{3, 5}, 0},
		"too few deletes in any file": {func(d duckDBTable) { d.delete(3, 0); d.delete(5, 0) }, 2, nil, 2},
		"the data file is gone":       {func(d duckDBTable) { d.delete(3, 0); d.removeDataFile(3) }, 1, []int{3}, 0},
	} {
		for planning, batchFiles := range map[string]int{"at once": 0, "in batches": 4} {
			t.Run(name+"/"+planning, func(t *testing.T) {
				d := newDuckDBTable(t)
				c.write(d)
				rules := deleteRules{files: c.threshold, batchFiles: batchFiles}
				if c.threshold > 0 {
					rules.ratio = 1
				}

				d.compact(rules)
				require.Equal(t, c.replaced, d.replaced())
				require.Len(t, tabletest.DeleteFilePaths(t, d.Load()), c.deleteFiles)
			})
		}
	}
}

// A merge into one file for the whole partition would make the deletes count against every data file.
func TestDuckDBDeletes_StayWithTheirFileAfterMerge(t *testing.T) {
	d := newDuckDBTable(t)
	for i, file := range []int{1, 1, 2, 2, 4} {
		d.delete(file, int64(i))
	}

	rep := d.compact(deleteRules{})
	require.Equal(t, []int{0, 5, 3}, []int{rep.Rewritten.FilesIn, rep.DeletesRemoved, rep.DeletesAdded})

	d.compact(deleteRules{files: 1})
	require.Equal(t, []int{1, 2, 4}, d.replaced())
	require.Empty(t, tabletest.DeleteFilePaths(t, d.Load()))
}

// Spark's rewrite_table_path leaves the old path in the bound.
func TestDuckDBDeletes_WrongBoundKeepsRowsDeleted(t *testing.T) {
	for name, c := range map[string]struct {
		deletes int64
		rules   deleteRules
	}{
		"no work":            {1, deleteRules{}},
		"merge":              {5, deleteRules{ratio: 1}},
		"rewrite":            {1, deleteRules{files: 1}},
		"rewrite in batches": {1, deleteRules{files: 1, batchFiles: 4}},
	} {
		for _, bound := range []string{"old path", "another live file"} {
			t.Run(name+"/"+bound, func(t *testing.T) {
				d := newDuckDBTable(t)
				named := d.data[5]
				if bound == "old path" {
					named = "s3://old/data/0.parquet"
				}
				for pos := range c.deletes {
					tabletest.CommitDuckDBDelete(t, d.Load(), d.data[3], named, pos)
				}
				rows := tabletest.Rows(t, d.Load())
				require.Len(t, rows, 8*9-int(c.deletes))

				// A bound that names another live file wastes the first run.
				var rep result.Step
				for range 3 {
					var err error
					rep, err = d.Apply(c.rules.step())
					require.NoError(t, err)
					require.Equal(t, rows, tabletest.Rows(t, d.Load()))
				}
				require.Equal(t, outcome.NothingToDo, rep.Status)
				require.Equal(t, c.rules.files > 0, slices.Contains(d.replaced(), 3))
				require.Len(t, tabletest.DeleteFilePaths(t, d.Load()), 1-c.rules.files)
			})
		}
	}
}

func TestDuckDBDeletes_UnreadableFileStays(t *testing.T) {
	d := newDuckDBTable(t)
	tabletest.CommitDuckDBDelete(t, d.Load(), d.data[3], "s3://old/data/0.parquet", 0)
	require.NoError(t, os.Remove(strings.TrimPrefix(tabletest.DeleteFilePaths(t, d.Load())[0], "file://")))

	rep, err := d.Apply(deleteRules{}.step())
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
}

// The delete file references no live data file, but it is the only evidence of the lost delete.
func TestDuckDBDeletes_LostDeleteOfMovedTable(t *testing.T) {
	d := newDuckDBTable(t)
	d.removeDataFile(3)
	tabletest.CommitDuckDBDelete(t, d.Load(), d.data[3], "s3://old/data/0.parquet", 0)

	_, err := d.Apply(deleteRules{}.step())
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Len(t, tabletest.DeleteFilePaths(t, d.Load()), 1)
}

// The deletes of a data file in a cold manifest do not count against the small files that the plan has read.
func TestDuckDBDeletes_DataFileInColdManifest(t *testing.T) {
	d := newDuckDBTable(t)
	cold, _, err := snapshot.FindCold(t.Context(), d.Load(), snapshot.ColdOptions{})
	require.NoError(t, err)
	tabletest.Append(t, d.Load(), `[{"id":1000,"s":"x"}]`)
	d.delete(3, 0)
	d.delete(5, 0)
	cold.Sequence = d.Load().Metadata().LastSequenceNumber()

	rep := d.compact(deleteRules{files: 2, cold: cold})
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Equal(t, 1, rep.ManifestsSkipped)
}
