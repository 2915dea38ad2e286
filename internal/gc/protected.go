package gc

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/store"
)

// protectedFiles is a set of files that matches every spelling of their locations.
type protectedFiles map[uint64]struct{}

func (p protectedFiles) contains(location string) bool {
	_, found := lookupLoose(map[uint64]struct{}(p), parsePath(location))
	return found
}

// filesOfVersions returns the files that the versions reference. It skips the retained snapshots,
// whose files the caller keeps anyway, and tolerates manifests that were already deleted.
func filesOfVersions(ctx context.Context, files *store.FS, versions []*metadataVersion, retained []table.Snapshot) (protectedFiles, error) {
	var mu sync.Mutex
	protected := protectedFiles{}
	protect := func(location string) {
		mu.Lock()
		defer mu.Unlock()
		protected[looseHash(parsePath(location).key)] = struct{}{}
	}

	seen := map[string]bool{}
	for _, s := range retained {
		seen[objectKey(s.ManifestList)] = true
	}

	reader := manifest.Reader{Storage: files, IgnoreMissing: true}
	for _, v := range versions {
		for _, s := range slices.Concat(v.Statistics, v.PartitionStatistics) {
			protect(s.Path)
		}

		var snapshots []table.Snapshot
		for _, s := range v.Snapshots {
			if key := objectKey(s.ManifestList); s.ManifestList == "" || !seen[key] {
				seen[key] = true
				protect(s.ManifestList)
				snapshots = append(snapshots, table.Snapshot{SnapshotID: s.ID, ManifestList: s.ManifestList, ManifestLocations: s.Manifests})
			}
		}

		var manifests []iceberg.ManifestFile
		err := reader.Lists(ctx, snapshots, collectUnseen(&manifests, seen))
		if err == nil {
			err = reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) { protect(e.DataFile().FilePath()) })
		}
		if err != nil {
			return nil, fmt.Errorf("collect the files of %s, which another catalog may use (remove it if none does): %w", v.path, err)
		}
		for _, m := range manifests {
			protect(m.FilePath())
		}
	}
	return protected, nil
}
