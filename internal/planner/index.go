package planner

import (
	"context"
	"errors"
	"hash/maphash"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/parallel"
	"compactor/internal/parquet/rowsort"
)

// pathHash stands for a file's path. After a collision, a batch loads the entries of both paths.
type pathHash uint64

var pathSeed = maphash.MakeSeed()

func hashPath(path string) pathHash { return pathHash(maphash.String(pathSeed, path)) }

// index keeps the entries of manifests in a temporary file, so that each manifest is decoded once
// however many batches need it.
type index struct {
	dir     string
	spill   *spillFile
	options Options

	surveyedSnapshot int64           // its ID; 0 during the survey
	matching         *PathSet        // the surveyed data files that may match Options.Where; nil means all
	pruned           map[string]bool // paths of the data manifests that are not read

	// Values that are derived from column statistics are computed while a manifest is open.
	metrics   metricsReader
	orders    []rowsort.Order
	rangesKey string
	writtenAt func(fileSequence int64) int64

	deleteReads    chan struct{} // a semaphore
	innerExtension atomic.Bool   // a data file's path has parquetExtension before its end

	mu         sync.Mutex                  // guards the following fields during update
	manifests  map[string]*indexedManifest // by cacheKey
	partitions []*partition
	byScope    map[partitionID]uint32
	references map[string][]pathHash // of the position delete files that had to be read
}

type indexedManifest struct {
	blocks   []*block
	totals   Totals
	surveyed bool // batches are formed from this manifest, so it is never evicted
}

type partitionID struct {
	spec int
	key  string
}

// partition describes one partition of one spec.
type partition struct {
	partitionID
	position      uint32 // in index.partitions
	values        map[int]any
	unpartitioned bool
	valuesFrom    string // path of the manifest that values came from

	// These are in Unix milliseconds. lastWrite includes the snapshots that were indexed after the survey.
	lastWrite, lastSurveyedWrite int64

	// These count the entries of the surveyed snapshot.
	entries, dataFiles, positionDeletes, matchingFiles int
}

func newIndex(tbl *table.Table, o Options, dir string) (*index, error) {
	spill, err := newSpillFile(dir)
	if err != nil {
		return nil, err
	}

	sorting, _ := resolveSorting(tbl, o) // The first plan reports an invalid order.
	x := &index{
		dir: dir, spill: spill, options: o, metrics: newMetricsReader(tbl, sorting), deleteReads: make(chan struct{}, deleteReadConcurrency),
		manifests: make(map[string]*indexedManifest), byScope: make(map[partitionID]uint32), references: make(map[string][]pathHash),
	}
	if len(sorting.Keys) > 0 {
		x.orders, x.rangesKey = sorting.overlapOrders(), sorting.rangesKey(tbl)
	}
	return x, nil
}

// update adds the manifests of a snapshot that the index lacks, and returns their number.
func (x *index) update(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile) (int, error) {
	var data, deletes []bufferedManifest
	for _, m := range manifests {
		switch {
		case x.manifests[cacheKey(m)] != nil:
		case m.ManifestContent() == iceberg.ManifestContentData:
			data = append(data, bufferedManifest{m})
		default:
			deletes = append(deletes, bufferedManifest{m})
		}
	}
	if len(data)+len(deletes) == 0 {
		return 0, nil
	}
	if err := x.evict(manifests); err != nil {
		return 0, err
	}

	// Data files come first, because their paths decide whether the bounds of deletes can be trusted.
	x.writtenAt = writeTimes(tbl)
	add := func(ctx context.Context, _ int, m bufferedManifest) error { return x.add(ctx, tbl, reader, m.file) }
	if err := manifest.ForEach(ctx, data, add); err != nil {
		return 0, err
	}
	return len(data) + len(deletes), manifest.ForEach(ctx, deletes, add)
}

// bufferedManifest makes manifest.ForEach account for the block of entries that add holds.
type bufferedManifest struct{ file iceberg.ManifestFile }

// Length returns the bytes needed to index the manifest.
func (m bufferedManifest) Length() int64 {
	return m.file.Length() + int64(min(countEntries(m.file), blockEntries))*batchEntryBytes
}

func (x *index) add(ctx context.Context, tbl *table.Table, reader manifest.Reader, m iceberg.ManifestFile) error {
	indexed := new(indexedManifest)
	pending := make([]indexedEntry, 0, min(max(countEntries(m), 0), blockEntries))
	flush := func() error {
		b, err := x.writeBlock(ctx, tbl, reader.Storage, pending)
		if err != nil {
			return err
		}
		indexed.blocks, pending = append(indexed.blocks, b), pending[:0]
		return nil
	}

	reader.Bounds = x.metrics.needed || len(x.orders) > 0
	err := visitManifest(ctx, tbl, reader, m, func(e *Entry, df iceberg.DataFile) error {
		if df.ContentType() == iceberg.EntryContentData {
			x.describeData(tbl, e, df)
		}
		indexed.totals.count(e.File, x.options)
		if pending = append(pending, indexedEntry{entry: e}); len(pending) < blockEntries {
			return nil
		}
		return flush()
	})
	if err == nil && len(pending) > 0 {
		err = flush()
	}
	if err != nil {
		return err
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	x.manifests[cacheKey(m)] = indexed
	return nil
}

func (x *index) describeData(tbl *table.Table, e *Entry, df iceberg.DataFile) {
	if x.metrics.needed {
		x.metrics.read(e, df)
	}
	e.ranges = computeRanges(tbl.Metadata(), x.orders, df)
	if _, rest, _ := strings.Cut(e.Path(), parquetExtension); rest != "" {
		x.innerExtension.Store(true)
	}
}

// deleteReadConcurrency is how many position delete files are read at once.
const deleteReadConcurrency = 16

func (x *index) writeBlock(ctx context.Context, tbl *table.Table, storage iceio.IO, entries []indexedEntry) (*block, error) {
	slices.SortFunc(entries, func(a, b indexedEntry) int {
		if byKey := strings.Compare(a.entry.key, b.entry.key); byKey != 0 {
			return byKey
		}
		return strings.Compare(a.entry.Path(), b.entry.Path())
	})

	err := parallel.ForEach(ctx, deleteReadConcurrency, x.setHeaders(tbl, entries), func(ctx context.Context, _ int, e *indexedEntry) error {
		x.deleteReads <- struct{}{}
		defer func() { <-x.deleteReads }()
		return x.readReferences(ctx, storage, e)
	})
	if err != nil {
		return nil, err
	}

	const typicalHeader, typicalBody = 32, 192 // bytes
	headers, bodies := make([]byte, 0, typicalHeader*len(entries)), make([]byte, 0, typicalBody*len(entries))
	var scratch body
	for _, e := range entries {
		start := len(bodies)
		if bodies, err = x.appendBody(bodies, e.entry, &scratch); err != nil {
			return nil, err
		}
		e.body.size = int64(len(bodies) - start)
		headers = e.appendTo(headers)
	}

	b := new(block)
	if b.headers, err = x.spill.write(headers); err == nil {
		b.bodies, err = x.spill.write(bodies)
	}
	return b, err
}

const parquetExtension = ".parquet"

// setHeaders sets the headers of entries. It returns the position delete files that must be read to
// learn their references.
func (x *index) setHeaders(tbl *table.Table, entries []indexedEntry) (unread []*indexedEntry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := range entries {
		h, e := &entries[i].header, entries[i].entry
		part := x.partitionOf(tbl, e)
		*h = header{kind: kindPositions, partition: part.position, sequence: e.Sequence, paths: []pathHash{hashPath(e.Path())}}

		// Equal bounds may be a truncated path, unless they end as only a whole path does.
		boundsArePath := e.bounded && e.lowPath == e.highPath && strings.HasSuffix(e.lowPath, parquetExtension) && !x.innerExtension.Load()
		switch {
		case e.File.ContentType() == iceberg.EntryContentData:
			h.kind, part.lastWrite = kindData, max(part.lastWrite, x.writtenAt(e.fileSequence))
		case e.File.ContentType() == iceberg.EntryContentEqDeletes:
			h.kind = kindEquality
		case e.File.ReferencedDataFile() != nil:
			h.paths[0] = hashPath(*e.File.ReferencedDataFile())
		case boundsArePath:
			h.paths[0] = hashPath(e.lowPath)
		case e.File.FileFormat() != iceberg.ParquetFile || len(e.File.KeyMetadata()) > 0:
			h.kind = kindUnreadable
		case x.references[e.Path()] != nil:
			h.paths = x.references[e.Path()]
		default:
			unread = append(unread, &entries[i])
		}
	}
	return unread
}

func (x *index) partitionOf(tbl *table.Table, e *Entry) *partition {
	id := partitionID{e.Spec(), e.key}
	if position, known := x.byScope[id]; known {
		// The Go types of the values depend on the manifest, and are part of a task's digest. They must
		// not depend on which manifest happened to be read first.
		part := x.partitions[position]
		if from := e.manifest.FilePath(); x.surveyedSnapshot == 0 && from < part.valuesFrom {
			part.values, part.valuesFrom = e.File.Partition(), from
		}
		return part
	}

	part := &partition{
		partitionID: id, position: uint32(len(x.partitions)), values: e.File.Partition(), valuesFrom: e.manifest.FilePath(),
		unpartitioned: tbl.Metadata().PartitionSpecByID(id.spec).IsUnpartitioned(),
	}
	x.byScope[id], x.partitions = part.position, append(x.partitions, part)
	return part
}

func (x *index) readReferences(ctx context.Context, storage iceio.IO, e *indexedEntry) error {
	referenced, err := readReferencedFiles(ctx, storage, e.entry.Path())
	if errors.Is(err, fs.ErrNotExist) { // Only the groups that need the file fail.
		e.kind = kindUnreadable
		return nil
	}
	if err != nil || len(referenced) == 0 {
		return err
	}

	e.paths = make([]pathHash, len(referenced))
	for i, path := range referenced {
		e.paths[i] = hashPath(path)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.references[strings.Clone(e.entry.Path())] = e.paths
	return nil
}

// evict forgets the manifests that are neither surveyed nor current. If they take up most of the
// temporary file, it moves the others to a new file.
func (x *index) evict(current []iceberg.ManifestFile) error {
	listed := cacheKeys(current)
	maps.DeleteFunc(x.manifests, func(key string, m *indexedManifest) bool { return !m.surveyed && !listed[key] })

	var extents []*extent
	var used int64
	for _, m := range x.manifests {
		for _, b := range m.blocks {
			extents, used = append(extents, &b.headers, &b.bodies), used+b.headers.size+b.bodies.size
		}
	}
	if x.spill.size <= 2*used {
		return nil
	}

	next, err := newSpillFile(x.dir)
	if err != nil {
		return err
	}
	moved := make([]extent, len(extents))
	var buffer []byte
	for i, at := range extents {
		if buffer, err = x.spill.read(*at, buffer); err == nil {
			moved[i], err = next.write(buffer)
		}
		if err != nil {
			return errors.Join(err, next.close())
		}
	}

	for i, at := range extents {
		*at = moved[i]
	}
	previous := x.spill
	x.spill = next
	return previous.close()
}
