package gc

import (
	"context"
	"iter"
	"maps"
	"sync"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// reachability holds the manifests of the expired and of the retained snapshots, from which Cleanup computes the files
// that only expired snapshots reference.
//
// Manifest lists and manifests are immutable. Cleanup.Sweep, after the commit, therefore reuses what Cleanup.Predict
// has read before the commit, and reads only the snapshots that are new. Nothing is ever removed from the retained
// manifests, so the reuse can keep more files, but never fewer.
type reachability struct {
	expiredSnapshots, retainedSnapshots history.Set
	expiredManifests, retainedManifests []iceberg.ManifestFile

	// listSizes has the sizes of the expired snapshots' manifest lists, by path.
	listSizes  fileSizes
	referenced map[string]bool // canonical paths of the retained manifests and other metadata
	// content caches the data and delete files of all expiredManifests. It is nil before they are read, and if they do
	// not fit in memory at once.
	content *contentCandidates
}

// readManifestLists reads the manifest lists of the expired and the retained snapshots. It returns the manifests of the
// retained snapshots, and the manifests that only expired snapshots have. earlier is the result of a previous call, or
// nil. If earlier covers the same expired snapshots, it is updated and returned, and only the new lists are read.
func (s *sweep) readManifestLists(ctx context.Context, earlier *reachability) (*reachability, error) {
	r := earlier
	expired := history.NewSet(s.expired)
	reusable := r != nil && maps.Equal(r.expiredSnapshots, expired)
	if !reusable {
		r = &reachability{expiredSnapshots: expired, listSizes: fileSizes{}, referenced: map[string]bool{}}
	}

	// Every retained manifest list must be readable. Its manifests are added to referenced.
	maps.Copy(r.referenced, s.referencedMetadata())
	reader := manifest.Reader{Storage: s.storage}
	added, err := reader.Unseen(ctx, r.retainedSnapshots.Missing(s.retained), r.referenced)
	r.retainedManifests = append(r.retainedManifests, added...)
	if err != nil {
		return nil, err
	}
	r.retainedSnapshots = history.NewSet(s.retained)
	if reusable {
		return r, nil
	}

	// An expired manifest list may be missing: an earlier run deleted it after all of its files.
	reader.IgnoreMissing = true
	reader.OnList = func(path string, bytes int64) { r.listSizes[path] = bytes }
	r.expiredManifests, err = reader.Unseen(ctx, s.expired, maps.Clone(r.referenced))
	return r, err
}

// unreachableContent returns, in chunks, the data and delete files that are live in one of the expired manifests in
// pass, but in no retained manifest. pass is all of r.expiredManifests, or as many of them as fit in memory.
func (r *reachability) unreachableContent(ctx context.Context, storage *store.FS, pass []iceberg.ManifestFile) (iter.Seq[fileSizes], error) {
	c := r.content
	if c == nil {
		c = &contentCandidates{unreachable: map[uint64]bool{}}
		if err := c.addExpired(ctx, storage, pass); err != nil {
			return nil, err
		}
	}
	if len(pass) == len(r.expiredManifests) {
		r.content = c
	}

	if err := c.markRetained(ctx, storage, r.retainedManifests); err != nil {
		return nil, err
	}
	return c.files.chunks(func(path string) bool {
		return c.unreachable[candidateKey(path)] && !r.referenced[tablepath.Canonical(path)]
	}), nil
}

// contentCandidates holds the data and delete files that are live in expired manifests, in about 80 bytes each. Each
// file counts as unreachable until a retained manifest turns out to reference it.
type contentCandidates struct {
	mu    sync.Mutex
	files fileQueue
	// unreachable is true for each file, by candidateKey, that no retained manifest has referenced so far.
	unreachable  map[uint64]bool
	retainedRead int // number of retained manifests that markRetained has read
}

// candidateKey returns an 8-byte hash of a file's location, for large sets of files. Equivalent spellings, such as
// s3:// and s3a://, have the same key. If two files have the same key, an unneeded file may be kept, but no needed file
// is deleted.
func candidateKey(path string) uint64 { return tablepath.Parse(path).Hash().Lo }

// addExpired adds the live files of the expired manifests to c, as unreachable. It skips manifests that are missing.
func (c *contentCandidates) addExpired(ctx context.Context, storage *store.FS, manifests []iceberg.ManifestFile) error {
	// Wrong counts are tolerated, so that the snapshots before a repair can expire. An overlooked entry only keeps its
	// file.
	return manifest.Reader{Storage: storage, IgnoreMissing: true, IgnoreCounts: true}.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		path := e.DataFile().FilePath()
		key := candidateKey(path)

		c.mu.Lock()
		defer c.mu.Unlock()
		if !c.unreachable[key] {
			c.unreachable[key] = true
			c.files.add(result.OrphanFile{Path: path, Bytes: e.DataFile().FileSizeBytes()})
		}
	})
}

// markRetained reads the retained manifests, and marks each file of c that is live in one of them as reachable, so that
// it is kept. A repeated call reads only the manifests that were appended since the previous call, so manifests must
// start with the same elements as before.
func (c *contentCandidates) markRetained(ctx context.Context, storage *store.FS, manifests []iceberg.ManifestFile) error {
	if c.files.count == 0 {
		return nil
	}

	err := manifest.Reader{Storage: storage}.All(ctx, manifests[c.retainedRead:], func(_ int, e iceberg.ManifestEntry) {
		key := candidateKey(e.DataFile().FilePath())

		c.mu.Lock()
		defer c.mu.Unlock()
		if c.unreachable[key] {
			c.unreachable[key] = false
		}
	})
	if err == nil {
		c.retainedRead = len(manifests)
	}
	return err
}
