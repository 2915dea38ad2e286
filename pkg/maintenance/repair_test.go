package maintenance

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

var (
	dropMissing    = RepairOptions{Drops: RepairDrops{DropMissingFiles: true}}
	dropDuplicates = RepairOptions{Drops: RepairDrops{DropDuplicateFiles: true}}
	dropAll        = RepairOptions{Drops: RepairDrops{DropMissingFiles: true, DropMissingDeleteFiles: true, DropDuplicateFiles: true}}
)

func (f *fixture) victim() *checktest.Table { return checktest.Open(f.t, f.load()) }

func (f *fixture) repair(o RepairOptions) (result.Step, error) {
	tbl, err := f.cat.LoadTable(f.t.Context(), f.ident)
	require.NoError(f.t, err)
	return f.maintainer.Repair(f.t.Context(), tbl, o)
}

// requireRepaired repairs the table, and requires a clean check and the given rows.
func (f *fixture) requireRepaired(o RepairOptions, rows []string) *result.Repair {
	f.t.Helper()
	before := f.files()
	rep, err := f.repair(o)
	require.NoError(f.t, err)
	require.Subset(f.t, f.files(), before)

	tbl := f.load()
	checked, err := check.Table(f.t.Context(), tbl, check.Options{ReadData: 1, Reload: func(context.Context) (*table.Table, error) { return tbl, nil }})
	require.NoError(f.t, err)
	require.Empty(f.t, checked.Findings)
	require.Equal(f.t, rows, tabletest.Rows(f.t, f.load()))
	return rep.Repair
}

// requireStaysBroken requires that a repair neither acquires the claim nor commits.
func (f *fixture) requireStaysBroken(o RepairOptions, reason string) {
	f.t.Helper()
	acquired := f.claim.acquired
	rep, err := f.repair(o)
	require.ErrorIs(f.t, err, outcome.ErrBroken)
	require.Contains(f.t, rep.Reason, reason)
	require.Equal(f.t, acquired, f.claim.acquired)
}

// createForRepair creates three files of three rows, deletes ID 0 unless the version is 1, and returns the rows.
func (f *fixture) createForRepair(version string) []string {
	tabletest.AppendFilesInOneCommit(f.t, f.createTable(f.ident, withProps(table.PropertyFormatVersion, version)), 3, 3)
	if version != "1" {
		f.deleteByPosition(0)
	}
	return tabletest.Rows(f.t, f.load())
}

// appendLostFile appends a file with the IDs 100 to 102, deletes one of them, and removes the file from storage.
func (f *fixture) appendLostFile() (*checktest.Table, string) {
	file := tabletest.WriteFile(f.t, f.load(), tabletest.SequentialRows(100, 3))
	f.commitUnchecked(nil, file)
	f.deleteByPosition(100)
	victim := f.victim()
	return victim, victim.Remove(file.FilePath())
}

// commitUnchecked commits files without looking for them in storage or in the table, as Flink does.
func (f *fixture) commitUnchecked(remove []iceberg.DataFile, add ...iceberg.DataFile) {
	tbl := f.load()
	changes := manifest.FileChanges{SnapshotID: *currentHead(tbl), Remove: remove, Operation: table.OpOverwrite}
	for _, df := range add {
		changes.Add = append(changes.Add, manifest.AddedFile{File: df})
	}
	staged, err := manifest.Replace(f.t.Context(), tbl, changes, nil)
	require.NoError(f.t, err)
	f.commitDirectly(staged.Updates...)
}

func TestRepair_EveryCorruption(t *testing.T) {
	testenv.Integration(t)
	for _, version := range []string{"1", "2", "3"} {
		for _, c := range checktest.Corruptions() {
			t.Run("v"+version+" "+c.Name, func(t *testing.T) {
				f := newFixture(t, fixtureOptions{})
				rows := f.createForRepair(version)
				if c.Inject(f.victim()) == "" {
					return
				}

				o, operation := RepairOptions{ReadData: c.ReadData}, table.OpReplace
				switch {
				case !c.Repairable:
					o.Drops = dropAll.Drops
					f.requireStaysBroken(o, "nothing was changed")
					return
				case c.Kind == check.Missing:
					f.requireStaysBroken(dropDuplicates, "1 problem left")
					return
				case c.Kind == check.Duplicate:
					f.requireStaysBroken(dropMissing, "1 problem left")
					o, operation = dropDuplicates, table.OpDelete
				}

				f.requireRepaired(o, rows)
				tbl := f.load()
				require.Equal(t, operation, tbl.CurrentSnapshot().Summary.Operation)
				require.Equal(t, "9", tbl.CurrentSnapshot().Summary.Properties["total-records"])
				require.Zero(t, LastCompaction(tbl.Metadata()))
				live, deleted := f.pathsByStatus()
				for _, path := range deleted {
					require.NotContains(t, live, path, "Iceberg Java's expiration would delete the file")
				}

				f.cleanUpAfterRepair()
				require.Empty(t, f.requireRepaired(o, rows).Fixes)
			})
		}
	}
}

func (f *fixture) cleanUpAfterRepair() {
	f.t.Helper()
	_, err := f.expire(ExpireOptions{})
	require.NoError(f.t, err)
	require.Len(f.t, f.load().Metadata().Snapshots(), 1)
	f.ageAllFiles()
	_, err = f.removeOrphans(OrphanOptions{})
	require.NoError(f.t, err)
}

func TestRepair_DropsMissingFileWithItsVector(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := f.createForRepair("3")
	f.appendLostFile()

	before := f.files()
	planned, err := f.repair(RepairOptions{Drops: dropMissing.Drops, DryRun: true})
	require.NoError(t, err)
	require.Equal(t, "would fix 1 problem; would drop 3 rows of missing files", planned.Reason)
	require.Equal(t, before, f.files())
	require.Zero(t, f.claim.acquired)

	require.Equal(t, planned.Repair, f.requireRepaired(dropMissing, rows))
	summary := f.load().CurrentSnapshot().Summary
	require.Equal(t, table.OpDelete, summary.Operation)
	require.Subset(t, summary.Properties, iceberg.Properties{
		"deleted-records": "3", "removed-dvs": "1", "total-delete-files": "1", "compactor.repair.missing-rows-dropped": "3",
	})
	f.cleanUpAfterRepair()
	f.requireRepaired(RepairOptions{}, rows)
}

func TestRepair_MissingRatio(t *testing.T) {
	for _, c := range []struct {
		files, missing int
		plausible      bool
	}{{3, 1, true}, {1, 1, false}, {3, 2, false}, {30, 11, false}} {
		f := newFixture(t, fixtureOptions{})
		paths, victim := tabletest.Files(t, f.createWithFiles(c.files)), f.victim()
		for _, path := range paths[:c.missing] {
			victim.Remove(path)
		}

		o := dropMissing
		if !c.plausible {
			f.requireStaysBroken(o, fmt.Sprintf("%d of %d data files are missing", c.missing, c.files))
			o.Drops.MaxMissingRatio = 1
		}
		_, err := f.repair(o)
		require.NoError(t, err)
		require.ElementsMatch(t, paths[c.missing:], tabletest.Files(t, f.load()))
	}
}

func TestRepair_ConfirmsUnderTheClaim(t *testing.T) {
	var denied string
	f := newFixture(t, fixtureOptions{wrap: storetest.New(func(c storetest.Call) (fault storetest.Fault) {
		if c.Path == denied {
			fault.Err = fs.ErrPermission
		}
		return fault
	}).Wrap})
	f.createForRepair("2")
	victim, lost := f.appendLostFile()

	f.afterRoundLoads(func() { denied = lost })
	rep, err := f.repair(dropMissing)
	require.ErrorIs(t, err, fs.ErrPermission)
	require.Empty(t, rep.Repair.Fixes)
	_, err = f.repair(dropMissing)
	require.ErrorIs(t, err, outcome.ErrPartial)

	denied = tabletest.DeleteFilePaths(t, f.load())[0]
	f.requireStaysBroken(dropMissing, "the check was incomplete")

	denied = ""
	f.afterRoundLoads(victim.Restore)
	_, err = f.repair(dropMissing)
	require.ErrorContains(t, err, "restored or replaced since the check")
	require.Zero(t, f.cat.commits)
}

func TestRepair_StopsOnStalePointer(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createForRepair("2")
	victim, _ := f.appendLostFile()
	victim.WriteNewerMetadata(2)
	f.requireStaysBroken(dropMissing, "the catalog points to outdated metadata")
}

func TestRepair_KeepsConcurrentCommit(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(3)
	files := f.victim().Files(checktest.IsData)
	f.victim().Remove(files[1].FilePath())

	// The other writer moves the entry to another manifest and position.
	f.afterRoundLoads(func() { f.commitUnchecked([]iceberg.DataFile{files[0].DataFile}) })
	_, err := f.repair(dropMissing)
	require.NoError(t, err)
	require.Equal(t, []string{files[2].FilePath()}, tabletest.Files(t, f.load()))
}

func TestRepair_RepeatedUpsert(t *testing.T) {
	setup := func(t *testing.T) (f *fixture, data, keys iceberg.DataFile) {
		f = newFixture(t, fixtureOptions{})
		tbl := f.createWithFiles(2)
		data, keys = tabletest.WriteFile(t, tbl, tabletest.SequentialRows(50, 2)), tabletest.WriteFile(t, tbl, tabletest.SequentialRows(50, 2))
		b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentEqDeletes, keys.FilePath(), iceberg.ParquetFile, nil, nil, nil, 2, keys.FileSizeBytes())
		require.NoError(t, err)
		keys = b.EqualityFieldIDs([]int{1}).Build()
		f.commitUnchecked(nil, data, keys)
		return f, data, keys
	}
	compactAway := func(f *fixture, files ...iceberg.DataFile) []string {
		f.commitUnchecked(files, tabletest.WriteFile(f.t, f.load(), tabletest.SequentialRows(50, 2)))
		for _, df := range files {
			f.victim().Remove(df.FilePath())
		}
		return tabletest.Rows(f.t, f.load())
	}

	t.Run("a delete in between stays in effect", func(t *testing.T) {
		f, data, keys := setup(t)
		f.deleteKeys(50, 1)
		rows := tabletest.Rows(t, f.load())
		f.commitUnchecked(nil, data, keys)
		f.requireRepaired(dropDuplicates, rows)
	})
	t.Run("only the data file is still listed", func(t *testing.T) {
		f, data, keys := setup(t)
		rows := tabletest.Rows(t, f.load())
		f.commitUnchecked([]iceberg.DataFile{keys})
		f.commitUnchecked(nil, data, keys)
		f.requireRepaired(dropDuplicates, rows)
	})
	t.Run("only the delete file is still listed", func(t *testing.T) {
		f, data, keys := setup(t)
		rows := compactAway(f, data)
		f.commitUnchecked(nil, data, keys)
		f.requireStaysBroken(dropMissing, "add --drop-duplicate-files")
		f.requireRepaired(dropAll, rows)
	})
	t.Run("both files were deleted", func(t *testing.T) {
		f, data, keys := setup(t)
		rows := compactAway(f, data, keys)
		f.commitUnchecked(nil, data, keys)

		rep, err := f.repair(dropMissing)
		require.ErrorIs(t, err, outcome.ErrBroken)
		require.Equal(t, outcome.Partial, rep.Status)
		require.Equal(t, []string{keys.FilePath()}, tabletest.DeleteFilePaths(t, f.load()))
		require.Equal(t, "overwrite", f.requireRepaired(dropAll, rows).Operation)
	})
}

func TestRepair_ManifestListedTwice(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := f.createForRepair("3")
	f.victim().EditList(func(records []checktest.Record) []checktest.Record { return slices.Concat(records, records) })
	require.EqualValues(t, 9, f.requireRepaired(dropDuplicates, rows).DuplicateRows)
}

func TestRepair_MergesVectors(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows, victim := f.createForRepair("3"), f.victim()
	victim.AddVector(victim.Files(table.IsDeletionVector)[0], 1)
	f.requireRepaired(RepairOptions{}, rows[1:])
}

func TestRepair_UndercountedFileGetsNewRowIDs(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows, victim := f.createForRepair("3"), f.victim()
	victim.EditEntry(victim.Files(checktest.IsData)[0], func(r checktest.Record) { r["record_count"] = int64(2) })
	before, unused := victim.Files(checktest.IsData), f.load().Metadata().NextRowID()

	// The manifest list has the true count, which reveals the problem without ReadData.
	victim.EditListRecord(before[0].Manifest, func(r checktest.Record) { r["added_rows_count"] = int64(9) })
	f.requireRepaired(RepairOptions{}, rows)

	after := f.victim().Files(checktest.IsData)
	require.Equal(t, []*int64{&unused, before[1].FirstRowID(), before[2].FirstRowID()},
		[]*int64{after[0].FirstRowID(), after[1].FirstRowID(), after[2].FirstRowID()})
}

func TestRepair_LeavesOverwrittenFile(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl, victim := f.createWithFiles(2), f.victim()
	victim.Write(tabletest.Files(t, tbl)[0], victim.Read(tabletest.WriteFile(t, tbl, tabletest.SequentialRows(50, 40)).FilePath()))
	f.requireStaysBroken(RepairOptions{ReadData: true, Drops: dropAll.Drops}, "1 problem left")
}

func TestRepair_RemovesMissingStatistics(t *testing.T) {
	for _, operation := range []string{"", "replace"} {
		f := newFixture(t, fixtureOptions{})
		f.createWithFiles(1)
		for i := range 2 {
			tabletest.Append(t, f.load(), tabletest.SequentialRows(10+i, 1))
			_, err := f.maintainer.Statistics(t.Context(), f.load(), StatisticsOptions{})
			require.NoError(t, err)
		}
		rows := tabletest.Rows(t, f.load())
		for file := range f.load().Metadata().Statistics() {
			f.victim().Remove(file.StatisticsPath)
		}
		if operation != "" {
			f.victim().Inject("wrong data file size")
		}

		f.cat.replaceCommitErr = func(error) error { return storetest.ErrInjected }
		require.Equal(t, operation, f.requireRepaired(RepairOptions{}, rows).Operation)
		require.Empty(t, slices.Collect(f.load().Metadata().Statistics()))
	}
}

// TestSteps_FaultAtEveryCall covers only repairs of a table that is readable and has all of its files.
func TestRepair_FaultAtEveryCall(t *testing.T) {
	testenv.Integration(t)
	for i, kind := range []fault{callFails, responseLost, claimLost, runStopped, totalOutage, catalogOutage} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			for n := 1 + 3*i%faultStride; ; n += faultStride {
				inj := &faultInjector{kind: kind, faultAt: n}
				inj.fixture = newFixture(t, fixtureOptions{wrap: storetest.New(inj.storeCall).Wrap})
				rows := inj.createForRepair("3")
				lost := tabletest.WriteFile(t, inj.load(), tabletest.SequentialRows(100, 3))
				inj.commitUnchecked(nil, lost)
				inj.victim().Remove(lost.FilePath())
				inj.victim().Inject("second deletion vector")
				before := inj.files()

				tbl, err := inj.cat.LoadTable(t.Context(), inj.ident)
				require.NoError(t, err)
				inj.maintainer.Catalog = faultyCatalog{inj.cat, inj}
				inj.claim.onVerify = func() { _, _ = inj.intercept(false) }
				ctx, stop := context.WithCancelCause(t.Context())
				inj.stop = stop

				inj.arm(true)
				_, err = inj.maintainer.Repair(ctx, tbl, dropAll)
				calls := inj.arm(false)
				require.False(t, inj.claim.held, "call %d", n)
				require.Subset(t, inj.files(), before, "call %d", n)

				if next := inj.requireRepaired(dropAll, rows); err == nil {
					require.Empty(t, next.Fixes, "call %d: the run claimed success", n)
				}
				if calls < n {
					require.NoError(t, err)
					return
				}
			}
		})
	}
}
