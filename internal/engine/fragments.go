package engine

import (
	"context"

	"compactor/internal/parquet/splice"
)

// A small row group is worth encoding again as part of a larger one if metadata and dictionaries take much of it.
const (
	// maxFragmentChunkBytes is the average size of column chunks below which they always do.
	maxFragmentChunkBytes = 4 << 10
	// minFragmentDictionaryPercent is the part of larger chunks that dictionaries must take.
	minFragmentDictionaryPercent = 10
)

// heldFragments collects consecutive row groups that are far smaller than their inputs were in memory. That happens
// to values that gain a dictionary, and to wide tables, whose decoded rows and parsed footers can be a hundred times
// larger than their pages.
type heldFragments struct {
	limits   rowGroupLimits
	maxBytes int64

	list        fragments
	rows, bytes int64
}

// accepts reports whether a row group is small enough to be merged with others.
func (h *heldFragments) accepts(built *splice.Built) bool {
	isWasteful := built.ChunkBytes() < maxFragmentChunkBytes || 100*built.DictionaryBytes() > minFragmentDictionaryPercent*built.PageBytes
	return isWasteful && h.allows(2*built.Rows, 2*built.Size)
}

// fits reports whether there is room for a row group.
func (h *heldFragments) fits(built *splice.Built) bool {
	return h.allows(h.rows+built.Rows, h.bytes+built.Size)
}

func (h *heldFragments) allows(rows, bytes int64) bool {
	return bytes <= h.maxBytes && rows <= h.limits.preferredRows(float64(bytes)/float64(rows))
}

func (h *heldFragments) add(built *splice.Built) {
	h.list = append(h.list, built.Fragment())
	h.rows += built.Rows
	h.bytes += built.Size
}

// take removes and returns all fragments.
func (h *heldFragments) take() fragments {
	list := h.list
	*h = heldFragments{limits: h.limits, maxBytes: h.maxBytes}
	return list
}

// fragments is the rows of small row groups that are already encoded.
type fragments []splice.Fragment

func (f fragments) build(ctx context.Context, b *splice.Builder) (*splice.Built, error) {
	return b.Join(ctx, f)
}

func (f fragments) split() []rows {
	if len(f) < 2 {
		return nil
	}
	return []rows{f[:len(f)/2], f[len(f)/2:]}
}
