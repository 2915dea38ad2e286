package snapshot

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/parallel"
	"compactor/internal/parquet/rowsort"
)

// index keeps the entries of manifests in a temporary file, so that each manifest is decoded once
// however many batches need it.
type index struct {
	spill   *spillFile
	options SurveyOptions

	surveyedSnapshot *int64          // its ID; nil during the survey
	matching         *filter.PathSet // the surveyed data files that may match SurveyOptions.Where; nil means all
	pruned           map[string]bool // paths of the data manifests that are not read

	// Values that are derived from column statistics are computed while a manifest is open.
	metrics   metricsReader
	rangesKey string
	writtenAt func(fileSequence int64) int64

	deleteReads    chan struct{} // a semaphore
	innerExtension atomic.Bool   // a data file's path has parquetExtension before its end

	mu         sync.Mutex                  // guards the following fields during update
	manifests  map[string]*indexedManifest // by cacheKey
	partitions []*indexedPartition
	byScope    map[partitionID]uint32
	references map[string][]manifest.PathHash // of the position delete files that had to be read
}

type indexedManifest struct {
	blocks   []*block
	anchors  []*Entry // they are in no block, because they belong to every batch
	totals   Totals
	surveyed bool // batches are formed from this manifest, so it is never evicted
}

type partitionID struct {
	spec int
	key  string
}

// indexedPartition describes one partition of one spec.
type indexedPartition struct {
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

func newIndex(tbl *table.Table, o SurveyOptions) (*index, error) {
	spill, err := newSpillFile(o.TempDir)
	if err != nil {
		return nil, err
	}

	x := &index{
		spill: spill, options: o, metrics: newMetricsReader(tbl, o.Sorting), rangesKey: rangesKey(tbl, o.Sorting),
		deleteReads: make(chan struct{}, deleteReadConcurrency),
		manifests:   make(map[string]*indexedManifest), byScope: make(map[partitionID]uint32), references: make(map[string][]manifest.PathHash),
	}
	return x, nil
}

// update adds the manifests of a snapshot that the index lacks.
func (idx *index) update(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile) error {
	var data, deletes []bufferedManifest
	for _, m := range manifests {
		switch {
		case idx.manifests[cacheKey(m)] != nil:
		case m.ManifestContent() == iceberg.ManifestContentData:
			data = append(data, bufferedManifest{m})
		default:
			deletes = append(deletes, bufferedManifest{m})
		}
	}
	if len(data)+len(deletes) == 0 {
		return nil
	}
	if err := idx.evict(manifests); err != nil {
		return err
	}

	// Data files come first, because their paths decide whether the bounds of deletes can be trusted.
	idx.writtenAt = writeTimes(tbl)
	add := func(ctx context.Context, _ int, m bufferedManifest) error { return idx.add(ctx, tbl, reader, m.file) }
	if err := manifest.ForEach(ctx, data, add); err != nil {
		return err
	}
	return manifest.ForEach(ctx, deletes, add)
}

// bufferedManifest makes manifest.ForEach account for the block of entries that add holds.
type bufferedManifest struct{ file iceberg.ManifestFile }

// Length returns the bytes needed to index the manifest.
func (m bufferedManifest) Length() int64 {
	return m.file.Length() + int64(min(manifest.CountEntries(m.file), blockEntries))*EntryBytes
}

func (idx *index) add(ctx context.Context, tbl *table.Table, reader manifest.Reader, m iceberg.ManifestFile) error {
	indexed := new(indexedManifest)
	pending := make([]indexedEntry, 0, min(max(manifest.CountEntries(m), 0), blockEntries))
	flush := func() error {
		b, err := idx.writeBlock(ctx, tbl, reader.Storage, pending)
		if err != nil {
			return err
		}
		indexed.blocks = append(indexed.blocks, b)
		pending = pending[:0]
		return nil
	}

	reader.Bounds = idx.metrics.needed || len(idx.options.Sorting.Keys) > 0
	err := visitManifest(ctx, tbl, reader, m, func(e *Entry, df iceberg.DataFile) error {
		if manifest.IsAnchor(df) {
			indexed.anchors = append(indexed.anchors, e)
			return nil
		}
		if df.ContentType() == iceberg.EntryContentData {
			idx.describeData(tbl, e, df)
		}
		indexed.totals.count(e.File, idx.options.SmallBytes)
		pending = append(pending, indexedEntry{entry: e})
		if len(pending) < blockEntries {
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

	idx.mu.Lock()
	defer idx.mu.Unlock()
	idx.manifests[cacheKey(m)] = indexed
	return nil
}

func (idx *index) describeData(tbl *table.Table, e *Entry, df iceberg.DataFile) {
	if idx.metrics.needed {
		idx.metrics.read(e, df)
	}
	e.Ranges = idx.options.Sorting.Ranges(tbl.Metadata(), df)
	if _, rest, _ := strings.Cut(e.Path(), parquetExtension); rest != "" {
		idx.innerExtension.Store(true)
	}
}

// deleteReadConcurrency is how many position delete files are read at once.
const deleteReadConcurrency = 16

func (idx *index) writeBlock(ctx context.Context, tbl *table.Table, storage iceio.IO, entries []indexedEntry) (*block, error) {
	slices.SortFunc(entries, func(a, b indexedEntry) int {
		if byKey := strings.Compare(a.entry.PartitionKey, b.entry.PartitionKey); byKey != 0 {
			return byKey
		}
		return strings.Compare(a.entry.Path(), b.entry.Path())
	})

	err := parallel.ForEach(ctx, deleteReadConcurrency, idx.setHeaders(tbl, entries), func(ctx context.Context, _ int, e *indexedEntry) error {
		idx.deleteReads <- struct{}{}
		defer func() { <-idx.deleteReads }()
		return idx.readReferences(ctx, storage, e)
	})
	if err != nil {
		return nil, err
	}

	const typicalHeader, typicalBody = 32, 192 // bytes
	headers := make([]byte, 0, typicalHeader*len(entries))
	bodies := make([]byte, 0, typicalBody*len(entries))
	var scratch body
	for _, e := range entries {
		start := len(bodies)
		if bodies, err = idx.appendBody(bodies, e.entry, &scratch); err != nil {
			return nil, err
		}
		e.body.size = int64(len(bodies) - start)
		headers = e.appendTo(headers)
	}

	b := new(block)
	if b.headers, err = idx.spill.write(headers); err == nil {
		b.bodies, err = idx.spill.write(bodies)
	}
	return b, err
}

// setHeaders sets the headers of entries. It returns the position delete files that must be read to
// learn their references.
func (idx *index) setHeaders(tbl *table.Table, entries []indexedEntry) (unread []*indexedEntry) {
	idx.mu.Lock()
	defer idx.mu.Unlock()
	for i := range entries {
		h, e := &entries[i].header, entries[i].entry
		part := idx.partitionOf(tbl, e)
		*h = header{kind: kindPositions, partition: part.position, sequence: e.Sequence, paths: []manifest.PathHash{manifest.HashPath(e.Path())}}

		// Even bounds that end with the extension may be a truncated path, if a path has the extension before its end.
		boundsArePath := e.RecordedTarget() != "" && !idx.innerExtension.Load()
		switch {
		case e.File.ContentType() == iceberg.EntryContentData:
			h.kind = kindData
			part.lastWrite = max(part.lastWrite, idx.writtenAt(e.fileSequence))
		case e.File.ContentType() == iceberg.EntryContentEqDeletes:
			h.kind = kindEquality
		case e.File.ReferencedDataFile() != nil:
			h.paths[0] = manifest.HashPath(*e.File.ReferencedDataFile())
		case boundsArePath:
			h.paths[0] = manifest.HashPath(e.lowPath)
		case e.File.FileFormat() != iceberg.ParquetFile || len(e.File.KeyMetadata()) > 0:
			h.kind = kindUnreadable
		case idx.references[e.Path()] != nil:
			h.paths = idx.references[e.Path()]
		default:
			unread = append(unread, &entries[i])
		}
	}
	return unread
}

func (idx *index) partitionOf(tbl *table.Table, e *Entry) *indexedPartition {
	id := e.partitionID()
	if position, known := idx.byScope[id]; known {
		// The Go types of the values depend on the manifest, and are part of a task's digest. They must
		// not depend on which manifest happened to be read first.
		part := idx.partitions[position]
		if from := e.manifest.FilePath(); idx.surveyedSnapshot == nil && from < part.valuesFrom {
			part.values = e.File.Partition()
			part.valuesFrom = from
		}
		return part
	}

	part := &indexedPartition{
		partitionID: id, position: uint32(len(idx.partitions)), values: e.File.Partition(), valuesFrom: e.manifest.FilePath(),
		unpartitioned: tbl.Metadata().PartitionSpecByID(id.spec).IsUnpartitioned(),
	}
	idx.byScope[id] = part.position
	idx.partitions = append(idx.partitions, part)
	return part
}

func (idx *index) readReferences(ctx context.Context, storage iceio.IO, e *indexedEntry) error {
	referenced, err := deletefile.ReadTargets(ctx, storage, e.entry.Path())
	if errors.Is(err, fs.ErrNotExist) { // Only the groups that need the file fail.
		e.kind = kindUnreadable
		return nil
	}
	if err != nil || len(referenced) == 0 {
		return err
	}

	e.paths = make([]manifest.PathHash, len(referenced))
	for i, path := range referenced {
		e.paths[i] = manifest.HashPath(path)
	}
	idx.mu.Lock()
	defer idx.mu.Unlock()
	idx.references[strings.Clone(e.entry.Path())] = e.paths
	return nil
}

// evict forgets the manifests that are neither surveyed nor current. If they take up most of the
// temporary file, it moves the others to a new file.
func (idx *index) evict(current []iceberg.ManifestFile) error {
	listed := cacheKeys(current)
	maps.DeleteFunc(idx.manifests, func(key string, m *indexedManifest) bool { return !m.surveyed && !listed[key] })

	var extents []*extent
	var used int64
	for _, m := range idx.manifests {
		for _, b := range m.blocks {
			extents = append(extents, &b.headers, &b.bodies)
			used = used + b.headers.size + b.bodies.size
		}
	}
	if idx.spill.size.Load() <= 2*used {
		return nil
	}

	next, err := newSpillFile(idx.options.TempDir)
	if err != nil {
		return err
	}
	moved := make([]extent, len(extents))
	var buffer []byte
	for i, at := range extents {
		if buffer, err = idx.spill.read(*at, buffer); err == nil {
			moved[i], err = next.write(buffer)
		}
		if err != nil {
			return errors.Join(err, next.close())
		}
	}

	for i, at := range extents {
		*at = moved[i]
	}
	previous := idx.spill
	idx.spill = next
	return previous.close()
}

// findMatching evaluates SurveyOptions.Where, and prunes the data manifests that their partition summaries
// rule out. Delete manifests are never pruned, because a missed delete would restore rows.
func (idx *index) findMatching(ctx context.Context, tbl *table.Table, manifests []iceberg.ManifestFile) error {
	condition := idx.options.Where
	if condition == nil {
		return nil
	}

	evaluator, err := filter.NewEvaluator(tbl.Metadata(), condition)
	if err != nil {
		return err
	}
	if idx.matching, err = filter.MatchingFiles(ctx, tbl, condition, manifests); err != nil {
		return err
	}

	idx.pruned = make(map[string]bool)
	for _, m := range manifests {
		if !manifest.HasDeletes(m) && !evaluator.AdmitsManifest(m) && manifest.CountEntries(m) > 0 {
			idx.pruned[m.FilePath()] = true
		}
	}
	return nil
}

func (idx *index) matches(path manifest.PathHash) bool {
	return idx.matching == nil || idx.matching.ContainsHash(path)
}

func (idx *index) withoutPruned(manifests []iceberg.ManifestFile) []iceberg.ManifestFile {
	return slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return idx.pruned[m.FilePath()] })
}

// mayApplyToPruned reports whether a file in a pruned manifest may need a delete. It does not rely on the
// partition summaries, so that an incorrect summary cannot restore rows.
func (idx *index) mayApplyToPruned(h *header) bool {
	if len(idx.pruned) == 0 {
		return false
	}
	return h.kind != kindPositions || slices.ContainsFunc(h.paths, func(path manifest.PathHash) bool { return !idx.matches(path) })
}

// addNeeded indexes and returns the manifests that are not pruned. It abandons pruning if that would
// keep the deletes of a matching partition in the table forever.
func (idx *index) addNeeded(ctx context.Context, tbl *table.Table, reader manifest.Reader, all []iceberg.ManifestFile) ([]iceberg.ManifestFile, error) {
	needed := idx.withoutPruned(all)
	if err := idx.update(ctx, tbl, reader, needed); err != nil || len(idx.pruned) == 0 {
		return needed, err
	}
	if keeps, err := idx.pruningKeepsDeletes(); err != nil || !keeps {
		return needed, err
	}

	// Start over, because the headers of deletes depend on the paths of all data files.
	idx.pruned = nil
	clear(idx.manifests)
	return all, idx.update(ctx, tbl, reader, all)
}

// pruningKeepsDeletes reports whether a partition with matching files has a delete that may apply to a
// pruned file.
func (idx *index) pruningKeepsDeletes() (bool, error) {
	matching := make(map[uint32]bool)
	kept := make(map[uint32]bool)
	global := false
	for _, m := range idx.manifests {
		for h, err := range idx.spill.headers(m.blocks...) {
			switch {
			case err != nil:
				return false, err
			case h.kind == kindData && idx.matches(h.paths[0]):
				matching[h.partition] = true
			case h.kind != kindData && idx.mayApplyToPruned(h):
				kept[h.partition] = true
				global = global || (h.kind == kindEquality && idx.partitions[h.partition].unpartitioned)
			}
		}
	}

	for position := range matching {
		if global || kept[position] {
			return true, nil
		}
	}
	return false, nil
}

// appendBody encodes e. It overwrites b, which saves an allocation.
func (idx *index) appendBody(out []byte, e *Entry, b *body) ([]byte, error) {
	*b = body{
		File: manifest.NewSlimRecord(e.File), FileSequence: e.fileSequence, SnapshotID: e.SnapshotID, Position: e.Position,
		Bounded: e.bounded, LowPath: []byte(e.lowPath), HighPath: []byte(e.highPath), Presumed: []byte(e.presumedTarget),
		MetricsLoaded: e.metricsLoaded, ExtraMetrics: e.ExtraMetrics, NoNaNs: e.NaNs != nil && maps.Equal(e.NaNs, idx.metrics.allZero),
	}
	if !b.NoNaNs {
		for id, count := range e.NaNs {
			b.NaNs = append(b.NaNs, int64(id), count)
		}
	}
	for _, r := range e.Ranges {
		b.Ranges = append(b.Ranges, bodyRange{[]byte(r.Low), []byte(r.High), r.Known, r.Tight})
	}

	out, err := bodySchema.AppendEncode(out, b)
	return out, spillError(err)
}

// decodeEntry is the inverse of appendBody.
func (idx *index) decodeEntry(h header, in []byte, b *body) (*Entry, error) {
	*b = body{}
	if _, err := bodySchema.Decode(in, b); err != nil {
		return nil, spillError(err)
	}

	part := idx.partitions[h.partition]
	e := &Entry{
		File: b.File.File(part.values), Sequence: h.sequence, fileSequence: b.FileSequence, PartitionKey: part.key,
		SnapshotID: b.SnapshotID, Position: b.Position,
		bounded: b.Bounded, lowPath: string(b.LowPath), highPath: string(b.HighPath), presumedTarget: string(b.Presumed),
		metricsLoaded: b.MetricsLoaded, ExtraMetrics: b.ExtraMetrics,
	}
	if b.NoNaNs {
		e.NaNs = idx.metrics.allZero
	} else if len(b.NaNs) > 0 {
		e.NaNs = make(map[int]int64)
		for pair := range slices.Chunk(b.NaNs, 2) {
			e.NaNs[int(pair[0])] = pair[1]
		}
	}
	for _, r := range b.Ranges {
		e.Ranges = append(e.Ranges, rowsort.Range{Low: string(r.Low), High: string(r.High), Known: r.Known, Tight: r.Tight})
		e.rangesKey = idx.rangesKey
	}
	return e, nil
}

// readBlock returns the entries of a block that are wanted.
func (idx *index) readBlock(b *block, wanted func(*header) bool) ([]indexedEntry, error) {
	var out []indexedEntry
	for h, err := range idx.spill.headers(b) {
		if err != nil {
			return nil, err
		}
		if wanted(h) {
			kept := *h
			kept.paths = slices.Clone(h.paths)
			out = append(out, indexedEntry{header: kept})
		}
	}
	if len(out) == 0 {
		return nil, nil
	}

	// A block is sorted by partition, so the entries of a batch are close together.
	first, last := out[0].body, out[len(out)-1].body
	bodies, err := idx.spill.read(extent{first.offset, last.offset + last.size - first.offset}, nil)
	if err != nil {
		return nil, err
	}
	var scratch body
	for i, e := range out {
		if out[i].entry, err = idx.decodeEntry(e.header, bodies[e.body.offset-first.offset:], &scratch); err != nil {
			return nil, err
		}
	}
	return out, nil
}
