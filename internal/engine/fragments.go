package engine

import (
	"context"

	"compactor/internal/parquet/splice"
)

// A small output row group is worth encoding again as part of a larger one if metadata and dictionaries take much of
// its size.
const (
	// maxFragmentChunkBytes is the average size of column chunks below which a small output row group consists largely
	// of metadata, and is worth merging with its neighbors.
	maxFragmentChunkBytes = 4 << 10
	// minFragmentDictionaryPercent is the percentage of a small output row group's page bytes that dictionaries must
	// exceed for it to be worth merging with its neighbors. It matters only above maxFragmentChunkBytes.
	minFragmentDictionaryPercent = 10
)

// fragmentBuffer buffers consecutive output row groups that turned out too small, called fragments, so that they can be
// merged into one row group before they are written.
//
// Fragments arise when rows fill the memory for a row group but shrink a lot when they are encoded. That happens to
// values that become dictionary-encoded, and to wide tables, whose decoded rows and parsed footers can be a hundred
// times larger than their pages.
type fragmentBuffer struct {
	limits rowGroupLimits
	// maxBytes is the most memory that the buffered row groups may take together.
	maxBytes int64

	list fragments
	// rows and bytes are the totals of the buffered row groups.
	rows, bytes int64
}

// accepts reports whether an encoded output row group is worth buffering, to merge it with its neighbors. Metadata or
// dictionaries must take much of its size, and two row groups like it must be small enough to be merged.
func (b *fragmentBuffer) accepts(built *splice.Built) bool {
	isWasteful := built.ChunkBytes() < maxFragmentChunkBytes || 100*built.DictionaryBytes() > minFragmentDictionaryPercent*built.PageBytes
	return isWasteful && b.allows(2*built.Rows, 2*built.Size)
}

// fits reports whether built can be merged with the buffered row groups. Together, they must fit in b's memory, and
// have no more rows than an output row group should have.
func (b *fragmentBuffer) fits(built *splice.Built) bool {
	return b.allows(b.rows+built.Rows, b.bytes+built.Size)
}

// allows reports whether a merged row group with the given totals would fit in b's memory, and have no more rows than
// an output row group should have.
func (b *fragmentBuffer) allows(rows, bytes int64) bool {
	return bytes <= b.maxBytes && rows <= b.limits.preferredRows(float64(bytes)/float64(rows))
}

func (b *fragmentBuffer) add(built *splice.Built) {
	b.list = append(b.list, built.Fragment())
	b.rows += built.Rows
	b.bytes += built.Size
}

// take empties b, and returns the small row groups that it has buffered.
func (b *fragmentBuffer) take() fragments {
	list := b.list
	*b = fragmentBuffer{limits: b.limits, maxBytes: b.maxBytes}
	return list
}

// fragments is a list of consecutive small row groups that are already encoded. It implements the interface rows by
// merging them into one row group.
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
