package gc_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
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

// A second attempt reuses what the first has read. It must not skip the retained manifest that the first failed to read.
func TestCleanup_RereadsManifestAfterFailure(t *testing.T) {
	t.Parallel()
	var unreadable string
	f := newFailingFixture(t, func(c storetest.Call) bool { return c.Op == storetest.Open && c.Path == unreadable })
	files := steptest.CurrentFiles(t, f.CreateWithFiles(2))
	f.CommitUnchecked(files[:1])
	tbl, err := f.Catalog.LoadTable(t.Context(), f.Ident)
	require.NoError(t, err)
	expiring := tbl.Metadata().Snapshots()[:1]
	meta, err := manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) error { return b.RemoveSnapshots(history.IDs(expiring), false) })
	require.NoError(t, err)
	simulated := table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil)
	cleanup := gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop())

	unreadable = f.Victim().Files(checktest.IsData)[0].Manifest
	_, err = cleanup.Predict(t.Context(), tbl, simulated, expiring)
	require.ErrorIs(t, err, storetest.ErrInjected)

	unreadable = ""
	predicted, err := cleanup.Predict(t.Context(), tbl, simulated, expiring)
	require.NoError(t, err)
	require.Contains(t, predicted.Paths, files[0].FilePath())
	require.NotContains(t, predicted.Paths, files[1].FilePath())
}
