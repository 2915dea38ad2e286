package gc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sort"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/tableio"
	"compactor/internal/tablepath"
)

// expiredParents maps each parent snapshot that is no longer in the table to one of its children.
// Expiring the tail of a branch leaves such a parent.
func expiredParents(meta table.Metadata) map[int64]int64 {
	parents := map[int64]int64{}
	snapshots := meta.Snapshots()
	present := history.IDSet(history.IDs(snapshots))
	for _, s := range snapshots {
		if s.ParentSnapshotID != nil && !present[*s.ParentSnapshotID] {
			parents[*s.ParentSnapshotID] = s.SnapshotID
		}
	}
	return parents
}

// findUnfinishedCleanup returns the snapshots of the most recent expiration if its cleanup was
// interrupted or failed. If that expiration lost a ref, it returns an error, so that the files
// remain available for recovery.
func findUnfinishedCleanup(ctx context.Context, tbl *table.Table, ownDirs []tablepath.Path) (Expired, error) {
	parents := expiredParents(tbl.Metadata())
	if len(parents) == 0 {
		return Expired{}, nil
	}
	before, err := metadataBeforeExpiration(ctx, tbl, parents)
	if err != nil || before == nil {
		return Expired{}, err
	}
	meta := tbl.Metadata()
	current := newRefState(meta.Snapshots(), maps.Collect(meta.Refs()), meta.Properties(), tbl.MetadataLocation())
	if lost := lostRefs(before.refState(), current); len(lost) > 0 {
		return Expired{}, fmt.Errorf("%s %s pointed at snapshot %d when the snapshot expired", lost[0].SnapshotRefType, lost[0].name, lost[0].SnapshotID)
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return Expired{}, err
	}

	// A cleanup deletes the manifest lists of the expired parents last, so they serve as resume
	// markers. A list outside ownDirs is never deleted and therefore indicates nothing.
	var markers []string
	for id := range parents {
		if s := before.byID[id]; s != nil && tablepath.Parse(s.ManifestList).IsConfinedTo(ownDirs) {
			markers = append(markers, s.ManifestList)
		}
	}
	remaining, err := filterExisting(ctx, files, markers)
	if err != nil || len(remaining) == 0 {
		return Expired{}, err
	}

	snapshots := history.Without(before.TableSnapshots(), current.snapshots)
	set := Expired{Snapshots: snapshots, Resumed: len(snapshots)}
	expired := history.IDSet(history.IDs(snapshots))
	for _, s := range slices.Concat(before.Statistics, before.PartitionStatistics) {
		if expired[s.SnapshotID] {
			set.statistics = append(set.statistics, s.Path)
		}
	}
	return set, nil
}

// checkNotCorrupt returns an error if expired snapshots have a corrupt manifest or manifest list. Their
// cleanup can never finish, and must not keep other snapshots from expiring.
func checkNotCorrupt(ctx context.Context, tbl *table.Table, expired []table.Snapshot) error {
	if len(expired) == 0 {
		return nil
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}

	reader := manifest.Reader{Storage: files, IgnoreMissing: true, IgnoreCounts: true}
	if err := visitFiles(ctx, reader, expired, newReferences(nil).markVisited, func(string, bool) {}); errors.Is(err, manifest.ErrCorrupt) {
		return err
	}
	return nil // The sweep reports other failures.
}

// metadataBeforeExpiration returns the newest logged version that contains an expired parent, or
// nil. Exactly the versions since the last expiration have all the children and none of the parents,
// so a binary search finds the boundary in a few reads.
func metadataBeforeExpiration(ctx context.Context, tbl *table.Table, parents map[int64]int64) (found *loggedVersion, readErr error) {
	log := history.MetadataLog(tbl.Metadata())
	sort.Search(len(log), func(i int) bool {
		if readErr != nil {
			return true
		}
		state, err := readLoggedVersion(ctx, tbl, log[i])
		if errors.Is(err, fs.ErrNotExist) {
			return false // The oldest metadata files are deleted first.
		}
		if err != nil {
			readErr = err
			return true
		}

		hasParent, hasAllChildren := false, true
		for parent, child := range parents {
			hasParent = hasParent || state.byID[parent] != nil
			hasAllChildren = hasAllChildren && state.byID[child] != nil
		}
		if hasParent {
			found = state
		}
		return !hasParent && hasAllChildren
	})
	return found, readErr
}
