package compact_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/step/compact"
	"compactor/internal/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// onlyDeletes returns options under which no data file is too small or has too many deletes.
func onlyDeletes() maintenance.Step {
	return steptest.Tuned(maintenance.CompactOptions{MinFileSize: 1}, func(o *compact.Options) { o.Plan.DeleteRatioThreshold = 2 })
}

func TestCompact_MergesEqualityDeletes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithDeletedKeys()
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(0, 10)) // Only the following deletes apply to these rows.
	f.DeleteKeys(7, 1)
	f.DeleteKeys(8, 1)
	data, rows := tabletest.Files(t, f.Load()), tabletest.Rows(t, f.Load())

	dryRun := steptest.DryRun(onlyDeletes(), true)
	rep, err := f.Apply(dryRun)
	require.NoError(t, err)
	assert.Equal(t, 7, rep.Plan.DeleteFiles)

	rep, err = f.Apply(onlyDeletes())
	require.NoError(t, err)
	assert.Equal(t, "1 commit; 7 delete files removed, 2 written", rep.Reason)
	assert.EqualValues(t, []int64{2, 8}, []int64{int64(rep.EqualityFiles), rep.EqualityKeys}, "repeated keys are dropped")
	assert.Equal(t, data, tabletest.Files(t, f.Load()))
	assert.Equal(t, rows, tabletest.Rows(t, f.Load()))
	assert.True(t, history.PreservesRows(f.Load().CurrentSnapshot().Summary))

	rep, err = f.Apply(onlyDeletes())
	require.NoError(t, err)
	assert.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestCompact_KeepsMergingWhenOnlyDeletesArrive(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithDeletedKeys()
	data := tabletest.Files(t, f.Load())
	o := onlyDeletes()
	o = steptest.Tuned(o, func(o *compact.Options) { o.Plan.DeleteRatioThreshold = 100 })
	_, err := f.Apply(o)
	require.NoError(t, err)

	for range 25 { // In a first run, this many delete files would cause a rewrite.
		f.DeleteKeys(7, 1)
	}
	_, err = f.Apply(o)
	require.NoError(t, err)
	assert.Equal(t, data, tabletest.Files(t, f.Load()))
	assert.Len(t, tabletest.DeleteFilePaths(t, f.Load()), 1)
}

func TestCompact_RebasesMergedEqualityDeletes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithDeletedKeys()
	var rows []string
	f.AfterRoundLoads(func() {
		tabletest.Append(t, f.Load(), tabletest.SequentialRows(0, 3))
		f.DeleteKeys(2, 1)
		rows = tabletest.Rows(t, f.Load())
	})

	rep, err := f.Apply(onlyDeletes())
	require.NoError(t, err)
	assert.Equal(t, []int{5, 1}, []int{rep.DeletesRemoved, rep.DeletesAdded})
	assert.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// A rewrite can add a file whose sequence number lies between those of the merged deletes.
func TestCompact_DropsMergeOfDividedEqualityDeletes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithDeletedKeys()
	var rows []string
	f.AfterRoundLoads(func() {
		tbl := f.Load()
		added := manifest.AddedFile{File: tabletest.WriteFile(t, tbl, tabletest.SequentialRows(0, 10)), Sequence: new(int64(4))}
		changes := manifest.FileChanges{SnapshotID: *history.Head(tbl), Add: []manifest.AddedFile{added}}
		staged, err := new(manifest.Replacement).Stage(t.Context(), tbl, tableio.New(), changes, nil)
		require.NoError(t, err)
		f.CommitUpdates(staged.Updates...)
		rows = tabletest.Rows(t, f.Load())
	})

	rep, err := f.Apply(onlyDeletes())
	require.NoError(t, err)
	assert.Equal(t, rows, tabletest.Rows(t, f.Load()))
	assert.Equal(t, []int{5, 2}, []int{rep.DeletesRemoved, rep.DeletesAdded}, "the second round merges each side")
}

func TestCompact_SkipsMergeOfCorruptDeletes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithDeletedKeys()
	corrupt := tabletest.DeleteFilePaths(t, f.Load())[2]
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(0, 10))
	f.DeleteKeys(7, 1)
	f.DeleteKeys(8, 1)
	require.NoError(t, os.Truncate(strings.TrimPrefix(corrupt, "file://"), 10))
	before := f.Files()

	rep, err := f.Apply(onlyDeletes())
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Len(t, rep.Skipped, 1)
	assert.Contains(t, rep.Skipped[0].Subject, corrupt)
	assert.Equal(t, []int{2, 1}, []int{rep.DeletesRemoved, rep.DeletesAdded})

	written := slices.DeleteFunc(f.Files(), func(path string) bool { return slices.Contains(before, path) })
	assert.Subset(t, f.ReachableFiles(), written, "the skipped merge leaves no file")
}

func TestCompact_RecommendsConversion(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateTable(f.Ident)
	for id := range 10 {
		rep, err := f.Apply(onlyDeletes())
		require.NoError(t, err)
		require.Empty(t, rep.Notes)
		tabletest.Append(t, f.Load(), tabletest.SequentialRows(0, 20))
		f.DeleteKeys(id, 1)
	}

	rep, err := f.Apply(onlyDeletes())
	require.NoError(t, err)
	assert.Equal(t, outcome.NothingToDo, rep.Status)
	require.Len(t, rep.Notes, 1)
	assert.Regexp(t, "^10 equality delete files .* --rewrite-deletes", rep.Notes[0])
}
