package maintenance

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
)

// commitUpdates commits updates directly, bypassing the Maintainer and the catalog hooks.
func (f *fixture) commitUpdates(updates ...table.Update) {
	f.t.Helper()
	_, _, err := f.cat.Catalog.CommitTable(context.Background(), f.ident, nil, updates)
	require.NoError(f.t, err)
}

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
		setup    func(f *fixture, target testSnapshot)
		accept   []string
		wantSkip bool
	}{
		"lost": {wantSkip: true, setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			f.commitUpdates(dropTag(), target.drop())
		}},
		"lost in an earlier commit": {wantSkip: true, setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			f.commitUpdates(dropTag(), target.drop())
			f.commitUpdates(table.NewSetPropertiesUpdate(map[string]string{"a": "b"}))
			f.commitUpdates(table.NewSetPropertiesUpdate(map[string]string{"a": "c"}))
		}},
		"lost, different ref accepted": {wantSkip: true, accept: []string{"main"}, setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			f.commitUpdates(dropTag(), target.drop())
		}},
		"lost and accepted": {accept: []string{"audit"}, setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			f.commitUpdates(dropTag(), target.drop())
		}},
		"lost and recreated": {setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			f.commitUpdates(dropTag(), target.drop())
			head := f.load().CurrentSnapshot().SnapshotID
			f.commitUpdates(testSnapshot{id: head}.tag(0))
			f.commitUpdates(dropTag())
		}},
		"lost, manifest list deleted": {setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			f.commitUpdates(dropTag(), target.drop())
			require.NoError(f.t, os.Remove(strings.TrimPrefix(target.list, "file://")))
		}},
		"tag expired": {setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(1))
			f.commitUpdates(dropTag(), target.drop())
		}},
		"tag dropped first": {setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			f.commitUpdates(dropTag())
			f.commitUpdates(target.drop())
		}},
		"metadata file with the tag deleted": {setup: func(f *fixture, target testSnapshot) {
			f.commitUpdates(target.tag(0))
			tagged := f.load().MetadataLocation()
			f.commitUpdates(dropTag(), target.drop())
			require.NoError(f.t, os.Remove(strings.TrimPrefix(tagged, "file://")))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			tbl := f.createExpirable(4)
			snap := tbl.Metadata().Snapshots()[0]
			target := testSnapshot{id: snap.SnapshotID, list: snap.ManifestList}
			c.setup(f, target)
			require.Nil(t, f.load().SnapshotByID(target.id))

			f.ageAllFiles()
			orphan := f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
			before, claims := f.allFiles(), f.claim.acquired

			rep, err := f.removeOrphans(OrphanOptions{AcceptLostRefs: c.accept})
			if c.wantSkip {
				require.ErrorIs(t, err, outcome.ErrSkipped)
				require.Contains(t, rep.Reason, "tag audit")
				f.requireDeleted(before)
				require.Equal(t, claims, f.claim.acquired, "the loss is detected before the claim is acquired")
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
	f := newFixture(t, fixtureOptions{})
	tbl := f.createExpirable(4)
	snap := tbl.Metadata().Snapshots()[0]
	target := testSnapshot{id: snap.SnapshotID}
	f.ageAllFiles()
	f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
	before := f.allFiles()
	f.maintainer.Claimer = hookedClaimer{fakeClaim: f.claim, before: func() {
		f.commitUpdates(target.tag(0))
		f.commitUpdates(dropTag(), target.drop())
	}}

	rep, err := f.removeOrphans(OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "tag audit")
	f.requireDeleted(before)
}
