package maintenance

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

func TestReport_RowCountVerified(t *testing.T) {
	for _, equalityDeletes := range []bool{false, true} {
		f := newFixture(t, fixtureOptions{})
		tbl := f.createWithFiles(3)
		if equalityDeletes {
			tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, tabletest.SequentialRows(2, 2)))
		}

		rep, err := f.compact(CompactOptions{Plan: smallPlanOptions(), DryRun: true})
		require.NoError(t, err)
		require.False(t, rep.Rewritten.RowCountVerified, "a dry run checks no rows")

		rep, err = f.compact(CompactOptions{Plan: smallPlanOptions()})
		require.NoError(t, err)
		require.Equal(t, 3, rep.Rewritten.FilesIn)
		require.True(t, rep.Rewritten.RowCountVerified)
	}
}

func TestReport_OmitsUncommittedWork(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithSnapshots(4)
	f.claim.held = true

	rep, err := f.maintainer.RewriteManifests(t.Context(), f.load(), ManifestsOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimHeld)
	require.Equal(t, 4, rep.Manifests.After)
	require.Zero(t, rep.Manifests.Rewritten)
	require.Zero(t, rep.Manifests.Created)

	rep, err = f.expire(ExpireOptions{RetainLast: 1})
	require.ErrorIs(t, err, outcome.ErrClaimHeld)
	require.Equal(t, 4, rep.Expire.Retained)
	require.Empty(t, rep.Expire.Snapshots)
}
