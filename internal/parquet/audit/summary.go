package audit

import "bytes"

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
	uses []int32 // by dictionary index; all zero between calls
	// used has the positions in page.values of the values that the last page has, each at least once.
	used []int32
}

// summarize returns the summary of a page, whose bounds alias it.
func (sum *summarizer) summarize(k kind, p *page) summary {
	s := summary{entries: int64(p.entries()), nulls: int64(p.entries() - p.present)}
	sum.findUsed(p)

	isFirst := true
	for _, i := range sum.used {
		switch v := p.values.at(k, int(i)); {
		case k == floats && isNaNKey(v.number) && p.isIndexed:
			s.nans += int64(sum.uses[i])
		case k == floats && isNaNKey(v.number):
			s.nans++
		case isFirst:
			s.min = v
			s.max = v
			isFirst = false
		case v.bytes == nil:
			s.min.number, s.max.number = min(s.min.number, v.number), max(s.max.number, v.number)
		case k.compare(v, s.min) < 0:
			s.min = v
		case k.compare(v, s.max) > 0:
			s.max = v
		}
	}

	if p.isIndexed {
		for _, i := range sum.used {
			sum.uses[i] = 0
		}
	}
	return s
}

func (sum *summarizer) findUsed(p *page) {
	if !p.isIndexed {
		sum.used = resize(sum.used, p.present)
		for i := range sum.used {
			sum.used[i] = int32(i)
		}
		return
	}

	if len(sum.uses) < p.values.count {
		sum.uses = make([]int32, p.values.count)
	}
	uses := sum.uses
	used := sum.used[:0]
	for _, i := range p.indices {
		uses[i]++
		if uses[i] == 1 {
			used = append(used, i)
		}
	}
	sum.used = used
}
