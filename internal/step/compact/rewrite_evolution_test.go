package compact_test

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// createHistory creates a table that is partitioned by s in spec 1, with six partitions of the given number of files.
// Each file has rows of both buckets of evolveSpec.
func createHistory(f *steptest.Fixture, filesPerPartition int) (rows []string) {
	f.CreateTable(f.Ident)
	tbl := partitionByS(f)
	for i := range 6 * filesPerPartition {
		const row = `{"id":%d,"s":"%c"}`
		s := 'a' + i%6
		tbl = tabletest.Append(f.T, tbl, fmt.Sprintf("["+row+","+row+","+row+"]", 1, s, 3, s, 100+i, s))
	}
	return tabletest.Rows(f.T, tbl)
}

func alter(f *steptest.Fixture, change func(*table.Transaction) error) {
	tx := f.Load().NewTransaction()
	require.NoError(f.T, change(tx))
	_, err := tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

func TestEvolution_FinerSpecLeavesTheHistory(t *testing.T) {
	for name, props := range map[string]iceberg.Properties{"defaults": {"owner": "test"}, "declared order": {"compactor.compact.sort-order": "id"}} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			createHistory(f, 1)
			evolveSpec(f)
			f.CommitUpdates(table.NewSetPropertiesUpdate(props))
			files := tabletest.Files(t, f.Load())

			rep, err := f.Apply(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)
			require.Contains(t, rep.Reason, "6 files have the old partitioning")
			require.Equal(t, files, tabletest.Files(t, f.Load()))
		})
	}
}

func TestEvolution_SmallFilesMergeInTheirSpec(t *testing.T) {
	f := steptest.New(t, steptest.Options{Verify: true})
	rows := createHistory(f, 5)
	evolveSpec(f)

	for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
		rep, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, want, rep.Status)
		require.Empty(t, rep.Notes)
		require.Len(t, tabletest.Files(t, f.Load()), 6)
		requireDataSpecs(f, 1)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}

func TestEvolution_CoarserSpecMergesPartitions(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := createHistory(f, 1)
	alter(f, func(tx *table.Transaction) error { return tx.UpdateSpec(true).RemoveField("s").Commit() })

	_, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Len(t, tabletest.Files(t, f.Load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestEvolution_OnlyRewriteAllDividesPartitions(t *testing.T) {
	for name, o := range map[string]maintenance.CompactOptions{
		"sort order": {SortBy: "id"}, "clustering": {ClusterBy: "id, s"}, "target size": {TargetFileSize: 64 << 20},
		"minimum size": {MinFileSize: 1 << 20}, "few input files": {MinInputFiles: 2}, "many input files": {MinInputFiles: 10},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			rows := createHistory(f, 2)
			evolveSpec(f)

			_, err := f.Apply(o)
			require.NoError(t, err)
			requireDataSpecs(f, 1)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))

			o.RewriteAll = true
			planned, err := f.Apply(steptest.DryRun(o, true))
			require.NoError(t, err)
			require.True(t, planned.Plan.Total.Repartitions)
			require.NotContains(t, planned.Reason, "into 1 file")

			_, err = f.Apply(o)
			require.NoError(t, err)
			require.Len(t, tabletest.Files(t, f.Load()), 12)
			requireDataSpecs(f, 2)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// The files can stay in their spec only as they are. That needs attention only if they should be merged.
func TestEvolution_DroppedSourceColumn(t *testing.T) {
	for filesPerPartition, want := range map[int]error{1: nil, 5: outcome.ErrSkipped} {
		f := steptest.New(t, steptest.Options{})
		createHistory(f, filesPerPartition)
		alter(f, func(tx *table.Transaction) error {
			return tx.UpdateSpec(true).RemoveField("s").AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "bucket").Commit()
		})
		alter(f, func(tx *table.Transaction) error {
			return tx.UpdateSchema(true, false).DeleteColumn([]string{"s"}).Commit()
		})

		_, err := f.Apply(maintenance.CompactOptions{})
		require.ErrorIs(t, err, want)
		if want != nil {
			require.ErrorContains(t, err, "run compact with --rewrite-all")
		}
		f.RewriteAll()
		require.Len(t, tabletest.Files(t, f.Load()), 2)
	}
}
