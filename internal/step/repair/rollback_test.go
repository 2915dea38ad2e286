package repair_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestRollBack_ListsConcurrentCommitAndResolvesLostResponse(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	target := *history.Head(f.CreateWithFiles(1))
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(10, 1))

	f.AfterRoundLoads(func() { tabletest.Append(t, f.Load(), tabletest.SequentialRows(20, 1)) })
	f.Catalog.ReplaceCommitErr = func(error) error { return storetest.ErrInjected }
	rep, err := f.Apply(maintenance.RepairOptions{RollbackTo: &target})
	require.NoError(t, err)
	require.Len(t, rep.Repair.GivenUp, 2)
	require.Equal(t, target, *history.Head(f.Load()))
}

func TestRollBack_RejectsUnreadableTarget(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	target := f.CreateWithFiles(1).CurrentSnapshot()
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(10, 1))
	f.Victim().Truncate(target.ManifestList)

	_, err := f.Apply(maintenance.RepairOptions{RollbackTo: &target.SnapshotID})
	require.ErrorIs(t, err, outcome.ErrBroken)
	require.Zero(t, f.Claim.Acquired())
}

func TestRollBack_RejectsTargetWithMissingManifest(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	target := history.Head(f.CreateWithFiles(2))
	lost := f.Victim().Files(checktest.IsData)[0].Manifest
	f.RewriteAll()
	f.Victim().Remove(lost)

	requireStaysBroken(f, maintenance.RepairOptions{RollbackTo: target}, "the table's files are unknown")
}

// Only a rollback of main takes along the branches that move with main.
func TestRollBack_OfAnotherBranchMovesNothingElse(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	target := history.Head(tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps("write.wap.enabled", "true")), 1, 3))
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(10, 1))
	f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	f.PointRef("staging", table.BranchRef, table.MainBranch)
	f.RewriteAll()
	head := *history.Head(f.Load())
	require.Equal(t, head, f.Load().SnapshotByName("staging").SnapshotID)

	o := maintenance.RepairOptions{Branch: steptest.AuditBranch, RollbackTo: target}
	_, err := f.Apply(steptest.DryRun(o, true))
	require.NoError(t, err)
	require.Equal(t, head, *history.Head(f.LoadAudit()))

	_, err = f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, []int64{*target, head, head},
		[]int64{*history.Head(f.LoadAudit()), *history.Head(f.Load()), f.Load().SnapshotByName("staging").SnapshotID})
}

// The lost metadata file cannot show the table's UUID, so only the directory tells whose version the target is.
func TestRepoint_RejectsAnotherTableAfterLostMetadata(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	previous := f.CreateWithFiles(1)
	rows, own := tabletest.Rows(t, previous), previous.MetadataLocation()
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(10, 1))
	f.Victim().Remove(f.Load().MetadataLocation())
	foreign := steptest.New(t, steptest.Options{}).CreateWithFiles(2).MetadataLocation()

	rep, _ := f.Apply(maintenance.RepairOptions{RepointTo: foreign})
	require.Contains(t, rep.Reason, "may belong to another table")
	_, err := f.Apply(steptest.DryRun(maintenance.RepairOptions{RepointTo: own}, true))
	require.NoError(t, err)
	require.Zero(t, f.Claim.Acquired())

	f.RequireRepaired(maintenance.RepairOptions{RepointTo: own}, rows)
}

// Advice to discard the later metadata files would include the table's current file.
func TestRepoint_EarlierVersionSuggestsRollback(t *testing.T) {
	for _, commits := range []int{1, 2} {
		f := steptest.New(t, steptest.Options{})
		earlier := f.CreateWithFiles(1).MetadataLocation()
		current := tabletest.AppendFiles(t, f.InSecondCatalog().Load(), commits, 1).MetadataLocation()
		f.PointEntry(f.Ident, current)

		rep, err := f.Apply(maintenance.RepairOptions{RepointTo: earlier})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.Contains(t, rep.Reason, "to give up commits, use --rollback-to")
		require.NotRegexp(t, "--discard-commit|move their metadata files", rep.Reason)
		require.Equal(t, current, f.Load().MetadataLocation())
	}
}
