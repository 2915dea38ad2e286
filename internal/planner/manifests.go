package planner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/parquet/rowsort"
)

// Entry is one live file of a snapshot as its manifest describes it, without the column statistics,
// which are most of a manifest's memory.
type Entry struct {
	File         iceberg.DataFile
	Sequence     int64  // data sequence number
	fileSequence int64  // file sequence number: assigned by the commit that added the file
	key          string // typed partition tuple
	// lowPath and highPath bound file_path in a position delete file.
	lowPath, highPath string
	bounded           bool
	borrowed          bool // the plan's batch sees the file, but is not responsible for it
	metricsLoaded     bool // readMetrics has set extraMetrics and NaNs
	extraMetrics      bool // the file has metrics beyond the default column limit
	// NaNs holds the NaN counts of a planned data file by field ID. The map may be shared between
	// entries and must not be modified.
	NaNs     map[int]int64
	manifest iceberg.ManifestFile
	// ranges caches the file's value ranges for the sort order identified by rangesKey.
	ranges    []rowsort.Range
	rangesKey string
}

// NewEntry describes a file that is not in a snapshot yet.
func NewEntry(tbl *table.Table, df iceberg.DataFile, sequence int64) *Entry {
	return &Entry{File: df, Sequence: sequence, key: PartitionKey(*tbl.Metadata().PartitionSpecByID(int(df.SpecID())), df.Partition())}
}

// Path returns the file's location.
func (e *Entry) Path() string { return e.File.FilePath() }

// Spec returns the file's partition spec ID.
func (e *Entry) Spec() int { return int(e.File.SpecID()) }

// setPathBounds records the range of data file paths in a position delete file.
func (e *Entry) setPathBounds(df iceberg.DataFile) {
	low, hasLow := df.LowerBoundValues()[deletefile.FilePathFieldID]
	high, hasHigh := df.UpperBoundValues()[deletefile.FilePathFieldID]
	if hasLow && hasHigh {
		e.lowPath, e.highPath, e.bounded = string(low), string(high), true
	}
}

// manifestCache caches manifests and delete files across plans. Both are immutable.
type manifestCache struct {
	mu         sync.Mutex
	parsed     map[string][]*Entry
	referenced map[string][]string // position delete file → the data files it references
	checked    *checkedManifests
	reads      atomic.Int32 // number of manifests read from storage
}

func newManifestCache() *manifestCache {
	return &manifestCache{parsed: make(map[string][]*Entry), referenced: make(map[string][]string), checked: new(checkedManifests)}
}

// checkedManifests remembers the well-formed manifests of the latest snapshot.
type checkedManifests struct {
	mu         sync.Mutex
	wellFormed map[string]bool // by path
}

// findMalformed is like manifest.FindMalformed, but does not check a well-formed manifest again.
func (c *checkedManifests) findMalformed(ctx context.Context, tbl *table.Table, manifests []iceberg.ManifestFile) (map[string]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	unchecked := slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return c.wellFormed[m.FilePath()] })
	malformed, err := manifest.FindMalformed(ctx, tbl, unchecked)
	if err != nil {
		return nil, err
	}

	c.wellFormed = make(map[string]bool, len(manifests))
	for _, m := range manifests {
		c.wellFormed[m.FilePath()] = malformed[m.FilePath()] == ""
	}
	return malformed, nil
}

// loadCached returns the value for path in one of c's maps, calling read on a miss.
func loadCached[T any](c *manifestCache, known map[string][]T, path string, read func() ([]T, error)) ([]T, error) {
	c.mu.Lock()
	out, ok := known[path]
	c.mu.Unlock()
	if ok {
		return out, nil
	}

	out, err := read()
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		known[path] = out
	}
	return out, err
}

// keepOnly evicts all but the given manifests.
func (c *manifestCache) keepOnly(manifests []iceberg.ManifestFile) {
	listed := cacheKeys(manifests)
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.parsed, func(key string, _ []*Entry) bool { return !listed[key] })
}

func cacheKeys(manifests []iceberg.ManifestFile) map[string]bool {
	keys := make(map[string]bool, len(manifests))
	for _, m := range manifests {
		keys[cacheKey(m)] = true
	}
	return keys
}

// cacheKey identifies a manifest and its first row ID. The first commit after an upgrade to format
// version 3 assigns row IDs to existing manifests.
func cacheKey(m iceberg.ManifestFile) string {
	if id := m.FirstRowID(); id != nil {
		return fmt.Sprintf("%s#%d", m.FilePath(), *id)
	}
	return m.FilePath()
}

// Snapshot holds the live files of a table snapshot, or of a batch of it. For a batch, ByPath knows
// about the inputs of its groups and the files passed to [Plan.Watch]. Other files may be live although
// they are missing, so only RemovableDeletes can tell which delete files a commit may remove.
type Snapshot struct {
	Data    []*Entry
	ByPath  map[string]*Entry
	Deletes *deleteIndex
	// crossPartitionRefs maps a data file to a delete file of another partition that references it.
	crossPartitionRefs    map[string]string
	crossPartitionDeletes map[string]bool // the delete files in crossPartitionRefs
	// Unused are delete files that apply to no live data file.
	Unused []iceberg.DataFile

	duplicates map[string]bool // paths of data files with several live entries
	dangling   []*Entry        // delete entries that apply to no live data file

	// These are set only for a batch.
	shared      map[*Entry]bool // deletes that may apply to a data file that is not in Data
	ineffective map[*Entry]bool // partition-scoped position deletes that reference no file in Data
}

// loadSnapshot reads the live files of a snapshot, in the order of its manifests.
func loadSnapshot(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile, cache *manifestCache) (*Snapshot, error) {
	parsed := make([][]*Entry, len(manifests))
	err := manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) (err error) {
		parsed[i], err = loadCached(cache, cache.parsed, cacheKey(m), func() ([]*Entry, error) {
			cache.reads.Add(1)
			return readManifest(ctx, tbl, reader, m)
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	cache.keepOnly(manifests)

	snapshot, err := newSnapshot(tbl.Metadata(), parsed)
	if err != nil {
		return nil, err
	}
	if err := snapshot.findCrossPartitionDeletes(ctx, reader.Storage, cache); err != nil {
		return nil, err
	}
	return snapshot, snapshot.findUnused(tbl)
}

func newSnapshot(meta table.Metadata, parsed [][]*Entry) (*Snapshot, error) {
	files := 0
	for _, entries := range parsed {
		files += len(entries)
	}

	snapshot := &Snapshot{ByPath: make(map[string]*Entry, files), duplicates: make(map[string]bool), Deletes: &deleteIndex{byScope: make(map[string][]*Entry)}}
	snapshot.crossPartitionRefs, snapshot.crossPartitionDeletes = make(map[string]string), make(map[string]bool)
	var deletes []*Entry
	for _, entries := range parsed {
		for _, e := range entries {
			if e.File.ContentType() != iceberg.EntryContentData {
				deletes = append(deletes, e)
				continue
			}
			snapshot.addData(e)
		}
	}

	for _, e := range deletes {
		if err := snapshot.Deletes.add(e, meta, snapshot.ByPath); err != nil {
			return nil, err
		}
	}
	snapshot.Deletes.indexEquality()
	return snapshot, nil
}

func readManifest(ctx context.Context, tbl *table.Table, reader manifest.Reader, m iceberg.ManifestFile) (out []*Entry, err error) {
	err = visitManifest(ctx, tbl, reader, m, func(e *Entry, _ iceberg.DataFile) error {
		out = append(out, e)
		return nil
	})
	return out, err
}

// maxSharedTuples bounds the memory for reading a manifest that spans many partitions.
const maxSharedTuples = 1024

// visitManifest calls visit with each live entry of m and the file that it was made from.
func visitManifest(ctx context.Context, tbl *table.Table, reader manifest.Reader, m iceberg.ManifestFile, visit func(*Entry, iceberg.DataFile) error) error {
	if len(m.KeyMetadata()) > 0 {
		return fmt.Errorf("read manifest %s: it is encrypted", m.FilePath())
	}
	spec := tbl.Metadata().PartitionSpecByID(int(m.PartitionSpecID()))
	if spec == nil {
		return fmt.Errorf("read manifest %s: partition spec %d: not in the table metadata", m.FilePath(), m.PartitionSpecID())
	}

	hasDeletes := m.ManifestContent() == iceberg.ManifestContentDeletes
	reader.Bounds = reader.Bounds || hasDeletes
	type tuple struct {
		key    string
		values map[int]any
	}
	keys, tuples := PartitionKeys{Spec: *spec}, make(map[string]tuple)
	for me, err := range reader.Entries(ctx, m) {
		if err != nil {
			return err
		}
		df := me.DataFile()
		key := keys.Of(df)
		shared, known := tuples[key]
		if !known {
			if len(tuples) == maxSharedTuples {
				clear(tuples)
			}
			shared = tuple{key, df.Partition()}
			tuples[key] = shared
		}
		e := &Entry{File: manifest.WithoutStatistics(df, shared.values), Sequence: max(0, me.SequenceNum()), key: shared.key, manifest: m}
		if sequence := me.FileSequenceNum(); sequence != nil {
			e.fileSequence = *sequence
		}
		if hasDeletes {
			e.setPathBounds(df)
		}
		if err := visit(e, df); err != nil {
			return err
		}
	}
	return nil
}
