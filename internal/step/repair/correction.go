package repair

import (
	"maps"
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/apache/iceberg-go"

	"compactor/internal/check"
	"compactor/internal/iceberg/deletefile"
)

// correction holds the true values for the fields of a manifest entry that package check found to be wrong. A nil or
// zero field means that the entry's own value stays.
type correction struct {
	size, count *int64                      // file size in bytes, and record count
	metrics     map[int]check.ColumnMetrics // by field ID
	partition   map[int]any                 // by field ID
	sequence    int64                       // data sequence number
	dropOffsets bool                        // remove the split offsets; readers then split the file by size
	newRowIDs   bool                        // clear the first row ID, so that the commit assigns a new range
}

// add stores in c the correction that the finding f calls for, such as the true file size. It returns false if f is not
// a kind of problem that correcting the manifest entry fixes.
func (c *correction) add(f check.Finding) bool {
	switch f.Kind {
	case check.WrongSize:
		c.size = f.Actual
	case check.WrongRecordCount:
		c.count = f.Actual
	case check.WrongOffsets:
		c.dropOffsets = true
	case check.OverlappingRowIDs:
		c.newRowIDs = true
	case check.MisplacedDelete:
		if f.Actual != nil {
			c.sequence = *f.Actual
		} else {
			c.partition = f.PartitionValues
		}
	case check.WrongMetrics:
		if c.metrics == nil {
			c.metrics = map[int]check.ColumnMetrics{}
		}
		maps.Copy(c.metrics, f.Metrics)
	default:
		return false
	}
	return true
}

// apply returns a wrapper of df that reports the corrected values instead of the recorded ones. It does not modify df.
func (c *correction) apply(df iceberg.DataFile) iceberg.DataFile { return correctedFile{df, *c} }

// correctedFile wraps the iceberg.DataFile of a manifest entry, and reports the true values in place of those that the
// entry has wrong. It corrects only the column metrics that the entry already has, and adds none, which honors the
// writer's metrics mode.
type correctedFile struct {
	iceberg.DataFile

	actual correction
}

func (f correctedFile) FileSizeBytes() int64 {
	if f.actual.size != nil {
		return *f.actual.size
	}
	return f.DataFile.FileSizeBytes()
}

func (f correctedFile) Count() int64 {
	if f.actual.count != nil {
		return *f.actual.count
	}
	return f.DataFile.Count()
}

func (f correctedFile) Partition() map[int]any {
	if f.actual.partition != nil {
		return f.actual.partition
	}
	return f.DataFile.Partition()
}

func (f correctedFile) SplitOffsets() []int64 {
	if f.actual.dropOffsets {
		return nil
	}
	return f.DataFile.SplitOffsets()
}

// FirstRowID returns nil if the file needs new row IDs, which makes the commit assign a new range. That is the case if
// the file's range of row IDs overlaps another file's, or if the file has more rows than its entry recorded, so that
// its range is too short.
func (f correctedFile) FirstRowID() *int64 {
	if f.actual.newRowIDs || f.Count() > f.DataFile.Count() {
		return nil
	}
	return f.DataFile.FirstRowID()
}

func (f correctedFile) ValueCounts() map[int]int64 {
	return f.counts(f.DataFile.ValueCounts(), func(m check.ColumnMetrics) int64 { return m.Values })
}

func (f correctedFile) NullValueCounts() map[int]int64 {
	return f.counts(f.DataFile.NullValueCounts(), func(m check.ColumnMetrics) int64 { return m.Nulls })
}

func (f correctedFile) NaNValueCounts() map[int]int64 {
	return f.counts(f.DataFile.NaNValueCounts(), func(m check.ColumnMetrics) int64 { return m.NaNs })
}

func (f correctedFile) LowerBoundValues() map[int][]byte {
	return f.bounds(f.DataFile.LowerBoundValues(), func(m check.ColumnMetrics, n int) []byte { return truncateLower(m.Lower, n) })
}

func (f correctedFile) UpperBoundValues() map[int][]byte {
	return f.bounds(f.DataFile.UpperBoundValues(), func(m check.ColumnMetrics, n int) []byte { return truncateUpper(m.Upper, n) })
}

// counts returns a copy of recorded, a per-column count by field ID, with the wrong values corrected. count picks the
// true value from a column's metrics. Columns that recorded lacks are not added.
func (f correctedFile) counts(recorded map[int]int64, count func(check.ColumnMetrics) int64) map[int]int64 {
	out := maps.Clone(recorded)
	for id, m := range f.actual.metrics {
		if _, found := out[id]; found {
			out[id] = count(m)
		}
	}
	return out
}

// minBoundBytes is the length to which a corrected bound is truncated, unless the recorded bound was longer. It matches
// Iceberg's default metrics mode, truncate(16). No number or UUID is longer, so only strings and binary values are
// truncated. The bounds of file_path in a position delete file are never truncated.
const minBoundBytes = 16

// bounds returns a copy of recorded, the lower or upper bounds by field ID, with the wrong values corrected. bound
// returns a column's true bound, truncated to about length bytes, or nil to remove the bound. Columns that recorded
// lacks are not added.
func (f correctedFile) bounds(recorded map[int][]byte, bound func(m check.ColumnMetrics, length int) []byte) map[int][]byte {
	out := maps.Clone(recorded)
	for id, m := range f.actual.metrics {
		old, found := out[id]
		if !found {
			continue
		}

		length := max(len(old), minBoundBytes)
		if id == deletefile.FilePathFieldID { // Readers match position deletes to data files by these bounds.
			length = max(len(m.Lower), len(m.Upper))
		}
		out[id] = bound(m, length)
		if out[id] == nil {
			delete(out, id)
		}
	}
	return out
}

// truncateLower returns a lower bound of at most n bytes for a string or binary value: its longest prefix that splits
// no UTF-8 character.
func truncateLower(value []byte, n int) []byte {
	if len(value) <= n {
		return value
	}
	for n > 0 && !utf8.RuneStart(value[n]) {
		n--
	}
	return value[:n]
}

// truncateUpper returns an upper bound of about n bytes for a string or binary value. It truncates a longer value and
// increments the last character: with n = 4, "abcde" becomes "abce". Valid UTF-8 stays valid. It returns nil if no
// character of the prefix can be incremented.
func truncateUpper(value []byte, n int) []byte {
	if len(value) <= n {
		return value
	}
	for prefix := truncateLower(value, n); len(prefix) > 0; {
		last, size := utf8.DecodeLastRune(prefix)
		prefix = prefix[:len(prefix)-size]
		if last != unicode.ReplacementChar && utf8.ValidRune(last+1) {
			return utf8.AppendRune(slices.Clone(prefix), last+1)
		}
	}
	return nil
}
