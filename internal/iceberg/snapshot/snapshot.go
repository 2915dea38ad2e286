package snapshot

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"time"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/support"
	"compactor/internal/parallel"
)

// Snapshot holds the live files of a table snapshot, or of a batch of it. For a batch, ByPath knows
// about the files of the batch and the files passed to [Loader.Watch]. Other files may be live although
// they are missing, so only RemovableDeletes can tell which delete files a commit may remove. The same holds
// for a partial snapshot, which leaves out the [Cold] manifests.
//
// Treat its fields as read-only. Except for ReferencedFiles, it is not safe for concurrent use.
type Snapshot struct {
	ID, SequenceNumber int64
	// Live describes the whole table, even in a batch.
	Live Totals
	// Malformed maps manifests that readers reject to the reason.
	Malformed map[string]string

	Data    []*Entry
	ByPath  map[string]*Entry
	Deletes *DeleteIndex
	// crossPartitionRefs maps a data file to a delete file of another partition that references it.
	crossPartitionRefs    map[string]string
	crossPartitionDeletes map[string]bool // the delete files in crossPartitionRefs
	// Unused are delete files that apply to no live data file, and the anchors of a table without equality deletes.
	Unused []iceberg.DataFile

	loader      *Loader
	upserts     map[int]int64    // last upsert with each previous spec that is still in use, in Unix milliseconds
	matching    map[string]bool  // paths that Select has selected; nil selects all
	duplicates  map[string]bool  // paths of data files with several live entries
	dangling    []*Entry         // delete entries that apply to no live data file
	shared      map[*Entry]bool  // deletes that may apply to a data file that is not in Data
	byPathOrder []pathOrderEntry // see withinBounds
	unread      unreadManifests
	attribution attribution
	// ineffective is true for the partition-scoped position deletes that were read, and reference no file in Data.
	ineffective map[*Entry]bool

	anchors            []*Entry // see Anchors
	oldestListedDelete int64    // see OldestEquality

	manifests []iceberg.ManifestFile // of a batch, without those that are pruned
}

// New returns a snapshot of the given data and delete entries. It reads nothing, so it sets only Data, ByPath
// and Deletes. [Loader.Load] returns a complete snapshot.
func New(meta table.Metadata, entries []*Entry) (*Snapshot, error) {
	s := &Snapshot{loader: NewLoader(), ByPath: make(map[string]*Entry, len(entries)), duplicates: make(map[string]bool), Deletes: newDeleteIndex()}
	s.crossPartitionRefs = make(map[string]string)
	s.crossPartitionDeletes = make(map[string]bool)
	var deletes []*Entry
	for _, e := range entries {
		switch {
		case manifest.IsAnchor(e.File):
			s.anchors = append(s.anchors, e)
		case e.File.ContentType() == iceberg.EntryContentData:
			s.addData(e)
		default:
			deletes = append(deletes, e)
		}
	}

	for _, e := range deletes {
		if err := s.Deletes.add(e, meta, s); err != nil {
			return nil, err
		}
	}
	s.Deletes.sort()
	return s, nil
}

// addData records a live data file entry. Data keeps every entry of a duplicate, because different
// deletes can apply to each. ByPath keeps the oldest entry, to which the most deletes apply.
func (s *Snapshot) addData(e *Entry) {
	s.Data = append(s.Data, e)

	other := s.ByPath[e.Path()]
	if other != nil {
		s.duplicates[e.Path()] = true
	}
	if other == nil || e.Sequence < other.Sequence {
		s.ByPath[e.Path()] = e
	}
}

// ByPartition returns the data files by Entry.Scope.
func (s *Snapshot) ByPartition() map[string][]*Entry {
	partitions := make(map[string][]*Entry)
	for _, e := range s.Data {
		scope := e.Scope()
		partitions[scope] = append(partitions[scope], e)
	}
	return partitions
}

// HasDeletes reports whether any delete file applies to a data file.
func (s *Snapshot) HasDeletes(data *Entry) bool {
	applied, _ := s.Deletes.ForFile(data) // An error would have kept the snapshot from loading.
	return applied.FileCount() > 0
}

// IsDuplicate reports whether the snapshot lists a data file more than once.
func (s *Snapshot) IsDuplicate(path string) bool { return s.duplicates[path] }

// RemovableDeletes returns the delete files that a commit may remove, one element per manifest entry:
// the entries that the commit makes obsolete, and the entries that already apply to no data file.
//
// A commit removes all entries of a file or none. The entries of a duplicate can have different
// sequence numbers, so the file stays while any of them is needed. So does a delete that may apply to
// data files outside the batch.
func (s *Snapshot) RemovableDeletes(obsolete []*Entry) []iceberg.DataFile {
	unneeded := make(map[*Entry]bool)
	removable := make(map[string]bool)
	for _, e := range slices.Concat(obsolete, s.dangling) {
		if !s.shared[e] {
			unneeded[e] = true
			removable[removalKey(e)] = true
		}
	}

	// All entries of a deletion vector reference one data file, so they become obsolete together.
	for _, e := range s.Deletes.All {
		if !unneeded[e] && !table.IsDeletionVector(e.File) {
			delete(removable, removalKey(e))
		}
	}

	var files []iceberg.DataFile
	for _, e := range s.Deletes.All {
		if removable[removalKey(e)] {
			files = append(files, e.File)
		}
	}
	return files
}

// removalKey identifies a delete file in a commit. Deletion vectors can share a Puffin file.
func removalKey(e *Entry) string {
	if table.IsDeletionVector(e.File) {
		return e.Path() + "\x00" + *e.File.ReferencedDataFile()
	}
	return e.Path()
}

// ReferencedFiles returns the sorted data file paths in a partition-scoped position delete file.
// It returns nil for other deletes.
func (s *Snapshot) ReferencedFiles(ctx context.Context, storage iceio.IO, e *Entry) ([]string, error) {
	if !e.PartitionWide(s.ByPath) {
		return nil, nil
	}
	return s.loader.cache.referencedFiles(ctx, storage, e.Path())
}

// CrossPartitionDelete returns the path of a position delete file of another partition that references the
// data file at path, or "". Readers disagree on whether it applies.
func (s *Snapshot) CrossPartitionDelete(path string) string { return s.crossPartitionRefs[path] }

// CanMerge reports whether replacing the position delete files of a partition with merged files is known to
// keep the same rows deleted. It is not if the deletes are unreadable, or cross partitions or batches. data
// are the data files of the partition.
func (s *Snapshot) CanMerge(deletes, data []*Entry) bool {
	owned := slices.ContainsFunc(deletes, func(e *Entry) bool { return !e.Borrowed })
	shared := slices.ContainsFunc(deletes, func(e *Entry) bool { return s.shared[e] })
	if !owned || shared {
		return false
	}
	for _, e := range data {
		// Merged deletes get the highest sequence number, which could extend them to the newer entry of a duplicate.
		if s.crossPartitionRefs[e.Path()] != "" || s.IsDuplicate(e.Path()) {
			return false
		}
	}

	for _, e := range deletes {
		if !support.IsReadableFormat(e.File) || len(e.File.KeyMetadata()) > 0 || s.crossPartitionDeletes[e.Path()] {
			return false
		}
		if ref := e.ReferencedFile(s.ByPath); ref != "" && s.ByPath[ref] != nil && s.ByPath[ref].Scope() != e.Scope() {
			return false
		}
	}
	return true
}

// LastUpsert returns when a writer last added equality deletes with a spec for which UpsertsUse is true.
func (s *Snapshot) LastUpsert(specID int) time.Time { return time.UnixMilli(s.upserts[specID]).UTC() }

// UpsertsUse reports whether a writer may still add equality deletes with a previous partition spec. The rows of
// such a spec must stay in it.
func (s *Snapshot) UpsertsUse(specID int) bool {
	_, inUse := s.upserts[specID]
	return inUse
}

// LastWrites returns when each partition was last written to, in Unix milliseconds by Entry.Scope.
//
// A file's age is that of the snapshot with its file sequence number. If that snapshot has expired, the
// file has the latest possible time, which is that of the next retained snapshot. Format version 1 has no sequence
// numbers, so any append counts for all partitions.
func (s *Snapshot) LastWrites(tbl *table.Table) map[string]int64 {
	last := make(map[string]int64)
	writtenAt := writeTimes(tbl)
	for _, e := range s.Data {
		at := writtenAt(e.fileSequence)
		if b := s.loader.batch; b != nil { // The partition's newest file may be outside the batch.
			at = b.lastWrite(e, s.ID)
		}
		scope := e.Scope()
		last[scope] = max(last[scope], at)
	}
	return last
}

// Select finds the data files that may match a condition, for Matches. It reads the manifests again, except
// in a batch, which owns only matching files.
func (s *Snapshot) Select(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression) (err error) {
	if !s.IsBatch() {
		s.matching, err = filter.MatchingPaths(ctx, tbl, where)
	}
	return err
}

// Matches reports whether a data file may match the condition of Select. Without a condition, all files do.
func (s *Snapshot) Matches(e *Entry) bool { return s.matching == nil || s.matching[e.Path()] }

// CountMatching returns the number of files that Select has found.
func (s *Snapshot) CountMatching() int { return len(s.matching) }

// IsBatch reports whether s holds only a part of the table.
func (s *Snapshot) IsBatch() bool { return s.loader.IsBatch() }

// InOtherBatch reports whether another batch is responsible for the equality deletes of a data file. A file
// that the condition of a Survey rules out is borrowed too, but belongs to no batch.
func (s *Snapshot) InOtherBatch(e *Entry) bool {
	b := s.loader.batch
	return b != nil && e.Borrowed && (b.sliced || !b.partitions.has(b.partitionOf(e).position))
}

// CountInPartition returns the number of surveyed data files in the partition of e. s must be a batch.
func (s *Snapshot) CountInPartition(e *Entry) int { return s.loader.batch.partitionOf(e).dataFiles }

// VisitOtherSlices calls visit with chunks of the paths of the live data files that belong to the
// batch's partition, but not to s. It does nothing unless the partition was sliced.
func (s *Snapshot) VisitOtherSlices(ctx context.Context, visit func(paths []string) error) error {
	b := s.loader.batch
	if b == nil || !b.sliced {
		return nil
	}
	wanted := func(h *header) bool { return h.kind == kindData && b.partitions.has(h.partition) && !b.needs(h) }

	var paths []string
	for _, m := range s.manifests {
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
				err = visit(paths)
				paths = nil
			}
			if err := cmp.Or(err, context.Cause(ctx)); err != nil {
				return err
			}
		}
	}
	return visit(paths)
}

// visitIndexedData calls visit for each live data file of a table that is planned in batches.
func (s *Snapshot) visitIndexedData(visit func(path manifest.PathHash, partition partitionID, sequence int64)) error {
	x := s.loader.batch.index
	var blocks []*block
	for _, m := range s.manifests {
		blocks = append(blocks, x.manifests[cacheKey(m)].blocks...)
	}

	for h, err := range x.spill.headers(blocks...) {
		if err != nil {
			return err
		}
		if part := x.partitions[h.partition]; h.kind == kindData {
			visit(h.paths[0], part.partitionID, h.sequence)
		}
	}
	return nil
}

// findCrossPartitionDeletes records the data files referenced by a position delete file of another partition.
// The specification gives such a delete no effect. iceberg-go ignores it, although it writes such
// files after partition evolution, but DuckDB applies it. A rewrite would change the results for one
// of these readers, so the data files are skipped.
//
// A delete file is read only if its bounds allow such a reference, and the result is cached. If the bounds are wrong,
// the rewrite still follows the specification.
func (s *Snapshot) findCrossPartitionDeletes(ctx context.Context, storage iceio.IO, cache *manifestCache) error {
	suspects := slices.DeleteFunc(slices.Clone(s.Deletes.All), func(e *Entry) bool { return !e.PartitionWide(s.ByPath) || !s.mayCrossPartitions(e) })
	referenced := make([][]string, len(suspects))
	err := parallel.ForEach(ctx, deleteReadConcurrency, suspects, func(ctx context.Context, i int, e *Entry) (err error) {
		referenced[i], err = cache.referencedFiles(ctx, storage, e.Path())
		return err
	})
	if err != nil {
		return err
	}

	for i, e := range suspects {
		for _, path := range referenced[i] {
			if data := s.ByPath[path]; data != nil {
				s.recordReference(e, data)
			}
		}
	}
	return nil
}

// recordReference records that the position delete file e references data, if that crosses partitions.
func (s *Snapshot) recordReference(e, data *Entry) {
	if data.Scope() != e.Scope() && e.Sequence >= data.Sequence {
		s.crossPartitionRefs[data.Path()] = e.Path()
		s.crossPartitionDeletes[e.Path()] = true
	}
}

// mayCrossPartitions reports whether a delete file's bounds include a data file of another partition.
func (s *Snapshot) mayCrossPartitions(e *Entry) bool {
	admitted := s.withinBounds(e)
	for i := 0; i < len(admitted); {
		switch data := admitted[i].data; {
		case data.partitionID() == e.partitionID():
			i += admitted[i].samePartition
		case e.Sequence >= data.Sequence:
			return true
		default:
			i++
		}
	}
	return false
}

// pathOrderEntry is an element of the list of all data files in the order of their paths.
type pathOrderEntry struct {
	data          *Entry
	samePartition int // how many consecutive elements, starting with this one, are in its partition
}

// withinBounds returns the data files that the bounds of a position delete file admit.
func (s *Snapshot) withinBounds(e *Entry) []pathOrderEntry {
	if s.byPathOrder == nil {
		s.byPathOrder = inPathOrder(s.Data)
	}
	files := s.byPathOrder
	if !e.bounded {
		return files
	}
	files = files[sort.Search(len(files), func(i int) bool { return files[i].data.Path() >= e.lowPath }):]
	return files[:sort.Search(len(files), func(i int) bool { return !e.boundsAdmit(files[i].data.Path()) })]
}

func inPathOrder(data []*Entry) []pathOrderEntry {
	sorted := slices.SortedFunc(slices.Values(data), func(a, b *Entry) int { return cmp.Compare(a.Path(), b.Path()) })
	out := make([]pathOrderEntry, len(sorted))
	for i, e := range slices.Backward(sorted) {
		out[i] = pathOrderEntry{data: e, samePartition: 1}
		if i+1 < len(sorted) && sorted[i+1].partitionID() == e.partitionID() {
			out[i].samePartition += out[i+1].samePartition
		}
	}
	return out
}

// findUnused records the delete files that apply to no live data file. No future file can need them,
// because it either has a higher sequence number or replaces a file that they do not apply to.
//
// The manifests identify three kinds:
//
//   - deletion vectors and file-scoped position deletes whose data file is not live;
//   - position deletes in a partition that has only newer data files;
//   - equality deletes with no older data file in their scope whose bounds admit their keys.
//
// The contents identify a fourth kind, in s.ineffective.
//
// A delete file is kept anyway if it references a live data file, even in another partition, if
// another entry for the same file applies, or if no manifest can be written for its spec.
func (s *Snapshot) findUnused(tbl *table.Table) error {
	applies := s.NeededEquality(func(*Entry) bool { return true })
	var seen DeleteSet
	for _, data := range s.Data {
		a, err := s.Deletes.ForFile(data)
		if err != nil {
			return err
		}
		a.Positional = seen.Add(a.Positional)
		for _, e := range a.PositionBased() {
			applies[e] = true
		}
	}

	specs := manifest.NewSpecs(tbl.Metadata())
	for _, e := range s.Deletes.All {
		if specs.UnwritableReason(e.Spec()) != "" {
			continue
		}
		unused := s.ineffective[e] || (!applies[e] && !s.referencesLiveFile(e))
		if unused && !e.Borrowed {
			s.dangling = append(s.dangling, e)
		}
	}
	s.Unused = append(s.RemovableDeletes(nil), s.UnusedAnchors(nil)...)
	return nil
}

// referencesLiveFile reports whether an inapplicable position delete still references a live file.
func (s *Snapshot) referencesLiveFile(e *Entry) bool {
	if e.File.ContentType() != iceberg.EntryContentPosDeletes {
		return false
	}
	if ref := e.ReferencedFile(s.ByPath); ref != "" {
		return s.ByPath[ref] != nil
	}
	return s.crossPartitionDeletes[e.Path()]
}
