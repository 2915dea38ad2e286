package compact_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

func TestReport_OmitsUncommittedWork(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(4)
	f.Claim.Busy = true

	rep, err := f.Apply(maintenance.ManifestsOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimHeld)
	require.Equal(t, 4, rep.Manifests.After)
	require.Zero(t, rep.Manifests.Rewritten)
	require.Zero(t, rep.Manifests.Created)

	rep, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.ErrorIs(t, err, outcome.ErrClaimHeld)
	require.Equal(t, 4, rep.Expire.Retained)
	require.Empty(t, rep.Expire.Snapshots)
}

func TestWorkLeft_FailedGroup(t *testing.T) {
	f := steptest.New(t, steptest.Options{Faults: steptest.WhileRewriting(func() { panic("a bug") })})
	f.CreateWithFiles(4)

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.Error(t, err)
	require.Len(t, rep.Failed, rep.GroupsLeft)
	require.Equal(t, 4, rep.FilesLeft)
}
