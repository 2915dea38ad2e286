package gc

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/tablepath"
)

// protectedFiles is a set of files that matches every spelling of their locations.
type protectedFiles map[uint64]struct{}

func (p protectedFiles) contains(location string) bool {
	_, found := lookupLoose(map[uint64]struct{}(p), tablepath.Parse(location))
	return found
}

// filesOfVersions returns the files that the versions reference. It skips the retained snapshots,
// whose files the caller keeps anyway, and tolerates manifests that were already deleted.
func filesOfVersions(ctx context.Context, files *store.FS, versions []*metadatafile.Outline, retained []table.Snapshot) (protectedFiles, error) {
	var mu sync.Mutex
	protected := protectedFiles{}
	protect := func(location string, _ bool) {
		mu.Lock()
		defer mu.Unlock()
		protected[tablepath.LooseHash(tablepath.Parse(location).Key)] = struct{}{}
	}

	seen := map[string]bool{}
	isNew := func(location string) bool {
		key := tablepath.Canonical(location)
		known := seen[key]
		seen[key] = true
		return !known
	}
	for _, s := range retained {
		isNew(s.ManifestList)
	}

	reader := manifest.Reader{Storage: files, IgnoreMissing: true}
	for _, v := range versions {
		for _, s := range slices.Concat(v.Statistics, v.PartitionStatistics) {
			protect(s.Path, false)
		}
		if err := visitFiles(ctx, reader, v.TableSnapshots(), isNew, protect); err != nil {
			return nil, fmt.Errorf("collect the files of %s, which another catalog may use (remove it if none does): %w", v.Path, err)
		}
	}
	return protected, nil
}
