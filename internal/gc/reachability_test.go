package gc_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestExpire_ReadsNoManifestOnceClaimed(t *testing.T) {
	f, opens := steptest.NewOpenCountingFixture(t, ".avro")
	f.CreateExpirable(5)
	clear(opens)
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
		require.NotEmpty(t, opens)
		clear(opens)
	}}

	rep, err := f.Apply(maintenance.ExpireOptions{CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Empty(t, opens)
	require.Equal(t, 4, rep.Expire.Files.ContentFiles)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

func TestExpire_KeepsFileAddedAgainAfterPreflight(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	replaced := tabletest.Files(t, f.CreateWithFiles(3))
	_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	f.Catalog.AfterCommit = func() {
		tx := f.Load().NewTransaction()
		require.NoError(t, tx.AddFiles(t.Context(), replaced[:1], nil, false))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, 2, rep.Expire.Files.ContentFiles)
	require.Equal(t, f.ReachableFiles(), f.Files())
}
