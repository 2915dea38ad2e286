package commit_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
)

func TestRepoint_Outcomes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	target := f.CreateTable(f.Ident)
	current := tabletest.AppendFiles(t, target, 1, 1).MetadataLocation()

	for name, test := range map[string]struct {
		from            string
		verifyErr, want error
	}{
		"the entry is unchanged":       {from: current},
		"another writer has committed": {from: current + ".earlier", want: outcome.ErrConflict},
		"the claim is lost":            {from: current, verifyErr: outcome.ErrClaimLost, want: outcome.ErrClaimLost},
	} {
		f.PointEntry(f.Ident, current)
		f.Claim.VerifyErr = test.verifyErr

		require.ErrorIs(t, commit.Begin(f.Commit, "test", target).Repoint(t.Context(), f.Catalog, test.from, target), test.want, name)
		require.Equal(t, test.want == nil, f.Load().MetadataLocation() == target.MetadataLocation(), name)
		require.False(t, f.Claim.IsHeld(), name)
	}
}
