package snapshot

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// DeleteIndex finds the delete files that apply to a data file, by the rules of the Iceberg
// specification (section "Scan Planning"):
//
//   - A deletion vector applies to the data file it names and replaces every
//     position delete file for it.
//   - A position delete file applies to files of its own spec and partition
//     whose data sequence number is not above its own; one that names a single
//     data file applies to that file alone.
//   - An equality delete file applies to files of its own spec and partition, or
//     to every file when its spec is unpartitioned, whose data sequence number
//     is below its own.
type DeleteIndex struct {
	All []*Entry
	// vectors and fileScoped hold the deletion vectors and the position deletes for a single data file, by its path.
	vectors, fileScoped map[string][]*Entry
	// byScope groups the other deletes by what they apply to: a partition or the table. The position deletes of a
	// partition are in sequence number order.
	byScope map[string][]*Entry
	// equality holds each partition's equality deletes, including global deletes, in sequence number
	// order. The deletes that apply to a data file are a suffix of its partition's list.
	equality map[string][]*Entry
	// hasNarrowBounds is true for the key in byScope of a partition's position deletes if the bounds of one of them
	// rule out some data files. Otherwise those that apply to a data file are a suffix of the list.
	hasNarrowBounds map[string]bool
}

// Key prefixes of DeleteIndex.byScope. equalityScope alone is the key of global deletes.
const (
	partitionScope = "positions in partition "
	noScope        = "positions in no loaded file"
	equalityScope  = "keys in partition "
)

func newDeleteIndex() *DeleteIndex {
	return &DeleteIndex{
		vectors: make(map[string][]*Entry), fileScoped: make(map[string][]*Entry),
		byScope: make(map[string][]*Entry), hasNarrowBounds: make(map[string]bool),
	}
}

func (idx *DeleteIndex) add(e *Entry, meta table.Metadata, s *Snapshot) error {
	lists, scope := idx.byScope, equalityScope+e.Scope()
	switch {
	case table.IsDeletionVector(e.File):
		ref := e.File.ReferencedDataFile()
		if ref == nil {
			return fmt.Errorf("deletion vector %s: referenced_data_file is missing", e.Path())
		}
		lists, scope = idx.vectors, *ref
	case e.File.ContentType() == iceberg.EntryContentPosDeletes:
		switch ref := e.ReferencedFile(s.ByPath); {
		case ref != "":
			lists, scope = idx.fileScoped, ref
		case e.spansFiles() || len(s.withinBounds(e)) > 0:
			scope = partitionScope + e.Scope()
			if e.bounded && !e.spansFiles() {
				idx.hasNarrowBounds[scope] = true
			}
		default:
			scope = noScope
		}
	default:
		if spec := meta.PartitionSpecByID(e.Spec()); spec != nil && spec.IsUnpartitioned() {
			scope = equalityScope
		}
	}

	idx.All = append(idx.All, e)
	lists[scope] = append(lists[scope], e)
	return nil
}

// sort orders the position deletes of each partition, and builds idx.equality. Call it after all deletes have been
// added.
func (idx *DeleteIndex) sort() {
	idx.equality = make(map[string][]*Entry)
	for scope, list := range idx.byScope {
		if strings.HasPrefix(scope, partitionScope) {
			slices.SortStableFunc(list, compareSequences)
		}
		if !strings.HasPrefix(scope, equalityScope) {
			continue
		}
		if scope != equalityScope {
			list = slices.Concat(idx.byScope[equalityScope], list)
		}
		idx.equality[scope] = slices.SortedStableFunc(slices.Values(list), compareSequences)
	}
}

func compareSequences(a, b *Entry) int { return cmp.Compare(a.Sequence, b.Sequence) }

// ForFile returns the deletes that apply to a data file.
func (idx *DeleteIndex) ForFile(data *Entry) (Applied, error) {
	var out Applied
	if len(idx.All) == 0 {
		return out, nil
	}

	for _, v := range idx.vectors[data.Path()] {
		// Iceberg Java rejects such a table. Ignoring the vector would let a rewrite bring its rows back.
		if v.Sequence < data.Sequence {
			return out, fmt.Errorf("data file %s: its deletion vector %s has a lower sequence number; run compactor check", data.Path(), v.Path())
		}
		if out.Vector != nil && !sameVector(out.Vector, v) {
			return out, fmt.Errorf("data file %s: two deletion vectors, %s and %s; run compactor check", data.Path(), out.Vector.Path(), v.Path())
		}
		out.Vector = v
	}

	if out.Vector == nil {
		out.Positional = idx.positional(data)
	}
	out.Equality = idx.Equality(data)
	return out, nil
}

// positional returns the position delete files that apply to a data file without a deletion vector. Unless some apply
// to that file alone, the result is usually a suffix of the partition's list.
func (idx *DeleteIndex) positional(data *Entry) (out []*Entry) {
	for _, e := range idx.fileScoped[data.Path()] {
		if e.Sequence >= data.Sequence {
			out = append(out, e)
		}
	}

	scope := partitionScope + data.Scope()
	shared := notOlderThan(data, idx.byScope[scope])
	switch {
	case len(shared) == 0:
		return out
	case idx.hasNarrowBounds[scope]:
		for _, e := range shared {
			if e.File.ReferencedDataFile() != nil || e.spansFiles() || e.boundsAdmit(data.Path()) {
				out = append(out, e)
			}
		}
		return out
	case len(out) == 0:
		return slices.Clip(shared)
	default:
		return append(out, shared...)
	}
}

// notOlderThan returns the suffix of deletes, which are in sequence number order, that is at least as new as data.
func notOlderThan(data *Entry, deletes []*Entry) []*Entry {
	return deletes[sort.Search(len(deletes), func(i int) bool { return deletes[i].Sequence >= data.Sequence }):]
}

// Equality returns the equality deletes that apply to a data file, regardless of their bounds.
func (idx *DeleteIndex) Equality(data *Entry) []*Entry {
	return newerThan(data, idx.equalityListOf(data))
}

// equalityListOf returns the equality deletes of a data file's partition, including those that are older than the file.
func (idx *DeleteIndex) equalityListOf(data *Entry) []*Entry {
	if list := idx.equality[equalityScope+data.Scope()]; list != nil {
		return list
	}
	return idx.equality[equalityScope]
}

// newerThan returns the suffix of deletes, which are in sequence number order, that is newer than data.
func newerThan(data *Entry, deletes []*Entry) []*Entry {
	first := sort.Search(len(deletes), func(i int) bool { return deletes[i].Sequence > data.Sequence })
	if first == len(deletes) {
		return nil
	}
	return deletes[first:]
}

// EqualityByScope returns the equality deletes by Entry.Scope. Those that apply to all partitions
// have the key "".
func (idx *DeleteIndex) EqualityByScope() map[string][]*Entry {
	out := make(map[string][]*Entry)
	for key, deletes := range idx.byScope {
		if scope, isEquality := strings.CutPrefix(key, equalityScope); isEquality {
			out[scope] = deletes
		}
	}
	return out
}

// FileScoped returns the deletion vectors and position deletes that reference only the data file at path,
// one element per manifest entry.
func (idx *DeleteIndex) FileScoped(path string) []iceberg.DataFile {
	return Files(slices.Concat(idx.vectors[path], idx.fileScoped[path]))
}

// Applied holds the deletes that apply to one data file. Data files share its lists, so they must not be modified. To
// examine the deletes of many files, use a DeleteSet or a DeleteFilter.
type Applied struct {
	Vector     *Entry
	Positional []*Entry // the file-scoped deletes come first
	Equality   []*Entry // in sequence number order
}

// Entries returns the manifest entries of all the deletes.
func (a Applied) Entries() []*Entry { return append(a.PositionBased(), a.Equality...) }

// PositionBased returns the deletion vector or the position deletes.
func (a Applied) PositionBased() []*Entry {
	var out []*Entry
	if a.Vector != nil {
		out = append(out, a.Vector)
	}
	return append(out, a.Positional...)
}

// FileCount returns the number of delete files.
func (a Applied) FileCount() int {
	return boolToInt(a.Vector != nil) + len(a.Positional) + len(a.Equality)
}

// sameVector reports whether two entries point at the same blob of a Puffin file.
func sameVector(a, b *Entry) bool {
	x, y := a.File.ContentOffset(), b.File.ContentOffset()
	return a.Path() == b.Path() && x != nil && y != nil && *x == *y
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
