package repair_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/step/compact"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// requireNotUndone requires that a repair fixes nothing, and gives the reason in a note.
func requireNotUndone(f *steptest.Fixture, o maintenance.RepairOptions, note string) {
	f.T.Helper()
	rep, err := f.Apply(o)
	require.ErrorIs(f.T, err, outcome.ErrBroken)
	require.Contains(f.T, strings.Join(rep.Repair.Notes, ""), note)
	require.Empty(f.T, rep.Repair.Fixes)
	require.NotContains(f.T, rep.Repair.Remaining[0].Action, "put back")
}

func TestRepair_PutsInputsBack(t *testing.T) {
	for name, c := range map[string]struct {
		later func(f *steptest.Fixture, inputs []string)
		note  string // why the inputs stay out
	}{
		"later append and equality delete": {later: func(f *steptest.Fixture, _ []string) {
			tabletest.Append(f.T, f.Load(), tabletest.SequentialRows(100, 1))
			f.DeleteKeys(20, 1)
		}},
		"later position delete": {func(f *steptest.Fixture, _ []string) { f.DeleteByPosition(20) }, "by position"},
		"missing input":         {func(f *steptest.Fixture, inputs []string) { f.Victim().Remove(inputs[0]) }, "is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithEqualityDeletes("3")
			inputs := tabletest.Files(t, f.Load())
			_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)
			output := tabletest.Files(t, f.Load())[0]
			require.False(t, slices.Contains(inputs, output))

			c.later(f, inputs)
			rows := tabletest.Rows(t, f.Load())
			f.Victim().Remove(output)

			o := maintenance.RepairOptions{ExpireBroken: true}
			if c.note == "" {
				requireStaysBroken(f, maintenance.RepairOptions{DropMissingFiles: true, MaxMissingRatio: 1}, "its inputs still exist")
				require.Equal(t, "replace", f.RequireRepaired(o, rows).Operation)
				return
			}
			requireNotUndone(f, o, c.note)
		})
	}
}

func TestRepair_PutsInputsBackForAllOutputs(t *testing.T) {
	replace := func(f *steptest.Fixture, remove []iceberg.DataFile, add ...manifest.AddedFile) {
		changes := manifest.FileChanges{SnapshotID: *history.Head(f.Load()), Remove: remove, Add: add}
		staged, err := new(manifest.Replacement).Stage(f.T.Context(), f.Load(), tableio.New(), changes, nil)
		require.NoError(f.T, err)
		f.CommitUpdates(staged.Updates...)
	}
	for note, later := range map[string]func(f *steptest.Fixture, sibling iceberg.DataFile){
		"": func(*steptest.Fixture, iceberg.DataFile) {},
		"removed another of its outputs": func(f *steptest.Fixture, sibling iceberg.DataFile) {
			f.CommitUnchecked([]iceberg.DataFile{sibling})
		},
		"were merged since": func(f *steptest.Fixture, _ iceberg.DataFile) {
			f.DeleteKeys(0, 1)
			keys := f.Victim().Files(func(df iceberg.DataFile) bool { return !checktest.IsData(df) })[0]
			f.CommitUnchecked([]iceberg.DataFile{keys.DataFile})
			replace(f, nil, manifest.AddedFile{File: keys.DataFile, Sequence: new(int64(2))})
		},
	} {
		f := steptest.New(t, steptest.Options{})
		tbl := tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident), 1, 4)
		lost, sibling := tabletest.WriteFile(t, tbl, tabletest.SequentialRows(0, 2)), tabletest.WriteFile(t, tbl, tabletest.SequentialRows(2, 2))
		replace(f, []iceberg.DataFile{f.Victim().Files(checktest.IsData)[0].DataFile}, manifest.AddedFile{File: lost}, manifest.AddedFile{File: sibling})
		later(f, sibling)
		rows := tabletest.Rows(t, f.Load())
		f.Victim().Remove(lost.FilePath())

		o := maintenance.RepairOptions{ExpireBroken: true}
		if note == "" {
			f.RequireRepaired(o, rows)
			continue
		}
		requireNotUndone(f, o, note)
	}
}

func TestRepair_PutsConvertedDeletesBack(t *testing.T) {
	for note, later := range map[string]func(*steptest.Fixture){
		"": func(f *steptest.Fixture) {
			tabletest.Append(f.T, f.Load(), tabletest.SequentialRows(0, 10))
			f.DeleteKeys(7, 1)
		},
		"a later commit removed files": func(f *steptest.Fixture) {
			f.CommitUnchecked([]iceberg.DataFile{f.Victim().Files(checktest.IsData)[0].DataFile})
		},
	} {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithDeletedKeys()
		_, err := f.Apply(steptest.Tuned(maintenance.CompactOptions{MinFileSize: 1}, func(o *compact.Options) { o.Plan.DeleteRatioThreshold = 2 }))
		require.NoError(t, err)
		merged := tabletest.DeleteFilePaths(t, f.Load())
		later(f)
		rows := tabletest.Rows(t, f.Load())
		f.Victim().Remove(merged[0])

		o := maintenance.RepairOptions{ExpireBroken: true}
		if note == "" {
			requireStaysBroken(f, maintenance.RepairOptions{DropMissingDeleteFiles: true}, "its inputs still exist")
			require.Equal(t, "replace", f.RequireRepaired(o, rows).Operation)
			continue
		}
		requireNotUndone(f, o, note)
	}
}

func TestRepair_ReplacesLostManifests(t *testing.T) {
	for name, c := range map[string]struct {
		later func(f *steptest.Fixture)
		note  string
	}{
		"later equality delete": {later: func(f *steptest.Fixture) { f.DeleteKeys(20, 1) }},
		"later position delete": {func(f *steptest.Fixture) { f.DeleteByPosition(20) }, "by position"},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithEqualityDeletes("3")
			_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)
			lost := f.Victim().Files(checktest.IsData)[0].Manifest
			c.later(f)
			rows := tabletest.Rows(t, f.Load())
			f.Victim().Remove(lost)

			o := maintenance.RepairOptions{ExpireBroken: true}
			if c.note == "" {
				require.Equal(t, "replace", f.RequireRepaired(o, rows).Operation)
				return
			}
			requireNotUndone(f, o, c.note)
		})
	}
}

func TestRepair_ReplacesMergedManifests(t *testing.T) {
	for _, content := range []iceberg.ManifestEntryContent{iceberg.EntryContentData, iceberg.EntryContentEqDeletes} {
		f := steptest.New(t, steptest.Options{})
		tabletest.AppendFiles(t, f.CreateTable(f.Ident), 5, 10)
		for key := range 5 {
			f.DeleteKeys(key, 1)
		}
		_, err := f.Apply(maintenance.ManifestsOptions{})
		require.NoError(t, err)
		lost := f.Victim().Files(func(df iceberg.DataFile) bool { return df.ContentType() == content })[0].Manifest
		f.DeleteByPosition(20)
		rows := tabletest.Rows(t, f.Load())
		f.Victim().Remove(lost)

		require.EqualValues(t, 5, f.RequireRepaired(maintenance.RepairOptions{ExpireBroken: true}, rows).FilesPutBack)
	}
}
