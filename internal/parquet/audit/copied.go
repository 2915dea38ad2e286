package audit

import (
	"fmt"
	"slices"

	"github.com/parquet-go/parquet-go/format"
	"github.com/zeebo/xxh3"
)

// Copy is a range of another file that the object store was told to copy into a file.
type Copy struct {
	At             int64 // offset in the file that received the bytes
	Path           string
	Offset, Length int64
}

// copiedChunk describes a column chunk of an input that the object store copies. It stands in for the chunk's pages,
// which are read from neither the input nor the output.
type copiedChunk struct {
	path                     string
	start, size              int64
	bloomOffset, bloomLength int64
	// dataOffsets has the offsets within the chunk at which the footer and the offset index locate the first data page.
	// They differ in files of parquet-mr before 1.12 (PARQUET-1850).
	dataOffsets [2]int64
	// digest covers the layout of the column, and the chunk's counts, codec and encodings.
	digest uint64
	// columnIndex and offsetIndex are digests of the page indexes, or 0 for one that is absent.
	columnIndex, offsetIndex uint64
	summary                  summary // from the statistics in the footer
	hasNaNCount              bool    // in the footer
}

// describeChunk returns what the footer and the page indexes say about a column chunk, except for its statistics. leaf
// belongs to the field of c.
func (f *File) describeChunk(g *rowGroup, leaf *node, c *columnHasher) (*copiedChunk, error) {
	chunk := &g.Columns[leaf.leaf]
	m := &chunk.Meta
	out := &copiedChunk{
		start: m.start(), size: m.Size, bloomOffset: m.BloomOffset, bloomLength: int64(m.BloomLength),
		dataOffsets: [2]int64{m.DataOffset - m.start(), m.DataOffset - m.start()},
		digest:      xxh3.Hash(fmt.Appendln(nil, c.layout(leaf), g.Rows, m.Type, m.Codec, m.Values, m.Encodings, m.EncodingStats)),
		hasNaNCount: m.Statistics.NaNs.Valid,
	}

	offsets, err := readIndex[format.OffsetIndex](f, chunk.OffsetIndexOffset, chunk.OffsetIndexLength)
	if err != nil {
		return nil, err
	}
	if offsets != nil && len(offsets.PageLocations) > 0 {
		var parts []int64
		for _, l := range offsets.PageLocations {
			parts = append(parts, l.Offset-out.start, int64(l.CompressedPageSize), l.FirstRowIndex)
		}
		out.offsetIndex = hashIntegers(parts...)
		out.dataOffsets[1] = parts[0]
	}

	bounds, err := readIndex[format.ColumnIndex](f, chunk.ColumnIndexOffset, chunk.ColumnIndexLength)
	if bounds != nil {
		if f.hasTotalOrder(leaf) { // An output has the type-defined order, so its index must be the converted one.
			setZeroSigns(leaf, bounds.MinValues, signBit)
			setZeroSigns(leaf, bounds.MaxValues, 0)
		}
		parts := slices.Concat([]int64{int64(bounds.BoundaryOrder), int64(len(bounds.NullCounts))}, bounds.NullCounts, bounds.NaNCounts)
		for _, isNull := range bounds.NullPages {
			parts = append(parts, integerOf(isNull))
		}
		for _, bound := range slices.Concat(bounds.MinValues, bounds.MaxValues) {
			parts = append(parts, int64(xxh3.Hash(bound)))
		}
		out.columnIndex = hashIntegers(parts...)
	}
	return out, err
}

// signBit is the sign in the last byte of a floating-point number.
const signBit = 0x80

// setZeroSigns replaces the zeros among the bounds of a floating-point column with zeros of the given sign.
func setZeroSigns(leaf *node, bounds [][]byte, sign byte) {
	for i, bound := range bounds {
		if v, isValid := leaf.parseValue(bound); isValid && floatOf(v.number) == 0 {
			bounds[i] = append(make([]byte, len(bound)-1), sign)
		}
	}
}

// summarizeFooter returns the summary that the statistics of a chunk imply, and reports whether they are complete.
func summarizeFooter(m *chunkMetadata, leaf *node) (_ summary, isComplete bool) {
	s := m.Statistics.withLegacyBounds(leaf)
	out := summary{entries: m.Values, nulls: s.Nulls.V}
	if leaf.kind == floats {
		out.nans = s.NaNs.V
	}
	if !s.Nulls.Valid || !out.hasBounds() {
		return out, s.Nulls.Valid
	}

	var hasMin, hasMax bool
	out.min, hasMin = leaf.parseValue(slices.Clone(s.Min))
	out.max, hasMax = leaf.parseValue(slices.Clone(s.Max))
	return out, s.Min != nil && s.Max != nil && hasMin && hasMax && leaf.hasKindOrder()
}

// forEachField calls visit for each field that can be copied, with its columns. If visit returns true, the field is
// left out of the checksum, and h.copied has the chunks that visit has stored in chunks.
func (h *rowHasher) forEachField(f *File, visit func(c *columnHasher, leaves []*node, chunks []*copiedChunk) (bool, error)) error {
	fields := slices.Clone(h.variants)
	for _, leaf := range f.leaves {
		if c := h.ownHasher(leaf); c != nil {
			fields = append(fields, c)
		}
	}

	h.copied = make([]*copiedChunk, len(f.leaves))
	for _, c := range fields {
		leaves := f.leaves[c.stored.leaf:][:c.stored.leaves]
		if !c.stored.isLeaf() && slices.ContainsFunc(leaves, h.needs) {
			continue // A column of the variant tells where a missing sibling exists.
		}

		chunks := make([]*copiedChunk, len(leaves))
		isCopied, err := visit(c, leaves, chunks)
		if err != nil {
			return c.stored.annotate(err)
		}
		if isCopied {
			copy(h.copied[c.stored.leaf:], chunks)
		}
	}
	return nil
}

func (h *rowHasher) isCopied(leaf *node) bool {
	return h != nil && h.copied != nil && h.copied[leaf.leaf] != nil
}

// recordCopied records the chunks of an input's row group as unchanged. The object store copies them from the file at
// path. A field whose footer does not say enough about its values is not recorded, so it is read as usual.
func (h *rowHasher) recordCopied(f *File, g *rowGroup, path string) error {
	if h.entry.deletedIn(h.firstRow, h.firstRow+g.Rows) > 0 {
		return nil
	}

	return h.forEachField(f, func(c *columnHasher, leaves []*node, chunks []*copiedChunk) (_ bool, err error) {
		for i, leaf := range leaves {
			s, isComplete := summarizeFooter(&g.Columns[leaf.leaf].Meta, leaf)
			if inherits := c.inherit != nil && s.nulls > 0; inherits || !isComplete {
				return false, nil
			}
			if chunks[i], err = f.describeChunk(g, leaf, c); err != nil {
				return false, err
			}
			chunks[i].path = path
			chunks[i].summary = s
		}

		for i, chunk := range chunks {
			h.entry.Unchanged.addChunk(place{int32(c.field.ID), int32(i), h.firstNumber}, chunk)
		}
		return true, nil
	})
}

// skipCopied finds the chunks of an output's row group that are copies of those that recordCopied has recorded at the
// same place.
func (h *rowHasher) skipCopied(f *File, g *rowGroup) error {
	// The order of rows that are not read cannot be confirmed.
	if h == nil || h.entry.Unchanged == nil || len(h.entry.Copies) == 0 || len(g.Sorting)+len(h.entry.SortKeys) > 0 {
		return nil
	}

	return h.forEachField(f, func(c *columnHasher, leaves []*node, chunks []*copiedChunk) (bool, error) {
		for i, leaf := range leaves {
			chunks[i] = h.entry.Unchanged.chunk(place{int32(c.field.ID), int32(i), h.firstNumber})
			if chunks[i] == nil {
				return false, nil
			}
			out, err := f.describeChunk(g, leaf, c)
			if err != nil || !out.isCopyOf(chunks[i], h.entry.Copies) {
				return false, err
			}
		}
		return true, nil
	})
}

// isCopyOf reports whether the chunk of an output has the bytes of source, and the same metadata. copies are the ranges
// that were copied into the output, in order. The output may omit the page indexes and the Bloom filter.
func (c *copiedChunk) isCopyOf(source *copiedChunk, copies []Copy) bool {
	isCopied := func(at, offset, length int64) bool {
		i, _ := slices.BinarySearchFunc(copies, at, func(c Copy, at int64) int { return 1 - 2*int(integerOf(c.At+c.Length <= at)) })
		if i == len(copies) {
			return false
		}
		within := at - copies[i].At
		return copies[i].Path == source.path && within >= 0 && within+length <= copies[i].Length && copies[i].Offset+within == offset
	}

	hasPages := c.size == source.size && isCopied(c.start, source.start, c.size) && slices.Contains(source.dataOffsets[:], c.dataOffsets[0])
	hasBloom := c.bloomOffset == 0 || (c.bloomLength == source.bloomLength && isCopied(c.bloomOffset, source.bloomOffset, c.bloomLength))
	hasIndexes := (c.columnIndex == 0 || c.columnIndex == source.columnIndex) && (c.offsetIndex == 0 || c.offsetIndex == source.offsetIndex)
	inventsNaNCount := c.hasNaNCount && !source.hasNaNCount
	return c.digest == source.digest && hasPages && hasBloom && hasIndexes && !inventsNaNCount
}
