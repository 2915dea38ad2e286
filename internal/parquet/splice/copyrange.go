package splice

import (
	"cmp"
	"slices"
	"strings"

	"compactor/internal/parquet"
)

// firstLiveRange returns the range from the row group's first needed chunk up to the first byte that does
// not belong to a needed chunk. Unlike an extent, it never spans a dropped column. It is empty if no chunk
// is needed.
func (rg RowGroup) firstLiveRange() (from, to int64) {
	for i, m := range rg.chunksInFileOrder() {
		if i == 0 {
			from = m.Start()
		} else if m.Start() > to {
			break
		}
		to = max(to, rg.File.chunkEnd(m))
	}
	return from, to
}

func (rg RowGroup) chunksInFileOrder() []*parquet.ColumnMetaData {
	chunks := rg.chunks()
	slices.SortFunc(chunks, func(a, b *parquet.ColumnMetaData) int { return cmp.Compare(a.Start(), b.Start()) })
	return chunks
}

// chunkEnd returns the end of the bytes that belong to a chunk. arrow-go, Polars and older releases of
// Arrow C++ repeat a chunk's metadata after its pages. Without that trailer, no two chunks would be adjacent.
// A trailer is a gap that the footer assigns to nothing else, and that is no larger than the metadata can be.
func (f *File) chunkEnd(m *parquet.ColumnMetaData) int64 {
	const maxFixedBytes = 192 // for offsets, counts and encodings
	maxTrailer := maxFixedBytes + len(strings.Join(m.Path, "."))
	if s := m.Statistics; s != nil {
		maxTrailer += 2 * (len(s.Min) + len(s.Max)) // Deprecated fields may repeat the bounds.
	}

	end := m.Start() + m.TotalCompressed
	starts := f.sectionStarts()
	next, _ := slices.BinarySearch(starts, end)
	if next == len(starts) || starts[next]-end > int64(maxTrailer) {
		return end
	}
	return starts[next]
}

// findSectionStarts returns the sorted offsets of the footer and of all chunks, page indexes and Bloom
// filters, needed or not. It returns nil if the file may have other sections.
func (f *File) findSectionStarts() []int64 {
	if parquet.MayHideData(f.Footer.CreatedBy) {
		return nil
	}

	starts := []int64{f.footerOffset}
	for _, g := range f.Footer.RowGroups {
		for _, c := range g.Columns {
			if c.Meta != nil {
				starts = append(starts, c.Meta.Start(), c.Meta.BloomOffset, c.ColumnIndexOffset, c.OffsetIndexOffset)
			}
		}
	}
	slices.Sort(starts)
	return starts
}
