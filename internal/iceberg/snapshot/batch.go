package snapshot

import (
	"context"
	"math"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/manifest"
)

// batch is the part of a large table that one Loader sees. It is a fixed set of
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
	watched    map[manifest.PathHash]ownership
	filter     bitSet // the filterBit of every watched path
	sliced     bool   // the batch has only a part of its partition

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
func filterBit(h manifest.PathHash) uint32 { return uint32(h % (1 << 22)) }

func (b *batch) watch(path manifest.PathHash, role ownership) {
	b.watched[path] |= role
	b.filter.add(filterBit(path))
}

func (b *batch) watches(path manifest.PathHash) bool {
	if !b.filter.has(filterBit(path)) {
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
		return slices.ContainsFunc(h.paths, func(path manifest.PathHash) bool { return !b.watches(path) })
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
		e.entry.manifest = m
		e.entry.Borrowed = !b.owns(e.header)
		manifest.SetOrigin(e.entry.File, m, sequence)
	}
	return s, nil
}

// selectAll returns the selections of indexed manifests. It examines only those that are new to b.
func (b *batch) selectAll(ctx context.Context, sequence int64, manifests []iceberg.ManifestFile) ([]*selection, error) {
	if sequence < b.oldestSnapshot { // This is the first snapshot, or the table was rolled back.
		b.oldestSnapshot = sequence
		b.selections = nil
	}

	selections := make([]*selection, len(manifests))
	err := manifest.ForEach(ctx, manifests, func(_ context.Context, i int, m iceberg.ManifestFile) (err error) {
		selections[i] = b.selections[cacheKey(m)]
		if selections[i] == nil {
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

// classifyDeletes records which deletes are shared, reference no live file, or cross partitions.
func (b *batch) classifyDeletes(s *Snapshot, deletes []indexedEntry, outside outsideData) {
	if len(deletes) == 0 {
		return
	}
	live := make(map[manifest.PathHash][]*Entry, len(s.ByPath))
	for path, e := range s.ByPath {
		hash := manifest.HashPath(path)
		live[hash] = append(live[hash], e)
	}

	s.shared = make(map[*Entry]bool)
	s.ineffective = make(map[*Entry]bool)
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

// partitionOf returns the partition of a loaded entry.
func (b *batch) partitionOf(e *Entry) *indexedPartition {
	return b.index.partitions[b.index.byScope[e.partitionID()]]
}

// lastWrite returns when the partition of e was last written to. The surveyed snapshot ignores later
// snapshots, so that its plan can be reproduced between the commits of earlier batches.
func (b *batch) lastWrite(e *Entry, snapshotID int64) int64 {
	if surveyed := b.index.surveyedSnapshot; surveyed != nil && *surveyed == snapshotID {
		return b.partitionOf(e).lastSurveyedWrite
	}
	return b.partitionOf(e).lastWrite
}
