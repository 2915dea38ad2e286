package audit

import (
	"bytes"
	"encoding/binary"
	"math"
)

// summary describes the entries of a page, a chunk or a whole column.
type summary struct {
	entries, nulls, nans int64
	min, max             value // valid if hasBounds
}

// hasBounds reports whether there is a value other than NaN.
func (s *summary) hasBounds() bool { return s.entries > s.nulls+s.nans }

// add merges o into s, and copies its bounds.
func (s *summary) add(k kind, o summary) {
	if o.hasBounds() {
		if !s.hasBounds() || k.compare(o.min, s.min) < 0 {
			s.min = value{o.min.number, bytes.Clone(o.min.bytes)}
		}
		if !s.hasBounds() || k.compare(o.max, s.max) > 0 {
			s.max = value{o.max.number, bytes.Clone(o.max.bytes)}
		}
	}
	s.entries += o.entries
	s.nulls += o.nulls
	s.nans += o.nans
}

// summarizer summarizes pages. It reuses its memory.
type summarizer struct {
	seen     []bool  // by dictionary index
	distinct []int32 // the indexes that are set in seen
	counting []int32 // has the value i at index i
	// used has the positions in page.values of the values that the last page has, each at least once.
	used []int32
}

// summarize returns the summary of a batch, whose bounds alias it.
func (sum *summarizer) summarize(k kind, p *page) summary {
	s := summary{entries: int64(p.batchLen()), nulls: int64(p.batchLen() - p.present)}
	sum.findUsed(p)
	switch {
	case p.present == 0:
	case k == byteStrings:
		s.min.bytes, s.max.bytes = p.values.stringBounds(sum.used)
	case k == wideDecimals:
		s.min.bytes, s.max.bytes = p.values.decimalBounds(sum.used)
	default:
		s.min.number, s.max.number = p.numberBounds(sum.used)
	}

	// In the order of floatKey, NaNs are beyond all other values.
	if k == floats && (isNaNKey(s.min.number) || isNaNKey(s.max.number)) {
		s.min.number, s.max.number = math.MaxInt64, math.MinInt64
		for i := range p.present {
			if n := p.values.numbers[p.valueIndex(i)]; isNaNKey(n) {
				s.nans++
			} else {
				s.min.number, s.max.number = min(s.min.number, n), max(s.max.number, n)
			}
		}
	}
	return s
}

func (sum *summarizer) findUsed(p *page) {
	switch {
	case !p.isIndexed:
		for i := len(sum.counting); i < p.present; i++ {
			sum.counting = append(sum.counting, int32(i))
		}
		sum.used = sum.counting[:p.present]
	case 2*p.values.count > p.present: // Few values repeat, or the dictionary is too large to scan for each page.
		sum.used = p.indices
	default:
		seen := resize(sum.seen, p.values.count)
		clear(seen)
		for _, i := range p.indices {
			seen[i] = true
		}

		distinct := sum.distinct[:0]
		for i, isSeen := range seen {
			if isSeen {
				distinct = append(distinct, int32(i))
			}
		}
		sum.seen = seen
		sum.distinct = distinct
		sum.used = distinct
	}
}

// numberBounds returns the least and the greatest number of a page, which has those at the positions in used.
func (p *page) numberBounds(used []int32) (low, high int64) {
	low, high = math.MaxInt64, math.MinInt64
	numbers := p.values.numbers
	if !p.isIndexed {
		for _, n := range numbers {
			low, high = min(low, n), max(high, n)
		}
		return low, high
	}
	for _, i := range used {
		low, high = min(low, numbers[i]), max(high, numbers[i])
	}
	return low, high
}

// stringBounds returns the least and the greatest of the byte strings at the positions in used, which must not be empty.
// The first eight bytes of most strings show that they are neither.
func (v *values) stringBounds(used []int32) (low, high []byte) {
	low = v.plain(int(used[0]))
	high = low
	lowPrefix := prefixOf(low)
	highPrefix := lowPrefix
	for _, i := range used {
		b := v.plain(int(i))
		prefix := prefixOf(b)
		if prefix <= lowPrefix && bytes.Compare(b, low) < 0 {
			low, lowPrefix = b, prefix
		} else if prefix >= highPrefix && bytes.Compare(b, high) > 0 {
			high, highPrefix = b, prefix
		}
	}
	return low, high
}

// prefixOf returns the first eight bytes of b as a big-endian number, padded with zeros.
func prefixOf(b []byte) (prefix uint64) {
	if len(b) >= 8 {
		return binary.BigEndian.Uint64(b)
	}
	for i, c := range b {
		prefix |= uint64(c) << (56 - 8*i)
	}
	return prefix
}

// decimalBounds is like stringBounds for wide decimals.
func (v *values) decimalBounds(used []int32) (low, high []byte) {
	low = v.plain(int(used[0]))
	high = low
	for _, i := range used {
		if b := v.plain(int(i)); wideDecimals.compare(value{bytes: b}, value{bytes: low}) < 0 {
			low = b
		} else if wideDecimals.compare(value{bytes: b}, value{bytes: high}) > 0 {
			high = b
		}
	}
	return low, high
}
