package engine

import (
	"context"

	"compactor/internal/parquet/splice"
)

// maxFragmentChunkBytes is the average size of column chunks below which a row group is worth encoding again as
// part of a larger one. Metadata and dictionaries take much of smaller chunks.
const maxFragmentChunkBytes = 4 << 10

// heldFragments collects consecutive row groups that are small only because memory was short. That happens to wide
// tables, whose decoded rows and parsed footers can be a hundred times larger than their pages.
type heldFragments struct {
	maxRows, maxBytes int64

	list        fragments
	rows, bytes int64
}

// accepts reports whether a row group is small enough to be merged with others.
func (h *heldFragments) accepts(built *splice.Built) bool {
	return built.ChunkBytes() < maxFragmentChunkBytes && built.Rows <= h.maxRows/2 && built.Size <= h.maxBytes/2
}

// fits reports whether there is room for a row group.
func (h *heldFragments) fits(built *splice.Built) bool {
	return h.rows+built.Rows <= h.maxRows && h.bytes+built.Size <= h.maxBytes
}

func (h *heldFragments) add(built *splice.Built) {
	h.list = append(h.list, built.Fragment())
	h.rows += built.Rows
	h.bytes += built.Size
}

// take removes and returns all fragments.
func (h *heldFragments) take() fragments {
	list := h.list
	*h = heldFragments{maxRows: h.maxRows, maxBytes: h.maxBytes}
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
