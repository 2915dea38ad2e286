package filter

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
)

// PathSet is a set that takes 8 bytes per path. Very rarely, it reports a path that was not added.
type PathSet struct{ sorted []manifest.PathHash }

// Contains reports whether path is in the set.
func (s *PathSet) Contains(path string) bool { return s.ContainsHash(manifest.HashPath(path)) }

// ContainsHash is like Contains for the hash of a path.
func (s *PathSet) ContainsHash(path manifest.PathHash) bool {
	_, found := slices.BinarySearch(s.sorted, path)
	return found
}

// MatchingPaths returns the paths of the current data files whose partition and bounds may match the condition.
// Use MatchingFiles for tables of any size.
func MatchingPaths(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression) (map[string]bool, error) {
	paths := map[string]bool{}
	if tbl.CurrentSnapshot() == nil {
		return paths, nil
	}
	_, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return nil, err
	}
	return paths, visitMatching(ctx, tbl, where, dataManifests(manifests), func(_ iceberg.ManifestFile, df iceberg.DataFile) { paths[df.FilePath()] = true })
}

// MatchingFiles is like MatchingPaths for a table of any size, given the manifests of its current snapshot.
func MatchingFiles(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests []iceberg.ManifestFile) (*PathSet, error) {
	var hashes []manifest.PathHash
	err := visitMatching(ctx, tbl, where, dataManifests(manifests), func(_ iceberg.ManifestFile, df iceberg.DataFile) {
		hashes = append(hashes, manifest.HashPath(df.FilePath()))
	})
	slices.Sort(hashes)
	return &PathSet{sorted: hashes}, err
}

// MatchingManifests returns the manifests that list a matching data file, or a delete file of such a file's partition.
func MatchingManifests(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests []iceberg.ManifestFile) ([]iceberg.ManifestFile, error) {
	specs := manifest.NewSpecs(tbl.Metadata())
	partitionOf := func(df iceberg.DataFile) string {
		return partition.Key(specs[int(df.SpecID())].PartitionSpec, df.Partition())
	}

	matches, partitions := map[string]bool{}, map[string]bool{}
	err := visitMatching(ctx, tbl, where, dataManifests(manifests), func(m iceberg.ManifestFile, df iceberg.DataFile) {
		matches[m.FilePath()] = true
		partitions[partitionOf(df)] = true
	})
	if err != nil || len(matches) == 0 {
		return nil, err
	}

	deletes := slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return !manifest.HasDeletes(m) })
	err = visitMatching(ctx, tbl, where, deletes, func(m iceberg.ManifestFile, df iceberg.DataFile) {
		if isGlobal := len(df.Partition()) == 0; isGlobal || partitions[partitionOf(df)] {
			matches[m.FilePath()] = true
		}
	})
	return slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return !matches[m.FilePath()] }), err
}

func dataManifests(manifests []iceberg.ManifestFile) []iceberg.ManifestFile {
	return slices.DeleteFunc(slices.Clone(manifests), manifest.HasDeletes)
}

// visitMatching passes the live files that may match to visit, one at a time. It reads only the manifests whose
// summaries admit a match.
func visitMatching(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests []iceberg.ManifestFile, visit func(m iceberg.ManifestFile, df iceberg.DataFile)) error {
	evaluator, err := NewEvaluator(tbl.Metadata(), where)
	if err != nil {
		return err
	}
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}
	reader.Bounds = true
	admitted := slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool {
		return manifest.HasNoLiveEntries(m) || !evaluator.AdmitsManifest(m)
	})

	var mu sync.Mutex
	err = reader.All(ctx, admitted, func(i int, e iceberg.ManifestEntry) {
		if df := e.DataFile(); evaluator.admitsFile(df) {
			mu.Lock()
			defer mu.Unlock()
			visit(admitted[i], df)
		}
	})
	if err != nil {
		return fmt.Errorf("find files matching the condition: %w", err)
	}
	return nil
}
