package audit

import (
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go/format"
	"github.com/zeebo/xxh3"
)

// A dictionary whose entries are used once each, in order, is the PLAIN page of those rows except for the levels. A
// rewrite can turn it into that page without compressing it again: the new zstd frame has a raw block with the levels,
// followed by the blocks of the dictionary. This file compares the two by their levels and those blocks.

// recordUnique records the leading pages of an input chunk as one unchanged PLAIN page, if its dictionary qualifies. p is
// the first page. recordUnique returns the number of those pages, which need not be decoded, or 0.
func (h *rowHasher) recordUnique(p *page) (pages int) {
	r := p.chunk
	c := h.pageHasher(r.leaf)
	dictionary := r.dictionaryPage
	blocks, isFrame := zstdBlocks(dictionary.body)
	if c == nil || r.codec != format.Zstd || !isFrame {
		return 0
	}

	// Any error is left to the decoding of the values.
	var rows, next int
	levels := xxh3.New()
	for ; pages < len(r.stored) && isDictionaryEncoding(r.stored[pages].encoding()); pages++ {
		indexed := page{storedPage: &r.stored[pages], def: p.def, indices: p.indices}
		if rows+indexed.entries() > batchEntries || r.decodeIndicesOnly(&indexed) != nil { // The PLAIN page must be one batch.
			return 0
		}
		p.def, p.indices = indexed.def, indexed.indices // Keep the buffers.

		for _, index := range indexed.indices {
			if int(index) != next {
				return 0
			}
			next++
		}
		_, _ = levels.Write(indexed.def) // It never fails.
		rows += indexed.entries()
	}
	if next == 0 || next != dictionary.entries() || h.entry.deletedIn(h.firstRow, h.firstRow+int64(rows)) > 0 {
		return 0
	}

	digest := uniqueDigest(c, blocks, levels.Sum64(), rows, int(dictionary.UncompressedPageSize))
	h.entry.Unchanged.addPage(place{field: int32(c.field.ID), row: h.firstNumber}, digest)
	c.row += rows
	return pages
}

// decodeIndicesOnly decodes the first batch of a dictionary-encoded page, without the dictionary.
func (r *chunkReader) decodeIndicesOnly(p *page) error {
	encoded, err := r.openLevels(p, &pageStreams{})
	p.indices = p.indices[:0]
	if err != nil || p.present == 0 {
		return err
	}
	indices, err := newIndexReader(encoded, p.present)
	if err == nil {
		p.indices, err = indices.read(p.indices, p.present)
	}
	return err
}

// hasUniqueDigest reports whether a decoded page of an output is the PLAIN page for which recordUnique has computed
// digest.
func (p *page) hasUniqueDigest(c *columnHasher, digest uint64) bool {
	blocks, isFrame := zstdBlocks(p.body)
	if !isFrame || p.chunk.codec != format.Zstd || p.Type != format.DataPage || p.encoding() != format.Plain || p.present == 0 || !p.isLastBatch() || len(p.rep) > 0 {
		return false
	}

	// The header of a block has a bit that marks the last block, two for the type, which is 0 if it is raw, and the size.
	const blockHeaderBytes = 3
	if levelBytes := int(p.UncompressedPageSize) - p.encodedBytes; levelBytes > 0 {
		if len(blocks) < blockHeaderBytes+levelBytes || littleEndianAt(blocks, blockHeaderBytes, 0) != levelBytes<<3 {
			return false
		}
		blocks = blocks[blockHeaderBytes+levelBytes:]
	}
	return digest == uniqueDigest(c, blocks, xxh3.Hash(p.def), p.entries(), p.encodedBytes)
}

// uniqueDigest hashes the compressed blocks of PLAIN values that have valueBytes bytes, with the hash of the definition
// levels of their rows.
func uniqueDigest(c *columnHasher, blocks []byte, levels uint64, rows, valueBytes int) uint64 {
	return hashIntegers(int64(xxh3.Hash(blocks)), int64(levels), int64(rows), int64(valueBytes), int64(c.layout(c.stored)))
}

// zstdBlocks returns what follows the header of a zstd frame, and reports whether the blocks alone determine its
// content.
func zstdBlocks(frame []byte) ([]byte, bool) {
	var h zstd.Header
	blocks, err := h.DecodeAndStrip(frame)
	return blocks, err == nil && !h.Skippable && !h.HasCheckSum && h.DictionaryID == 0
}
