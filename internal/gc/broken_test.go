package gc_test

import (
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// createCompacted creates a table with one compaction, and returns the path of its output.
func createCompacted(f *steptest.Fixture) string {
	f.CreateWithFiles(6)
	_, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(f.T, err)
	return strings.TrimPrefix(steptest.CurrentFiles(f.T, f.Load())[0].FilePath(), "file://")
}

func TestExpire_KeepsInputsOfLostOutput(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		after   func(f *steptest.Fixture)
		problem string
	}{
		"missing":   {problem: "missing"},
		"truncated": {problem: "truncated"},
		"the compaction expires too, and its manifest was merged": {problem: "missing", after: func(f *steptest.Fixture) {
			tabletest.AppendFiles(f.T, f.Load(), 3, 2)
			rep, err := f.Apply(maintenance.ManifestsOptions{})
			require.NoError(f.T, err)
			require.Equal(f.T, outcome.Done, rep.Status)
		}},
		"its snapshot has expired": {problem: "missing", after: func(f *steptest.Fixture) {
			tabletest.AppendFiles(f.T, f.Load(), 1, 2)
			mustExpire(f, maintenance.ExpireOptions{})
			tabletest.AppendFiles(f.T, f.Load(), 1, 2)
		}},
		"the table was replaced, so its head has no parent": {problem: "missing", after: func(f *steptest.Fixture) {
			f.EditMetadata(func(meta map[string]any) {
				for _, snapshot := range meta["snapshots"].([]any) {
					delete(snapshot.(map[string]any), "parent-snapshot-id")
				}
			})
		}},
		"only a tag has the file": {problem: "missing", after: func(f *steptest.Fixture) {
			f.PointRef("v1", table.TagRef, table.MainBranch)
			f.RewriteAll()
		}},
		"an earlier expiration left its files": {problem: "missing", after: func(f *steptest.Fixture) {
			tabletest.AppendFiles(f.T, f.Load(), 1, 2)
			_, err := f.Apply(withDeleteLimit(1))
			require.NoError(f.T, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			output := createCompacted(f)
			if c.after != nil {
				c.after(f)
			}
			content, err := os.ReadFile(output)
			require.NoError(t, err)
			require.NoError(t, os.Truncate(output, 10))
			if c.problem == "missing" {
				require.NoError(t, os.Remove(output))
			}
			before := f.AllFiles()

			for _, dryRun := range []bool{true, false} {
				rep, err := f.Apply(steptest.DryRun(maintenance.ExpireOptions{RetainLast: 1}, dryRun))
				require.ErrorIs(t, err, outcome.ErrBroken)
				require.ErrorContains(t, err, output+" is "+c.problem)
				require.Empty(t, rep.Expire.Snapshots)
			}
			require.Equal(t, before, f.AllFiles())

			require.NoError(t, os.WriteFile(output, content, 0o600))
			_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Equal(t, f.ReachableFiles(), f.Files())
		})
	}
}

func TestPurge_WaitsUntilTheTableIsRepaired(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.UseTrash()
	output := createCompacted(f)
	mustExpire(f, maintenance.ExpireOptions{})
	f.AgeTrash(steptest.TenDays)
	inputs := f.TrashFiles()
	require.NoError(t, os.Rename(output, f.Dir+"/backup"))

	for _, step := range []maintenance.Step{maintenance.ExpireOptions{}, maintenance.OrphanOptions{EmptyTrash: true}} {
		_, err := f.Apply(step)
		require.Equal(t, 6, outcome.Of(err).ExitCode, err)
		require.Equal(t, inputs, f.TrashFiles())
	}

	require.NoError(t, os.Rename(f.Dir+"/backup", output))
	require.Len(t, inputs, mustExpire(f, maintenance.ExpireOptions{}).Expire.Files.Trash.Purged)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

func TestExpire_FindsMissingFileByListing(t *testing.T) {
	t.Parallel()
	var lookups atomic.Int64
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Stat && strings.HasSuffix(c.Path, ".parquet") {
			lookups.Add(1)
		}
		return storetest.Fault{}
	}).Wrap})
	tbl := tabletest.AppendFiles(t, f.CreateWithFiles(2*parallel.Requests), 1, 2)
	require.NoError(t, os.Remove(strings.TrimPrefix(tabletest.Files(t, tbl)[7], "file://")))

	_, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.EqualValues(t, 1, lookups.Load())
}
