package planner

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// batch is the part of a large table that one plan and its successors see. It is a fixed set of
// watched paths. In any snapshot, and from whichever partition or unpruned manifest, it loads
//
//   - every entry of a watched data file, so it finds duplicates, and a missing file is not live;
//   - every position delete that references a watched path;
//   - every equality delete that can apply to its partitions or to its outputs.
//
// A delete that may also apply to a file that was not loaded is shared, and is never removed or merged.
type batch struct {
	index      *index
	partitions bitSet
	watched    map[pathHash]ownership
	filter     bitSet // the filterBit of every watched path
	sliced     bool   // the batch has only a part of its partition
	firstGroup int    // number of groups in earlier batches

	// oldestSnapshot is the lowest sequence number that outputs can have.
	oldestSnapshot int64
	selections     map[string]*selection // by cacheKey
}

// ownership states what a batch is responsible for at a watched path. Several batches may watch a
// data file, but only one rewrites it.
type ownership byte

const (
	ownsData ownership = 1 << iota
	ownsDeletes
)

// selection is what a batch needs to know about one manifest.
type selection struct {
	entries []indexedEntry
	outside outsideData
}

// outsideData holds the lowest data sequence numbers of the data files that a batch did not load.
type outsideData struct {
	inTable     int64
	inPartition map[uint32]int64 // only for the batch's partitions
}

func newOutsideData() outsideData {
	return outsideData{inTable: math.MaxInt64, inPartition: make(map[uint32]int64)}
}

func (o outsideData) addToPartition(partition uint32, sequence int64) {
	if oldest, found := o.inPartition[partition]; !found || sequence < oldest {
		o.inPartition[partition] = sequence
	}
}

// filterBit maps a path into a bitSet of 512 KiB, which fits in a processor's cache.
func (h pathHash) filterBit() uint32 { return uint32(h % (1 << 22)) }

func (b *batch) watch(path pathHash, role ownership) {
	b.watched[path] |= role
	b.filter.add(path.filterBit())
}

func (b *batch) watches(path pathHash) bool {
	if !b.filter.has(path.filterBit()) {
		return false
	}
	_, found := b.watched[path]
	return found
}

func (b *batch) needs(h *header) bool {
	switch {
	case slices.ContainsFunc(h.paths, b.watches):
		return true
	case h.kind == kindEquality:
		// After partition evolution, outputs can belong to any partition.
		return b.partitions.has(h.partition) || b.index.partitions[h.partition].unpartitioned || h.sequence > b.oldestSnapshot
	default:
		return h.kind == kindUnreadable && b.partitions.has(h.partition)
	}
}

func (b *batch) owns(h header) bool {
	role := ownsDeletes
	if h.kind == kindData {
		role = ownsData
	}
	return b.partitions.has(h.partition) && b.watched[h.paths[0]]&role != 0
}

// shares reports whether a delete may apply to a data file that the batch did not load.
func (b *batch) shares(h header, outside outsideData) bool {
	switch {
	case b.index.mayApplyToPruned(&h):
		return true
	case h.kind == kindPositions:
		return slices.ContainsFunc(h.paths, func(path pathHash) bool { return !b.watches(path) })
	case h.kind == kindEquality && b.index.partitions[h.partition].unpartitioned:
		return outside.inTable < h.sequence
	case h.kind == kindEquality && b.partitions.has(h.partition):
		oldest, found := outside.inPartition[h.partition]
		return found && oldest < h.sequence
	default:
		return true
	}
}

func (b *batch) selectFrom(m iceberg.ManifestFile, sequence int64) (*selection, error) {
	s := &selection{outside: newOutsideData()}
	wanted := func(h *header) bool {
		needed := b.needs(h)
		if !needed && h.kind == kindData {
			s.outside.inTable = min(s.outside.inTable, h.sequence)
			if b.partitions.has(h.partition) {
				s.outside.addToPartition(h.partition, h.sequence)
			}
		}
		return needed
	}

	var blocks [][]indexedEntry
	for _, block := range b.index.manifests[cacheKey(m)].blocks {
		entries, err := b.index.readBlock(block, wanted)
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, entries)
	}

	s.entries = slices.Concat(blocks...)
	for _, e := range s.entries {
		e.entry.manifest, e.entry.borrowed = m, !b.owns(e.header)
		manifest.SetOrigin(e.entry.File, m, sequence)
	}
	return s, nil
}

// selectAll returns the selections of indexed manifests. It examines only those that are new to b.
func (b *batch) selectAll(ctx context.Context, sequence int64, manifests []iceberg.ManifestFile) ([]*selection, error) {
	if sequence < b.oldestSnapshot { // This is the first snapshot, or the table was rolled back.
		b.oldestSnapshot, b.selections = sequence, nil
	}

	selections := make([]*selection, len(manifests))
	err := manifest.ForEach(ctx, manifests, func(_ context.Context, i int, m iceberg.ManifestFile) (err error) {
		if selections[i] = b.selections[cacheKey(m)]; selections[i] == nil {
			selections[i], err = b.selectFrom(m, sequence)
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	b.selections = make(map[string]*selection, len(manifests))
	for i, m := range manifests {
		b.selections[cacheKey(m)] = selections[i]
	}
	return selections, nil
}

func (p *Plan) selectBatch(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile) ([]*selection, error) {
	read, err := p.batch.index.update(ctx, tbl, reader, manifests)
	if err != nil {
		return nil, err
	}
	p.cache.reads.Add(int32(read))
	return p.batch.selectAll(ctx, tbl.CurrentSnapshot().SequenceNumber, manifests)
}

// loadBatch sets Snapshot to the files of the batch, and Live to the totals of the table.
func (p *Plan) loadBatch(ctx context.Context, tbl *table.Table, reader manifest.Reader, all []iceberg.ManifestFile) error {
	manifests := p.batch.index.withoutPruned(all)
	p.Live.PrunedFiles = countEntries(all...) - countEntries(manifests...)
	selections, err := p.selectBatch(ctx, tbl, reader, manifests)
	if err != nil {
		return err
	}

	var entries []*Entry
	var deletes []indexedEntry
	outside := newOutsideData()
	for i, s := range selections {
		p.Live.add(p.batch.index.manifests[cacheKey(manifests[i])].totals)
		outside.inTable = min(outside.inTable, s.outside.inTable)
		for partition, sequence := range s.outside.inPartition {
			outside.addToPartition(partition, sequence)
		}
		for _, e := range s.entries {
			if entries = append(entries, e.entry); e.kind != kindData {
				deletes = append(deletes, e)
			}
		}
	}

	if p.Snapshot, err = newSnapshot(tbl.Metadata(), [][]*Entry{entries}); err != nil {
		return err
	}
	p.manifests = manifests
	p.batch.classifyDeletes(p.Snapshot, deletes, outside)
	return p.Snapshot.findUnused(tbl)
}

// classifyDeletes records which deletes are shared, reference no live file, or cross partitions.
func (b *batch) classifyDeletes(s *Snapshot, deletes []indexedEntry, outside outsideData) {
	if len(deletes) == 0 {
		return
	}
	live := make(map[pathHash][]*Entry, len(s.ByPath))
	for path, e := range s.ByPath {
		hash := hashPath(path)
		live[hash] = append(live[hash], e)
	}

	s.shared, s.ineffective = make(map[*Entry]bool), make(map[*Entry]bool)
	for _, d := range deletes {
		s.shared[d.entry] = b.shares(d.header, outside)
		if d.kind != kindPositions || !d.entry.PartitionWide(s.ByPath) {
			continue
		}

		s.ineffective[d.entry] = true
		for _, path := range d.paths {
			for _, data := range live[path] {
				s.ineffective[d.entry] = false
				s.recordReference(d.entry, data)
			}
		}
	}
}

// IsBatch reports whether the plan's Snapshot holds only a part of the table.
func (p *Plan) IsBatch() bool { return p.batch != nil }

// Watch makes the plans that are derived from p load data files that are not part of its batch, so
// that Snapshot.ByPath tells whether they are live.
func (p *Plan) Watch(files []iceberg.DataFile) {
	if p.batch == nil {
		return
	}
	for _, df := range files {
		if path := hashPath(df.FilePath()); !p.batch.watches(path) {
			p.batch.watch(path, 0)
			p.batch.selections = nil
		}
	}
}

// Prefetch reads what a batch needs from the manifests of tbl. A Refresh or Replan that follows, for
// example under a claim, reads only the manifests that were committed in between.
func (p *Plan) Prefetch(ctx context.Context, tbl *table.Table) error {
	if p.batch == nil || tbl.CurrentSnapshot() == nil {
		return nil
	}
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err == nil {
		_, err = p.selectBatch(ctx, tbl, reader, p.batch.index.withoutPruned(manifests))
	}
	return err
}

// VisitOtherSlices calls visit with chunks of the paths of the live data files that belong to the
// plan's partition, but not to its Snapshot. It does nothing unless the partition was sliced.
func (p *Plan) VisitOtherSlices(ctx context.Context, visit func(paths []string) error) error {
	b := p.batch
	if b == nil || !b.sliced {
		return nil
	}
	wanted := func(h *header) bool { return h.kind == kindData && b.partitions.has(h.partition) && !b.needs(h) }

	var paths []string
	for _, m := range p.manifests {
		indexed := b.index.manifests[cacheKey(m)]
		if indexed == nil { // A later snapshot has replaced it, and is checked when the work is rebased.
			continue
		}
		for _, block := range indexed.blocks {
			entries, err := b.index.readBlock(block, wanted)
			for _, e := range entries {
				paths = append(paths, e.entry.Path())
			}
			if err == nil && len(paths) >= len(b.watched) {
				err, paths = visit(paths), nil
			}
			if err := cmp.Or(err, context.Cause(ctx)); err != nil {
				return err
			}
		}
	}
	return visit(paths)
}

// partitionOf returns the partition of a loaded entry.
func (b *batch) partitionOf(e *Entry) *partition {
	return b.index.partitions[b.index.byScope[partitionID{e.Spec(), e.key}]]
}

// lastWrite returns when the partition of e was last written to. A plan of the surveyed snapshot ignores
// later snapshots, so that it can be reproduced between the commits of earlier batches.
func (b *batch) lastWrite(e *Entry, snapshotID int64) int64 {
	if snapshotID == b.index.surveyedSnapshot {
		return b.partitionOf(e).lastSurveyedWrite
	}
	return b.partitionOf(e).lastWrite
}
