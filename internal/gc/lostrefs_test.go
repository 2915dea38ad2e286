package gc_test

import (
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// testSnapshot identifies a snapshot that a test tags and removes.
type testSnapshot struct {
	id   int64
	list string
}

func dropTag() table.Update { return table.NewRemoveSnapshotRefUpdate("audit") }

func (target testSnapshot) tag(maxAge int64) table.Update {
	return table.NewSetSnapshotRefUpdate("audit", target.id, table.TagRef, maxAge, 0, 0)
}

func (target testSnapshot) drop() table.Update {
	return table.NewRemoveSnapshotsUpdate([]int64{target.id}, false)
}

// A tag counts as lost if it disappears in the same commit as its snapshot, unless it had exceeded
// its maximum age. While the snapshot's manifest list exists, its files are kept until the operator
// accepts the loss or recreates the tag.
func TestOrphans_KeepsFilesOfLostTag(t *testing.T) {
	for name, c := range map[string]struct {
		setup    func(f *steptest.Fixture, target testSnapshot)
		accept   []string
		wantSkip bool
	}{
		"lost": {wantSkip: true, setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			f.CommitUpdates(dropTag(), target.drop())
		}},
		"lost in an earlier commit": {wantSkip: true, setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			f.CommitUpdates(dropTag(), target.drop())
			f.CommitUpdates(table.NewSetPropertiesUpdate(map[string]string{"a": "b"}))
			f.CommitUpdates(table.NewSetPropertiesUpdate(map[string]string{"a": "c"}))
		}},
		"lost while the maximum ref age is invalid": {wantSkip: true, setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0), table.NewSetPropertiesUpdate(map[string]string{table.MaxRefAgeMsKey: "forever"}))
			f.CommitUpdates(dropTag(), target.drop())
		}},
		"lost, different ref accepted": {wantSkip: true, accept: []string{"main"}, setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			f.CommitUpdates(dropTag(), target.drop())
		}},
		"lost and accepted": {accept: []string{"audit"}, setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			f.CommitUpdates(dropTag(), target.drop())
		}},
		"lost and recreated": {setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			f.CommitUpdates(dropTag(), target.drop())
			head := f.Load().CurrentSnapshot().SnapshotID
			f.CommitUpdates(testSnapshot{id: head}.tag(0))
			f.CommitUpdates(dropTag())
		}},
		"lost, manifest list deleted": {setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			f.CommitUpdates(dropTag(), target.drop())
			require.NoError(f.T, os.Remove(strings.TrimPrefix(target.list, "file://")))
		}},
		"tag expired": {setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(1))
			f.CommitUpdates(dropTag(), target.drop())
		}},
		"tag dropped first": {setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			f.CommitUpdates(dropTag())
			f.CommitUpdates(target.drop())
		}},
		"metadata file with the tag deleted": {setup: func(f *steptest.Fixture, target testSnapshot) {
			f.CommitUpdates(target.tag(0))
			tagged := f.Load().MetadataLocation()
			f.CommitUpdates(dropTag(), target.drop())
			require.NoError(f.T, os.Remove(strings.TrimPrefix(tagged, "file://")))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateExpirable(4)
			snap := tbl.Metadata().Snapshots()[0]
			target := testSnapshot{id: snap.SnapshotID, list: snap.ManifestList}
			c.setup(f, target)
			require.Nil(t, f.Load().SnapshotByID(target.id))

			f.AgeAllFiles()
			orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			before, claims := f.AllFiles(), f.Claim.Acquired()

			rep, err := f.Apply(maintenance.OrphanOptions{AcceptLostRefs: c.accept})
			if c.wantSkip {
				require.ErrorIs(t, err, outcome.ErrSkipped)
				require.Contains(t, rep.Reason, "tag audit")
				f.RequireDeleted(before)
				require.Equal(t, claims, f.Claim.Acquired(), "the loss is detected before the claim is acquired")
				return
			}

			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status)
			require.NoFileExists(t, orphan)
			require.NoFileExists(t, strings.TrimPrefix(target.list, "file://"))
		})
	}
}

// A tag that is lost while the step waits for the claim is detected once the claim is acquired.
func TestOrphans_TagLostWhileWaitingForClaim(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateExpirable(4)
	snap := tbl.Metadata().Snapshots()[0]
	target := testSnapshot{id: snap.SnapshotID}
	f.AgeAllFiles()
	f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
		f.CommitUpdates(target.tag(0))
		f.CommitUpdates(dropTag(), target.drop())
	}}

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "tag audit")
	f.RequireDeleted(before)
}

// The owner may have meant "forever". As an age, such a value would expire every tag.
func TestExpire_KeepsTagIfMaxRefAgeIsNotPositive(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(1)
	f.PointRef("audit", table.TagRef, table.MainBranch)
	for _, age := range []string{"0", "-1"} {
		f.CommitUpdates(table.NewSetPropertiesUpdate(map[string]string{table.MaxRefAgeMsKey: age}))
		_, err := f.Apply(maintenance.ExpireOptions{})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.NotNil(t, f.Load().SnapshotByName("audit"))
	}
}

// A failed request must not pass for a deleted file, which would hide the loss or make it look beyond recovery.
func TestOrphans_FailedRequestHidesNoLostTag(t *testing.T) {
	t.Parallel()
	var unreadable string
	f := newFailingFixture(t, func(c storetest.Call) bool { return c.Path == unreadable })
	lost := tabletest.AppendFiles(t, f.CreateWithFiles(1), 1, 1).Metadata().Snapshots()[0]
	f.CommitUpdates(testSnapshot{id: lost.SnapshotID}.tag(0))
	tagged := f.Load().MetadataLocation()
	removeOldSnapshots(f, dropTag())
	f.AgeAllFiles()
	before := f.AllFiles()

	for _, unreadable = range []string{tagged, lost.ManifestList} {
		_, err := f.Apply(maintenance.OrphanOptions{})
		require.ErrorIs(t, err, storetest.ErrInjected)
		f.RequireDeleted(before)
	}
}

// The version that cannot be read may be the only one that shows a lost tag, whose files would then be deleted.
func TestCheckLostRefs_FailsOnUnreadableVersion(t *testing.T) {
	t.Parallel()
	var unreadable string
	f := newFailingFixture(t, func(c storetest.Call) bool { return c.Path == unreadable })
	base := tabletest.AppendFiles(t, f.CreateWithFiles(1), 1, 1)
	f.CommitUpdates(testSnapshot{id: base.Metadata().Snapshots()[0].SnapshotID}.tag(0))
	tagged := f.Load().MetadataLocation()
	removeOldSnapshots(f, dropTag())
	after, err := f.Catalog.LoadTable(t.Context(), f.Ident)
	require.NoError(t, err)

	unreadable = tagged
	require.ErrorIs(t, checkLostRefs(f, base, after), storetest.ErrInjected)
	unreadable = ""
	require.ErrorIs(t, checkLostRefs(f, base, after), outcome.ErrConflict)
}

// Another table's version says nothing about the refs that this table had at the time.
func TestCheckLostRefs_RejectsVersionOfOtherTable(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	base, other := f.CreateTable(f.Ident), f.CreateTable(table.Identifier{"ns", "other"})
	for _, value := range []string{"b", "c"} {
		f.CommitUpdates(table.NewSetPropertiesUpdate(map[string]string{"a": value}))
	}
	require.NoError(t, checkLostRefs(f, base, f.Load()))

	require.NoError(t, os.Rename(strings.TrimPrefix(other.MetadataLocation(), "file://"), f.LoggedVersions()[1]))
	require.ErrorContains(t, checkLostRefs(f, base, f.Load()), "history is incomplete")
}
