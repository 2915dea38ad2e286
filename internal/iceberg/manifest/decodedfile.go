package manifest

import (
	"bytes"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/avrofile"
)

// decodedFile is the iceberg.DataFile that a decoder returns. Its column statistics stay encoded
// until they are needed, which takes a fraction of the time and memory.
type decodedFile struct {
	slimFile

	ids      []int // partition field IDs
	values   []any // partition values
	metrics  *encodedMetrics
	complete bool // No statistics were omitted.
}

// Indexes of encodedMetrics.
const (
	columnSizes = iota
	valueCounts
	nullCounts
	nanCounts
	lowerBounds
	upperBounds
	metricKinds
)

// encodedMetrics holds the validated Avro encoding of each map of statistics, or nil for a null map.
type encodedMetrics [metricKinds][]byte

var noMetrics encodedMetrics

// clone copies all maps into one allocation.
func (m *encodedMetrics) clone() *encodedMetrics {
	var out encodedMetrics
	all := slices.Concat(m[:]...)
	for i, encoded := range m {
		if encoded != nil {
			out[i] = all[:len(encoded)]
			all = all[len(encoded):]
		}
	}
	return &out
}

func (m *encodedMetrics) counts(kind int) *[]pair[int64] {
	if m[kind] == nil {
		return nil
	}
	c := avrofile.NewCursor(m[kind])
	return new(readArray(&c, func() pair[int64] { return pair[int64]{c.Int(), c.Long()} }))
}

func (m *encodedMetrics) bounds(kind int) *[]pair[[]byte] {
	if m[kind] == nil {
		return nil
	}
	c := avrofile.NewCursor(bytes.Clone(m[kind])) // The caller owns the bounds.
	return new(readArray(&c, func() pair[[]byte] { return pair[[]byte]{c.Int(), c.Bytes()} }))
}

// bound returns the bound of one column, or nil. As in a map, the last of several counts.
func (m *encodedMetrics) bound(kind, fieldID int) (bound []byte) {
	if m[kind] == nil {
		return nil
	}
	c := avrofile.NewCursor(m[kind])
	for id := range fieldIDs(&c) {
		if value := c.Bytes(); id == fieldID {
			bound = value
		}
	}
	return bound
}

func toMap[T any](pairs *[]pair[T]) map[int]T {
	if pairs == nil {
		return nil
	}
	out := make(map[int]T, len(*pairs))
	for _, p := range *pairs {
		out[p.Key] = p.Value
	}
	return out
}

func (f *decodedFile) ColumnSizes() map[int]int64       { return toMap(f.metrics.counts(columnSizes)) }
func (f *decodedFile) ValueCounts() map[int]int64       { return toMap(f.metrics.counts(valueCounts)) }
func (f *decodedFile) NullValueCounts() map[int]int64   { return toMap(f.metrics.counts(nullCounts)) }
func (f *decodedFile) NaNValueCounts() map[int]int64    { return toMap(f.metrics.counts(nanCounts)) }
func (f *decodedFile) LowerBoundValues() map[int][]byte { return toMap(f.metrics.bounds(lowerBounds)) }
func (f *decodedFile) UpperBoundValues() map[int][]byte { return toMap(f.metrics.bounds(upperBounds)) }

// FieldBounds implements scalar.FieldBounder.
func (f *decodedFile) FieldBounds(fieldID int) (lower, upper []byte) {
	return f.metrics.bound(lowerBounds, fieldID), f.metrics.bound(upperBounds, fieldID)
}

func (f *decodedFile) Partition() map[int]any {
	if len(f.ids) == 0 {
		return nil
	}
	out := make(map[int]any, len(f.ids))
	for i, id := range f.ids {
		out[id] = f.values[i]
	}
	return out
}

// KnownSamePartition reports whether two files have the same partition values. It allocates nothing,
// and returns false if that is not enough to tell.
func KnownSamePartition(a, b iceberg.DataFile) bool {
	x, _ := a.(*decodedFile)
	y, _ := b.(*decodedFile)
	return x != nil && y != nil && slices.Equal(x.ids, y.ids) && slices.Equal(x.values, y.values)
}

// KnownNaNCounts reports whether df has NaN counts that equal want. It builds no map, and returns false
// if it would need one to tell.
func KnownNaNCounts(df iceberg.DataFile, want map[int]int64) bool {
	f, decoded := df.(*decodedFile)
	if !decoded {
		return false
	}

	c := avrofile.NewCursor(f.metrics[nanCounts])
	matches := 0
	previous := -1
	for id := range fieldIDs(&c) {
		if count, found := want[id]; !found || count != c.Long() || id <= previous {
			return false
		}
		matches++
		previous = id
	}
	return matches > 0 && matches == len(want)
}

// fieldIDs yields the keys of an encoded map of statistics. The caller reads each value from c.
func fieldIDs(c *avrofile.Cursor) iter.Seq[int] {
	return func(yield func(int) bool) {
		for n := c.Items(); n > 0; n = c.Items() {
			for range n {
				if !yield(c.Int()) {
					return
				}
			}
		}
	}
}

// lacksStatistics reports whether df is known to have been read without all of its statistics.
func lacksStatistics(df iceberg.DataFile) bool {
	_, slim := df.(*slimFile)
	f, decoded := df.(*decodedFile)
	return slim || (decoded && !f.complete)
}

// statisticsOf returns the column sizes and the value, null and NaN counts of df, and its lower and
// upper bounds.
func statisticsOf(df iceberg.DataFile) (counts [4]*[]pair[int64], lower, upper *[]pair[[]byte]) {
	for kind, m := range []map[int]int64{df.ColumnSizes(), df.ValueCounts(), df.NullValueCounts(), df.NaNValueCounts()} {
		counts[kind] = sortedPairs(m)
	}
	return counts, sortedPairs(df.LowerBoundValues()), sortedPairs(df.UpperBoundValues())
}

var statisticsSeed = maphash.MakeSeed()

// HashStatistics returns a hash of the column statistics of df, regardless of their order. It is
// valid only within this process.
func HashStatistics(df iceberg.DataFile) (sum uint64) {
	add := func(kind, id int, value uint64) {
		sum += maphash.Comparable(statisticsSeed, [3]uint64{uint64(kind), uint64(id), value})
	}

	if f, decoded := df.(*decodedFile); decoded {
		for kind, encoded := range f.metrics {
			c := avrofile.NewCursor(encoded)
			for id := range fieldIDs(&c) {
				if kind < lowerBounds {
					add(kind, id, uint64(c.Long()))
				} else {
					add(kind, id, maphash.Bytes(statisticsSeed, c.Bytes()))
				}
			}
		}
		return sum
	}

	counts, lower, upper := statisticsOf(df)
	for kind, pairs := range counts {
		for _, p := range valueOrZero(pairs) {
			add(kind, p.Key, uint64(p.Value))
		}
	}
	for _, p := range valueOrZero(lower) {
		add(lowerBounds, p.Key, maphash.Bytes(statisticsSeed, p.Value))
	}
	for _, p := range valueOrZero(upper) {
		add(upperBounds, p.Key, maphash.Bytes(statisticsSeed, p.Value))
	}
	return sum
}

// EntryBytes estimates the memory of an entry that was read with all fields.
func EntryBytes(e iceberg.ManifestEntry) int64 {
	const (
		decodedEntry  = 768
		libraryEntry  = 2 << 10
		libraryColumn = 512 // iceberg-go holds each statistic in both a list and a map.
	)

	df := e.DataFile()
	n := len(df.FilePath()) + 8*len(df.SplitOffsets())
	f, decoded := df.(*decodedFile)
	if !decoded {
		return int64(n + libraryEntry + libraryColumn*max(len(df.ColumnSizes()), len(df.ValueCounts()), len(df.LowerBoundValues())))
	}
	for _, encoded := range f.metrics {
		n += len(encoded)
	}
	return int64(n + decodedEntry)
}
