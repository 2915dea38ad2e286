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

// correction holds the true values of an entry's wrong fields.
type correction struct {
	size, count *int64
	metrics     map[int]check.ColumnMetrics
	partition   map[int]any
	sequence    int64 // 0 if it is correct
	dropOffsets bool  // readers then split the file by size
	newRowIDs   bool
}

// add takes the true values from a finding, and reports whether it has any.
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

func (c *correction) apply(df iceberg.DataFile) iceberg.DataFile { return correctedFile{df, *c} }

// correctedFile replaces only the metrics that the entry has, which honors the writer's metrics mode.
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

// FirstRowID lets the commit assign a new range to a file whose rows extend into another file's range.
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

func (f correctedFile) counts(recorded map[int]int64, count func(check.ColumnMetrics) int64) map[int]int64 {
	out := maps.Clone(recorded)
	for id, m := range f.actual.metrics {
		if _, found := out[id]; found {
			out[id] = count(m)
		}
	}
	return out
}

// minBoundBytes matches Iceberg's default metrics mode. No number or UUID is longer.
const minBoundBytes = 16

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

// truncateLower returns a lower bound of at most n bytes for a string or binary value.
func truncateLower(value []byte, n int) []byte {
	if len(value) <= n {
		return value
	}
	for n > 0 && !utf8.RuneStart(value[n]) {
		n--
	}
	return value[:n]
}

// truncateUpper returns an upper bound of about n bytes for a string or binary value, or nil. Valid
// UTF-8 stays valid.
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
