package gc

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// protectedFiles is a set of files that must not be deleted. A lookup ignores the object store, URL escapes and extra
// slashes, so that another spelling of a location still protects the file.
type protectedFiles map[uint64]struct{}

func (p protectedFiles) contains(location string) bool {
	if len(p) == 0 {
		return false // Most sets are empty, and parsing every path would cost more than the rest of a deleter's questions.
	}
	_, found := lookupLoose(map[uint64]struct{}(p), tablepath.Parse(location))
	return found
}

func (p protectedFiles) add(location string) {
	p[tablepath.LooseHash(tablepath.Parse(location).Key)] = struct{}{}
}

// addSnapshots adds the manifest lists, manifests and live files of snapshots to p. It does not read the snapshots that
// are also in skipped.
func (p protectedFiles) addSnapshots(ctx context.Context, reader manifest.Reader, snapshots, skipped []table.Snapshot) error {
	visited := newReferences(nil)
	for _, s := range skipped {
		visited.markVisited(s.ManifestList)
	}

	// A snapshot of format version 1 may have no manifest list that identifies it.
	skippedIDs := history.IDSet(history.IDs(skipped))
	snapshots = slices.DeleteFunc(slices.Clone(snapshots), func(s table.Snapshot) bool { return s.ManifestList == "" && skippedIDs[s.SnapshotID] })

	var mu sync.Mutex
	return visitFiles(ctx, reader, snapshots, visited.markVisited, func(location string, _ bool) {
		mu.Lock()
		defer mu.Unlock()
		p.add(location)
	})
}

// filesOfVersions returns the statistics files, manifest lists, manifests and live files that the given metadata
// versions reference, so that the caller can keep them for another catalog entry or table. It skips the snapshots in
// retained, whose files the caller keeps anyway. It tolerates manifests that were already deleted.
func filesOfVersions(ctx context.Context, files *store.FS, versions []*metadatafile.Outline, retained []table.Snapshot) (protectedFiles, error) {
	protected := protectedFiles{}
	skipped := slices.Clone(retained)
	for _, v := range versions {
		for _, s := range slices.Concat(v.Statistics, v.PartitionStatistics) {
			protected.add(s.Path)
		}
		if err := protected.addSnapshots(ctx, manifest.Reader{Storage: files, IgnoreMissing: true}, v.TableSnapshots(), skipped); err != nil {
			return nil, fmt.Errorf("collect the files of %s, which another catalog may use (remove it if none does): %w", v.Path, err)
		}
		skipped = append(skipped, v.TableSnapshots()...)
	}
	return protected, nil
}
