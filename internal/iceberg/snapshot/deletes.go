package snapshot

import (
	"cmp"
	"fmt"
	"maps"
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
	// byScope groups the deletes by what they apply to: a data file, a partition or the table.
	byScope map[string][]*Entry
	// equality holds each partition's equality deletes, including global deletes, in sequence number
	// order. The deletes that apply to a data file are a suffix of its partition's list.
	equality map[string][]*Entry
}

// Key prefixes of DeleteIndex.byScope. equalityScope alone is the key of global deletes.
const (
	vectorScope    = "vector of "
	fileScope      = "positions in "
	partitionScope = "positions in partition "
	noScope        = "positions in no loaded file"
	equalityScope  = "keys in partition "
)

func (idx *DeleteIndex) add(e *Entry, meta table.Metadata, s *Snapshot) error {
	scope := equalityScope + e.Scope()
	switch {
	case table.IsDeletionVector(e.File):
		ref := e.File.ReferencedDataFile()
		if ref == nil {
			return fmt.Errorf("deletion vector %s: referenced_data_file is missing", e.Path())
		}
		scope = vectorScope + *ref
	case e.File.ContentType() == iceberg.EntryContentPosDeletes:
		switch ref := e.ReferencedFile(s.ByPath); {
		case ref != "":
			scope = fileScope + ref
		case e.spansFiles() || len(s.withinBounds(e)) > 0:
			scope = partitionScope + e.Scope()
		default:
			scope = noScope
		}
	default:
		if spec := meta.PartitionSpecByID(e.Spec()); spec != nil && spec.IsUnpartitioned() {
			scope = equalityScope
		}
	}

	idx.All = append(idx.All, e)
	idx.byScope[scope] = append(idx.byScope[scope], e)
	return nil
}

// indexEquality builds idx.equality. Call it after all deletes have been added.
func (idx *DeleteIndex) indexEquality() {
	idx.equality = make(map[string][]*Entry)
	for scope, list := range idx.byScope {
		if !strings.HasPrefix(scope, equalityScope) {
			continue
		}
		if scope != equalityScope {
			list = slices.Concat(idx.byScope[equalityScope], list)
		}
		idx.equality[scope] = slices.SortedStableFunc(slices.Values(list), func(a, b *Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	}
}

// ForFile returns the deletes that apply to a data file.
func (idx *DeleteIndex) ForFile(data *Entry) (Applied, error) {
	var out Applied
	if len(idx.All) == 0 {
		return out, nil
	}

	for _, v := range idx.byScope[vectorScope+data.Path()] {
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
		for _, e := range slices.Concat(idx.byScope[fileScope+data.Path()], idx.byScope[partitionScope+data.Scope()]) {
			if e.Sequence >= data.Sequence && (e.File.ReferencedDataFile() != nil || e.spansFiles() || e.boundsAdmit(data.Path())) {
				out.Positional = append(out.Positional, e)
			}
		}
	}

	out.Equality = idx.Equality(data)
	return out, nil
}

// Equality returns the equality deletes that apply to a data file, regardless of their bounds.
func (idx *DeleteIndex) Equality(data *Entry) []*Entry {
	return newerThan(data, idx.equality[idx.equalityScopeOf(data)])
}

// equalityScopeOf returns the key of a data file's list in idx.equality.
func (idx *DeleteIndex) equalityScopeOf(data *Entry) string {
	if scope := equalityScope + data.Scope(); idx.equality[scope] != nil {
		return scope
	}
	return equalityScope
}

// newerThan returns the suffix of deletes, which are in sequence number order, that is newer than data.
func newerThan(data *Entry, deletes []*Entry) []*Entry {
	first := sort.Search(len(deletes), func(i int) bool { return deletes[i].Sequence > data.Sequence })
	if first == len(deletes) {
		return nil
	}
	return deletes[first:]
}

// PartitionScoped returns the position delete files that can reference any file of the partition with the
// given Entry.Scope.
func (idx *DeleteIndex) PartitionScoped(scope string) []*Entry {
	return idx.byScope[partitionScope+scope]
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
	return Files(slices.Concat(idx.byScope[vectorScope+path], idx.byScope[fileScope+path]))
}

// Applied holds the deletes that apply to one data file.
type Applied struct {
	Vector     *Entry
	Positional []*Entry
	Equality   []*Entry
}

// EqualitySet collects the distinct equality deletes of many data files. Their lists are suffixes of
// a few shared lists, so it keeps only the longest suffix of each. The zero value is an empty set.
type EqualitySet struct {
	longest map[**Entry][]*Entry // keyed by the address of the last element
}

// Add adds the equality deletes of one data file.
func (s *EqualitySet) Add(a Applied) {
	if len(a.Equality) == 0 {
		return
	}
	if s.longest == nil {
		s.longest = make(map[**Entry][]*Entry)
	}
	end := &a.Equality[len(a.Equality)-1]
	if len(a.Equality) > len(s.longest[end]) {
		s.longest[end] = a.Equality
	}
}

// Longest returns the list in the set of which the equality deletes of a are a suffix.
func (s *EqualitySet) Longest(a Applied) []*Entry { return s.longest[&a.Equality[len(a.Equality)-1]] }

// All returns the deletes, sorted by path.
func (s *EqualitySet) All() []*Entry {
	all := slices.Concat(slices.Collect(maps.Values(s.longest))...)
	slices.SortFunc(all, func(a, b *Entry) int { return strings.Compare(a.Path(), b.Path()) })
	return slices.Compact(all)
}

// EqualityDeletes returns the equality deletes that apply to any of the files.
func EqualityDeletes(files []File) []*Entry {
	var s EqualitySet
	for _, f := range files {
		s.Add(f.Applied)
	}
	return s.All()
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

// DeletedRows returns the number of rows that file-scoped deletes remove.
func (a Applied) DeletedRows(live map[string]*Entry) (n int64) {
	if a.Vector != nil {
		return a.Vector.File.Count()
	}
	for _, d := range a.Positional {
		if d.ReferencedFile(live) != "" {
			n += d.File.Count()
		}
	}
	return n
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
