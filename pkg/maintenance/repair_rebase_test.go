package maintenance

import (
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/testing/tabletest"
)

// A retry that repeated the work would never catch up with a frequent writer.
func TestRepair_RetriesReuseFiles(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := f.createForRepair("3")
	f.victim().Inject("second deletion vector")
	lost := tabletest.WriteFile(t, f.load(), tabletest.SequentialRows(100, 3))
	f.commitUnchecked(nil, lost)
	f.victim().Remove(lost.FilePath())

	var firstAttempt []string
	f.beforeNextCommit(func() {
		firstAttempt = slices.DeleteFunc(f.files(), func(path string) bool { return strings.Contains(path, "snap-") })
		f.commitUnchecked(nil, tabletest.WriteFile(t, f.load(), tabletest.SequentialRows(200, 1)))
	})
	rep, err := f.repair(dropMissing)
	require.NoError(t, err)
	require.Equal(t, 2, rep.Rounds[0].Attempts)
	require.Subset(t, f.files(), firstAttempt)

	tbl := f.load()
	after := tabletest.Rows(t, tbl)
	require.Subset(t, after, rows)
	require.Len(t, after, len(rows)+1)
	require.Empty(t, f.requireRepaired(RepairOptions{}, after).Fixes)

	// Incremental readers select entries by snapshot ID.
	reader, manifests, err := manifest.OpenSnapshot(t.Context(), tbl, tbl.CurrentSnapshot())
	require.NoError(t, err)
	reader.Deleted = true
	var removedBy int64
	require.NoError(t, reader.All(t.Context(), manifests, func(_ int, e iceberg.ManifestEntry) {
		if e.DataFile().FilePath() == lost.FilePath() {
			removedBy = e.SnapshotID()
		}
	}))
	require.Equal(t, *currentHead(tbl), removedBy)
}

func TestRepair_RetryMergesNewVector(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := f.createForRepair("3")
	f.victim().Inject("second deletion vector")

	f.beforeNextCommit(func() {
		f.commitUnchecked(nil, tabletest.WriteFile(t, f.load(), tabletest.SequentialRows(200, 1)))
		victim := f.victim()
		victim.AddVector(victim.Files(table.IsDeletionVector)[0], 1)
	})
	_, err := f.repair(RepairOptions{})
	require.NoError(t, err)

	after := tabletest.Rows(t, f.load())
	require.Subset(t, after, rows[1:])
	require.NotContains(t, after, rows[0])
}

func (f *fixture) beforeNextCommit(do func()) {
	f.cat.beforeCommit = func() {
		f.cat.beforeCommit = nil
		do()
	}
}
