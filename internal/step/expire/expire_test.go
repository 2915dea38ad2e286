package expire_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/outcome"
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
