package parquet

import (
	"encoding/binary"
	"slices"

	"github.com/klauspost/compress/huff0"
)

// The zstd library leaves bytes uncompressed unless Huffman coding saves a sixteenth of them, and has no option for
// that. Dictionary indices and random floats often gain a little less, which Java's zstd does not pass up. This file
// writes frames for such data: their blocks have literals and no matches. RFC 8878 describes the format.

const (
	zstdMagic = 0xfd2fb528
	// zstdSingleSegment is the header of a frame whose window is its content, and whose size follows in four bytes.
	zstdSingleSegment = 0xa0

	zstdRawBlock        = 0 << 1
	zstdCompressedBlock = 2 << 1
	zstdBlockBytes      = 128 << 10

	// zstdHuffmanLiterals starts a header of five bytes, for literals in four streams with sizes of 18 bits.
	zstdHuffmanLiterals = 2 | 3<<2
	// minHuffmanBytes is the size below which a block is stored, because a Huffman table would not pay off.
	minHuffmanBytes = 1 << 10
	// maxHuffmanFrameBytes keeps the window within the 8 MiB that all decoders should support.
	maxHuffmanFrameBytes = 8 << 20
)

// EncodeHuffman appends src to dst as a zstd frame that uses only Huffman coding. It returns dst and false if the
// frame would be larger than maxBytes.
func (p *CodecPool) EncodeHuffman(dst, src []byte, maxBytes int) ([]byte, bool) {
	if len(src) < minHuffmanBytes || len(src) > maxHuffmanFrameBytes {
		return dst, false
	}
	scratch, ok := p.huffman.Take()
	if !ok {
		scratch = &huff0.Scratch{Reuse: huff0.ReusePolicyNone}
	}
	defer p.huffman.Put(scratch)

	frame := binary.LittleEndian.AppendUint32(dst, zstdMagic)
	frame = binary.LittleEndian.AppendUint32(append(frame, zstdSingleSegment), uint32(len(src)))
	lastBlock := 0
	for block := range slices.Chunk(src, zstdBlockBytes) {
		lastBlock = len(frame)
		frame = appendHuffmanBlock(frame, block, scratch)
	}
	frame[lastBlock] |= 1

	if len(frame)-len(dst) > maxBytes {
		return dst, false
	}
	return frame, true
}

// appendHuffmanBlock appends a block that is not marked as the last one.
func appendHuffmanBlock(dst, block []byte, scratch *huff0.Scratch) []byte {
	const literalsHeaderBytes, sequencesHeaderBytes = 5, 1

	if len(block) >= minHuffmanBytes {
		coded, _, err := huff0.Compress4X(block, scratch) // An error means that the bytes do not suit the coding.
		if size := literalsHeaderBytes + len(coded) + sequencesHeaderBytes; err == nil && size < len(block) {
			dst = appendLittleEndian(dst, zstdCompressedBlock|uint64(size)<<3, 3)
			dst = appendLittleEndian(dst, zstdHuffmanLiterals|uint64(len(block))<<4|uint64(len(coded))<<22, literalsHeaderBytes)
			return append(append(dst, coded...), 0) // There are no sequences.
		}
	}
	return append(appendLittleEndian(dst, zstdRawBlock|uint64(len(block))<<3, 3), block...)
}

// appendLittleEndian appends the n low bytes of v.
func appendLittleEndian(dst []byte, v uint64, n int) []byte {
	return binary.LittleEndian.AppendUint64(dst, v)[:len(dst)+n]
}
