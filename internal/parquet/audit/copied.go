package audit

import (
	"fmt"
	"slices"
	"sort"

	"github.com/zeebo/xxh3"
)

// Copy is a range of another file that the object store was told to copy into a file.
type Copy struct {
	At             int64 // offset in the file that received the bytes
	Path           string
	Offset, Length int64
}

// copiedChunk identifies a column chunk of an input that the object store copies. Its pages are decoded only in the
// output, where they are compared with their statistics and indexes like all others.
type copiedChunk struct {
	path        string
	start, size int64
	// digest covers the layout of the column, and the chunk's counts, codec and encodings.
	digest uint64
}

// describeChunk returns what the footer specifies for a column chunk. leaf belongs to the field of c.
func (g *rowGroup) describeChunk(leaf *node, c *columnHasher) *copiedChunk {
	m := &g.Columns[leaf.leaf].Meta
	return &copiedChunk{
		start: m.start(), size: m.Size,
		digest: xxh3.Hash(fmt.Appendln(nil, c.layout(leaf), g.Rows, m.Type, m.Codec, m.Values, m.Encodings, m.EncodingStats)),
	}
}

// omitCopied calls isCopied for each field that can be copied, with its columns. If that returns true, the field is
// left out of the checksum.
func (h *rowHasher) omitCopied(f *File, isCopied func(c *columnHasher, leaves []*node) bool) {
	for _, c := range h.variants {
		leaves := f.leaves[c.stored.leaf:][:c.stored.leaves]
		if !slices.ContainsFunc(leaves, h.needs) { // Otherwise a column of the variant tells where a missing sibling exists.
			c.isCopied = isCopied(c, leaves)
		}
	}
	for _, leaf := range f.leaves {
		if c := h.ownHasher(leaf); c != nil && isCopied(c, []*node{leaf}) {
			h.columns[leaf.leaf] = nil
		}
	}
}

// recordCopied records the chunks of an input's row group as unchanged, so that they are not read. The object store
// copies them from the file at path.
func (h *rowHasher) recordCopied(f *File, g *rowGroup, path string) {
	if h.entry.deletedIn(h.firstRow, h.firstRow+g.Rows) > 0 {
		return
	}

	h.omitCopied(f, func(c *columnHasher, leaves []*node) bool {
		// The nulls of row lineage stand for other values in each file.
		nulls := g.Columns[c.stored.leaf].Meta.Statistics.Nulls
		if mayHaveNulls := !nulls.Valid || nulls.V != 0; c.inherit != nil && mayHaveNulls {
			return false
		}

		for i, leaf := range leaves {
			chunk := g.describeChunk(leaf, c)
			chunk.path = path
			h.entry.Unchanged.addChunk(place{int32(c.field.ID), int32(i), h.firstNumber}, chunk)
		}
		return true
	})
	h.variants = slices.DeleteFunc(h.variants, func(c *columnHasher) bool { return c.isCopied })
}

// matchCopied leaves the fields of an output's row group out of the checksum whose chunks are copies of those that
// recordCopied has recorded at the same place. The caller must still decode them.
func (h *rowHasher) matchCopied(f *File, g *rowGroup) {
	if h == nil || h.entry.Unchanged == nil || len(h.entry.Copies) == 0 {
		return
	}

	h.omitCopied(f, func(c *columnHasher, leaves []*node) bool {
		for i, leaf := range leaves {
			source := h.entry.Unchanged.chunk(place{int32(c.field.ID), int32(i), h.firstNumber})
			if source == nil || !g.describeChunk(leaf, c).isCopyOf(source, h.entry.Copies) {
				return false
			}
		}
		return true
	})
}

// isCopyOf reports whether the chunk of an output has the bytes of source, and metadata that gives them the same
// meaning. copies are the ranges that were copied into the output, in order.
func (c *copiedChunk) isCopyOf(source *copiedChunk, copies []Copy) bool {
	// Only the first range that ends after the start of the chunk can contain the chunk.
	i := sort.Search(len(copies), func(i int) bool { return copies[i].At+copies[i].Length > c.start })
	if i == len(copies) {
		return false
	}

	within := c.start - copies[i].At
	isInRange := within >= 0 && within+c.size <= copies[i].Length
	hasSameBytes := copies[i].Path == source.path && copies[i].Offset+within == source.start && c.size == source.size
	return c.digest == source.digest && isInRange && hasSameBytes
}
