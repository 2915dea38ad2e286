package trash_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/trash"
	"compactor/pkg/maintenance"
)

// writeTrashed puts a file into the trash, as a run of the given age would have.
func writeTrashed(f *steptest.Fixture, name string, runAge, fileAge time.Duration) string {
	run := time.Now().Add(-runAge).UTC().Format("20060102T150405Z") + "-test"
	return f.WriteOrphan(f.Load().Location(), "_compactor/trash/"+run+"/table/"+name+".trashed", fileAge)
}

func TestTrash_PurgesOnlyAfterGracePeriod(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(2).Location()
	due := writeTrashed(f, "data/a.parquet", steptest.TenDays, steptest.TenDays)
	recent := []string{
		writeTrashed(f, "data/b.parquet", time.Hour, steptest.TenDays),   // a hard link
		writeTrashed(f, "data/c.parquet", 2*steptest.TenDays, time.Hour), // a slow clock
	}
	f.WriteOrphan(location, "_compactor/trash/notes.txt", steptest.TenDays)
	before := f.AllFiles()

	o := steptest.WithGracePeriod(trash.DefaultGracePeriod)
	rep, err := f.Apply(steptest.DryRun(o, true))
	require.NoError(t, err)
	require.Equal(t, outcome.Planned, rep.Status)
	f.RequireDeleted(before)

	require.Equal(t, 1, f.TrashOrphans().Trash.Purged)
	f.RequireDeleted(before, due)
	require.NoDirExists(t, strings.TrimSuffix(due, "/table/data/a.parquet.trashed"))

	_, err = f.Apply(maintenance.OrphanOptions{EmptyTrash: true})
	require.NoError(t, err)
	f.RequireDeleted(before, append(recent, due)...)
}

func TestTrash_IsNotPurgedWithoutOwnership(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.WriteOrphan(f.CreateWithFiles(2).Location(), "_delta_log/00000000000000000000.json", 0)
	due := writeTrashed(f, "data/a.parquet", steptest.TenDays, steptest.TenDays)

	_, err := f.Apply(steptest.WithGracePeriod(time.Hour))
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.FileExists(t, due)
}

func TestTrash_KeepsFileThatTheTableNeeds(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	late := tabletest.WriteFile(t, tbl, tabletest.SequentialRows(100, 3))
	f.AgeAllFiles()
	require.Equal(t, 1, f.TrashOrphans().Deleted)
	f.CommitUnchecked(nil, late)

	rep, err := f.Apply(maintenance.OrphanOptions{EmptyTrash: true})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Zero(t, rep.Orphans.Trash.Purged)

	// The lossless fix comes first, although the options allow dropping the file.
	o := steptest.DryRun(maintenance.RepairOptions{DropMissingFiles: true}, true)
	rep, err = f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, "restore it from the trash", rep.Repair.Fixes[0].Action)
	require.NoFileExists(t, strings.TrimPrefix(late.FilePath(), "file://"))

	o = steptest.DryRun(o, false)
	rep, err = f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Contains(t, tabletest.Files(t, f.Load()), late.FilePath())
	require.Greater(t, len(tabletest.Rows(t, f.Load())), 3)
}

func TestTrash_KeepsFileThatCannotBeCopied(t *testing.T) {
	t.Parallel()
	var f *steptest.Fixture
	f = steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Copy && (f.Claim.IsHeld() || strings.HasSuffix(c.Path, "a.parquet")) {
			return storetest.Fault{Err: os.ErrNotExist} // The target's directory may be what is missing.
		}
		return storetest.Fault{}
	}).Wrap})
	location := f.CreateWithFiles(2).Location()
	f.WriteOrphan(location, "data/a.parquet", steptest.TenDays)
	moved := f.WriteOrphan(location, "data/b.parquet", steptest.TenDays)
	before := f.AllFiles()

	rep, err := f.Apply(steptest.WithGracePeriod(time.Hour))
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Contains(t, rep.Failed[0].Reason, "cannot be moved to the trash")
	f.RequireDeleted(before, moved)
}

func TestTrash_InterruptedRunLeavesNoProbe(t *testing.T) {
	t.Parallel()
	for op, isApplied := range map[storetest.Op]bool{storetest.Close: true, storetest.Delete: false} {
		ctx, interrupt := context.WithCancel(t.Context())
		f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
			if c.Op != op || !strings.HasSuffix(c.Path, "/probe") || ctx.Err() != nil {
				return storetest.Fault{}
			}
			interrupt()
			return storetest.Fault{Err: context.Canceled, AfterOperation: isApplied}
		}).Wrap})
		f.WriteOrphan(f.CreateWithFiles(2).Location(), "data/a.parquet", steptest.TenDays)
		before := f.Files()
		tbl, err := f.Catalog.LoadTable(ctx, f.Ident)
		require.NoError(t, err)

		_, err = f.WithContext(ctx).From(tbl).Apply(steptest.WithGracePeriod(time.Hour))
		require.ErrorIs(t, err, context.Canceled, op)
		require.Equal(t, before, f.Files(), op)
	}
}

func TestTrash_CopiesOnlyWhatTheBudgetAllows(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(2).Location()
	for i := range 5 {
		f.WriteOrphan(location, fmt.Sprintf("data/%d.parquet", i), steptest.TenDays)
	}

	o := steptest.WithDeleteLimit(steptest.WithGracePeriod(time.Hour), 2)
	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, 3, rep.Orphans.Left)
	require.Len(t, f.TrashFiles(), 2)
}

func TestTrash_ExpirationUsesItByDefault(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.UseTrash()
	f.CreateExpirable(3)
	before := f.Files()
	due := writeTrashed(f, "data/a.parquet", steptest.TenDays, steptest.TenDays)

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.NotZero(t, rep.Expire.Files.Deleted)
	require.Len(t, f.TrashFiles(), rep.Expire.Files.Deleted)
	require.NoFileExists(t, due)
	require.WithinDuration(t, time.Now().Add(7*24*time.Hour), rep.Expire.Files.Trash.Due, time.Hour)
	require.Contains(t, rep.Reason, "until "+rep.Expire.Files.Trash.Due.Format(time.DateOnly))

	_, err = f.Apply(maintenance.RestoreOptions{Run: rep.Expire.Files.Trash.Run})
	require.NoError(t, err)
	require.Subset(t, f.Files(), before)
}

func TestTrash_ExpirationCanOptOut(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.UseTrash()
	f.CreateExpirable(3)

	_, err := f.Apply(maintenance.ExpireOptions{UseTrash: new(false)})
	require.NoError(t, err)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

func TestTrash_KeepsFileThatAnOlderSnapshotNeeds(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	late := tabletest.WriteFile(t, f.CreateWithFiles(2), tabletest.SequentialRows(100, 3))
	f.AgeAllFiles()
	f.TrashOrphans()
	f.CommitUnchecked(nil, late)
	f.CommitUnchecked([]iceberg.DataFile{late})

	rep, err := f.Apply(maintenance.OrphanOptions{EmptyTrash: true})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Equal(t, 1, rep.Orphans.Trash.Needed)
	require.Len(t, f.TrashFiles(), 1)
}

func TestTrash_KeepsItsDueDate(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.WriteOrphan(f.CreateWithFiles(2).Location(), "data/a.parquet", steptest.TenDays)
	_, err := f.Apply(steptest.WithGracePeriod(9 * steptest.TenDays))
	require.NoError(t, err)

	f.AgeTrash(8 * steptest.TenDays)
	for _, period := range []time.Duration{trash.DefaultGracePeriod, 0} {
		_, err = f.Apply(steptest.WithGracePeriod(period))
		require.NoError(t, err)
		require.Len(t, f.TrashFiles(), 1)
	}
	rep, err := f.Apply(maintenance.RestoreOptions{})
	require.NoError(t, err)
	require.WithinDuration(t, time.Now().Add(steptest.TenDays), rep.Restore.Runs[0].Due, time.Hour)

	// Expiration purges the trash although nothing expires.
	f.AgeTrash(10 * steptest.TenDays)
	rep, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Empty(t, f.TrashFiles())
}

func TestTrash_KeepsFileOfTableThatWasFoundLater(t *testing.T) {
	t.Parallel()
	f, hidden := steptest.New(t, steptest.Options{}), steptest.New(t, steptest.Options{})
	dataPath := steptest.WithProps(table.WriteDataPathKey, f.CreateWithFiles(2).Location()+"/data")
	guest := tabletest.AppendFiles(t, hidden.CreateTable(hidden.Ident, dataPath), 1, 2)
	f.AgeAllFiles()
	require.Equal(t, 1, f.TrashOrphans().Deleted)

	f.RegisterMetadata(table.Identifier{"other", "guest"}, guest.MetadataLocation())
	f.AgeTrash(steptest.TenDays)
	_, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrBroken)

	_, err = f.Apply(maintenance.RestoreOptions{AllRuns: true})
	require.NoError(t, err)
	require.Equal(t, 1, f.TrashOrphans().Trash.Purged)
	require.Len(t, tabletest.Rows(t, guest), 2)
}
