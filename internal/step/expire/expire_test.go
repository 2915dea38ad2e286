package expire_test

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/step/expire"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// A tag that is created after the table is loaded under the claim is detected before the commit is
// sent.
func TestExpire_DetectsConcurrentTag(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.Commit.RetryTimeout = time.Nanosecond
	tbl := f.CreateExpirable(4)
	files := f.Files()
	loads := 0
	f.Catalog.BeforeLoad = func() {
		loads++
		if loads == 3 { // The pre-commit check follows the initial load and the load under the claim.
			direct := f.OpenCatalog(nil)
			_, _, err := direct.CommitTable(context.Background(), f.Ident, nil,
				[]table.Update{table.NewSetSnapshotRefUpdate("late", tbl.Metadata().Snapshots()[0].SnapshotID, table.TagRef, 0, 0, 0)})
			require.NoError(t, err)
		}
	}

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Equal(t, outcome.Conflict, rep.Status)
	require.Contains(t, rep.Reason, "tag late")
	require.Zero(t, f.Catalog.Commits)
	require.Equal(t, files, f.Files())
	require.False(t, f.Claim.IsHeld())
}

func TestExpire_ClaimLostBeforeCommit(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	before := f.CreateExpirable(4)
	files := f.Files()
	f.Claim.VerifyErr = outcome.ErrClaimLost

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimLost)
	require.Equal(t, outcome.Lost, rep.Status)
	require.Zero(t, f.Catalog.Commits)
	f.RequireUnchanged(before, files)
}

// An old schema is still needed if files have bounds of a column's old type, or if
// coldfront.sort-key uses a column's old name.
func TestExpire_KeepsSchemaWithOldTypesAndNames(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	direct, p := f.OpenCatalog(nil), iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: p.Int32},
		iceberg.NestedField{ID: 2, Name: "region", Type: p.String})
	tabletest.Create(storetest.Context(t.Context(), direct.Store()), t, direct.Client(), f.Ident, sc,
		icebergcatalog.WithProperties(iceberg.Properties{"coldfront.sort-key": "region"}))
	tabletest.Append(t, f.Load(), `[{"id":1,"region":"b"}]`)
	tabletest.Append(t, f.Load(), `[{"id":101,"region":"a"}]`)

	promotion := table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: p.Int64, Valid: true}}
	for _, change := range []func(*table.UpdateSchema) *table.UpdateSchema{
		func(u *table.UpdateSchema) *table.UpdateSchema { return u.RenameColumn([]string{"region"}, "area") },
		func(u *table.UpdateSchema) *table.UpdateSchema { return u.UpdateColumn([]string{"id"}, promotion) },
	} {
		tx := f.Load().NewTransaction()
		require.NoError(t, change(tx.UpdateSchema(true, false)).Commit())
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}
	tabletest.Append(t, f.Load(), `[{"id":102,"area":"c"}]`)
	rows := tabletest.Rows(t, f.Load())

	rep, err := f.Apply(maintenance.ExpireOptions{CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Equal(t, []int{1}, rep.Expire.Schemas, "schema 0 has the old name and the old type")

	rep, err = f.Apply(maintenance.CompactOptions{MinInputFiles: 2, Where: "id > 100"})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, rep.Reason)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Catalogs built on older versions of Iceberg Java can remove snapshots, but not schemas or specs.
func TestExpire_CatalogRejectsSchemaRemoval(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	tx := f.Load().NewTransaction()
	require.NoError(t, tx.UpdateSchema(true, false).AddColumn([]string{"q"}, iceberg.PrimitiveTypes.String, "", false, nil).Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
	tabletest.Append(t, f.Load(), `[{"id":102,"s":"c","q":null}]`)

	for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
		f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.New("unknown action")}
		rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1, CleanExpiredMetadata: true})
		require.NoError(t, err)
		require.Equal(t, want, rep.Status, rep.Reason)
		require.Contains(t, rep.Reason, "unused schemas and specs were kept")
		require.Empty(t, rep.Expire.Schemas)
		require.Len(t, f.Load().Metadata().Snapshots(), 1)
		require.Len(t, f.Load().Metadata().Schemas(), 2)
		require.Equal(t, f.ReachableFiles(), f.Files())
	}

	rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1, CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Equal(t, []int{0}, rep.Expire.Schemas)
}

func TestExpire_StopsIfHeadLostManifests(t *testing.T) {
	for proof, keep := range map[string]int{"was overwritten": -1, "is empty": 0, "only appended": 1} {
		f := steptest.New(t, steptest.Options{})
		older := f.CreateWithFiles(1).CurrentSnapshot().ManifestList
		head := tabletest.Append(t, f.Load(), tabletest.SequentialRows(50, 1)).CurrentSnapshot().ManifestList
		if victim := f.Victim(); keep < 0 {
			victim.Write(head, victim.Read(older))
		} else {
			victim.EditList(func(records []checktest.Record) []checktest.Record { return records[:keep] })
		}

		for _, kind := range []check.Kind{check.Corrupt, check.WrongTotals} {
			rep, err := f.Apply(steptest.DropAll)
			require.ErrorIs(t, err, outcome.ErrBroken, proof)
			require.Equal(t, string(kind), rep.Repair.Remaining[0].Kind)
			require.Contains(t, rep.Repair.Remaining[0].Action, "--rollback-to")

			before := f.Files()
			_, err = f.Apply(maintenance.ExpireOptions{})
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			require.ErrorContains(t, err, proof)
			require.Equal(t, before, f.Files())
			tabletest.Append(t, f.Load(), tabletest.SequentialRows(60, 1))
		}

		// Without the history, the totals may just be wrong.
		_, err := f.Apply(maintenance.ExpireOptions{KeepFiles: true})
		require.NoError(t, err)
		rep, err := f.Apply(steptest.DropAll)
		require.NoError(t, err)
		require.Equal(t, string(check.Warning), rep.Repair.Remaining[0].Severity)
	}
}

// createWithHistory creates a table with two snapshots. Only the first has the returned data file.
func createWithHistory(f *steptest.Fixture) string {
	file := steptest.CurrentFiles(f.T, f.CreateWithFiles(2))[:1]
	f.CommitUnchecked(file)
	return strings.TrimPrefix(file[0].FilePath(), "file://")
}

// commitLostDelete commits a position delete for a data file that an earlier commit has removed.
func commitLostDelete(f *steptest.Fixture) {
	tbl := tabletest.Append(f.T, f.Load(), tabletest.SequentialRows(50, 2))
	late := new(tabletest.StaleWriter).Delete(f.T, tbl, 50)
	f.CommitUnchecked(steptest.CurrentFiles(f.T, tbl))
	late.Commit(f.T, f.Load())
}

// writeDueCopy puts a copy whose grace period has ended into the table's trash, and returns its path.
func writeDueCopy(f *steptest.Fixture) string {
	return f.WriteOrphan(f.Load().Location(), "_compactor/trash/20200101T000000Z-a_1h/table/data/a.parquet.trashed", steptest.TenDays)
}

// failIn returns options under which the op fails with err for each path that contains part.
func failIn(part string, op storetest.Op, err error) steptest.Options {
	return steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == op && strings.Contains(c.Path, part) {
			return storetest.Fault{Err: err}
		}
		return storetest.Fault{}
	}).Wrap}
}

type nonAtomicCatalog struct{ commit.Catalog }

func (nonAtomicCatalog) CheckAtomicCommits(context.Context, table.Identifier) error {
	return errors.ErrUnsupported
}

// A step that finds a problem stops before it takes the claim. The history and the trash may be needed for a repair.
func TestExpire_KeepsHistoryAndTrashIfUnsafe(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		storage steptest.Options
		setup   func(f *steptest.Fixture)
		options maintenance.ExpireOptions
		want    error
	}{
		"healthy": {},
		"the commit could overwrite another writer's": {want: errors.ErrUnsupported, setup: func(f *steptest.Fixture) {
			f.Commit.Catalog = nonAtomicCatalog{f.Catalog}
		}},
		"the commit would hide one through another catalog": {
			options: maintenance.ExpireOptions{KeepFiles: true}, want: outcome.ErrSkipped,
			setup: func(f *steptest.Fixture) { tabletest.AppendFiles(f.T, f.InSecondCatalog().Load(), 1, 1) },
		},
		"a second name needs the files": {want: outcome.ErrSkipped, setup: func(f *steptest.Fixture) {
			f.RegisterMetadata(table.Identifier{"ns", "second"}, f.Load().MetadataLocation())
		}},
		"a live file is missing": {want: outcome.ErrBroken, setup: func(f *steptest.Fixture) {
			f.Victim().Remove(tabletest.Files(f.T, f.Load())[0])
		}},
		"the files to delete cannot be found": {want: manifest.ErrCorrupt, setup: func(f *steptest.Fixture) {
			tabletest.AppendFiles(f.T, f.Load(), 1, 1)
			f.Victim().Truncate(f.Load().Metadata().Snapshots()[0].ManifestList)
		}},
		"an unreadable snapshot may use any spec": {
			options: maintenance.ExpireOptions{KeepFiles: true, CleanExpiredMetadata: true, RetainLast: 2}, want: manifest.ErrCorrupt,
			setup: func(f *steptest.Fixture) {
				retained := f.Load().CurrentSnapshot().ManifestList
				tabletest.AppendFiles(f.T, f.Load(), 1, 1)
				f.Victim().Truncate(retained)
			},
		},
		"only the history shows a lost delete": {want: outcome.ErrBroken, setup: commitLostDelete},
		"only a rollback fixes the head": {want: outcome.ErrBroken, setup: func(f *steptest.Fixture) {
			f.CommitUnchecked(nil, steptest.CurrentFiles(f.T, f.Load())...)
		}},
		"the required trash is unavailable": {
			storage: failIn("/trash/probe", storetest.Create, fs.ErrPermission),
			options: maintenance.ExpireOptions{UseTrash: new(true)}, want: outcome.ErrSkipped,
			setup: func(f *steptest.Fixture) { f.Settings["defaults.orphans.grace_period"] = "0" },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, c.storage)
			createWithHistory(f)
			if c.setup != nil {
				c.setup(f)
			}
			writeDueCopy(f)
			before, files := f.Load(), f.Files()

			// MetadataOnly may skip checks only in a dry run.
			_, err := f.Apply(steptest.Tuned(c.options, func(o *expire.Options) { o.MetadataOnly = true }))
			require.ErrorIs(t, err, c.want)
			if c.want == nil {
				require.Len(t, f.Load().Metadata().Snapshots(), 1)
				require.Equal(t, f.ReachableFiles(), f.Files())
				return
			}
			f.RequireUnchanged(before, files)
			require.Zero(t, f.Claim.Acquired())
		})
	}
}

// The first plan removes only a tag, so it has not searched the history. A concurrent commit then lets a snapshot expire.
func TestExpire_FindsLostDeleteUnderTheClaim(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	first := f.CreateWithFiles(1).CurrentSnapshot().SnapshotID
	commitLostDelete(f)
	f.CommitUpdates(table.NewSetSnapshotRefUpdate("old", first, table.TagRef, 1, 0, 0))
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() { tabletest.AppendFiles(t, f.Load(), 1, 1) }}

	_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 4})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Equal(t, 1, f.Claim.Acquired())
	require.Len(t, f.Load().Metadata().Snapshots(), 5)
}

// Neither the deletes that an earlier run has left nor the trash are an exception, even on a full store.
func TestExpire_KeepFilesDeletesNothing(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, failIn("/trash/probe", storetest.Create, syscall.ENOSPC))
	createWithHistory(f)
	rep, err := f.Apply(steptest.WithDeleteLimit(maintenance.ExpireOptions{}, 1))
	require.NoError(t, err)
	require.Positive(t, rep.Expire.Files.Left)
	f.UseTrash()
	tabletest.AppendFiles(t, f.Load(), 1, 1)
	writeDueCopy(f)
	before := f.AllFiles()

	_, err = f.Apply(maintenance.ExpireOptions{KeepFiles: true, RetainLast: 1})
	require.NoError(t, err)
	require.Len(t, f.Load().Metadata().Snapshots(), 1)
	f.RequireDeleted(before)
}

// After a failed commit, another tool expires the same snapshot and keeps its files. They are not ours to delete.
func TestExpire_FailedCommitDeletesNothingLater(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		commitErr error
		reported  int // snapshots that the result lists, because they may have expired
		next      func(f *steptest.Fixture)
	}{
		"rejected": {commitErr: &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.New("no")}},
		"never arrived, as the next run finds": {commitErr: errors.New("no response"), reported: 1, next: func(f *steptest.Fixture) {
			before := f.Files()
			_, err := f.Apply(steptest.DryRun(maintenance.ExpireOptions{}, true))
			require.NoError(f.T, err)
			require.Equal(f.T, before, f.Files(), "a dry run leaves the record, the trash and the files")

			_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 2})
			require.NoError(f.T, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			f.Commit.ResolveTimeout = time.Millisecond
			file := createWithHistory(f)
			due := writeDueCopy(f)
			f.Catalog.NextCommitErr = c.commitErr
			rep, err := f.Apply(maintenance.ExpireOptions{})
			require.Error(t, err)
			require.Len(t, rep.Expire.Snapshots, c.reported)
			require.Equal(t, 1, f.Catalog.Commits)
			require.FileExists(t, due)
			if c.next != nil {
				c.next(f)
			}

			f.CommitUpdates(table.NewRemoveSnapshotsUpdate(history.IDs(f.Load().Metadata().Snapshots())[:1], false))
			_, err = f.Apply(maintenance.ExpireOptions{})
			require.NoError(t, err)
			require.FileExists(t, file)
		})
	}
}

// A tag that is created at the last moment is dropped with its snapshot. Its files must stay, and so must the trash.
func TestExpire_KeepsFilesOfLostTag(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	createWithHistory(f)
	writeDueCopy(f)
	files := f.Files()
	f.Catalog.BeforeCommit = func() {
		f.CommitUpdates(table.NewSetSnapshotRefUpdate("late", f.Load().Metadata().Snapshots()[0].SnapshotID, table.TagRef, 0, 0, 0))
	}

	_, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Nil(t, f.Load().SnapshotByName("late"))
	record := strings.TrimPrefix(f.Load().Location(), "file://") + "/_compactor/cleanup.json"
	require.ElementsMatch(t, append(files, record), f.Files())
}

// Delete files may compare a dropped column, whose type only an old schema has.
func TestExpire_KeepsSchemaOfDroppedColumnForDeletes(t *testing.T) {
	t.Parallel()
	for hasDeletes, schemas := range map[bool]int{false: 1, true: 2} {
		var unreadable string
		f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
			if c.Op == storetest.Open && c.Path == unreadable {
				unreadable = ""
				return storetest.Fault{Err: fs.ErrNotExist}
			}
			return storetest.Fault{}
		}).Wrap})
		f.CreateWithFiles(1)
		if hasDeletes {
			f.DeleteKeys(0, 1)
		}
		tx := f.Load().NewTransaction()
		require.NoError(t, tx.UpdateSchema(true, false).DeleteColumn([]string{"s"}).Commit())
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		tabletest.Append(t, f.Load(), `[{"id":50}]`)
		stale, err := f.Catalog.LoadTable(t.Context(), f.Ident)
		require.NoError(t, err)

		// The first attempt to plan cannot read the manifest list, and starts over because the table has changed.
		f.CommitUpdates(table.NewRemoveSnapshotsUpdate(history.IDs(stale.Metadata().Snapshots())[:1], false))
		unreadable = stale.CurrentSnapshot().ManifestList
		_, err = f.From(stale).Apply(maintenance.ExpireOptions{CleanExpiredMetadata: true})
		require.NoError(t, err)
		require.Empty(t, unreadable)
		require.Len(t, f.Load().Metadata().Schemas(), schemas)
	}
}

// A manifest cannot be decoded without its partition spec.
func TestExpire_KeepsSpecOfRetainedManifest(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreatePartitioned(2)
	tabletest.Append(t, f.Load(), `[{"id":1,"p":"a"}]`)
	f.CommitUpdates(table.NewAddPartitionSpecUpdate(iceberg.UnpartitionedSpec, false), table.NewSetDefaultSpecUpdate(-1))
	tabletest.Append(t, f.Load(), `[{"id":2,"p":"a"}]`)

	_, err := f.Apply(maintenance.ExpireOptions{CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Len(t, f.Load().Metadata().Snapshots(), 1)
	require.Len(t, f.Load().Metadata().PartitionSpecs(), 2)
}

// A stream on the branch needs the first snapshot of main. The second must stay too, or main's history would have a gap.
func TestExpire_LeavesNoGapInMainIfRunOnBranch(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	bookmark := tabletest.ConnectSummary("a")
	tabletest.AppendWithSummary(t, f.CreateTable(f.Ident), table.MainBranch, tabletest.SequentialRows(0, 1), bookmark)
	f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	f.AppendToBranch(steptest.AuditBranch, 10)
	f.AppendToBranch(table.MainBranch, 20)
	before := tabletest.AppendWithSummary(t, f.Load(), table.MainBranch, tabletest.SequentialRows(30, 1), bookmark)
	files := f.Files()

	_, err := expire.Run(t.Context(), f.Commit, f.LoadAudit(), expire.Options{})
	require.NoError(t, err)
	f.RequireUnchanged(before, files)
}
