package repair_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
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
