package zstdframe

import (
	"errors"
	"slices"

	"github.com/klauspost/compress/huff0"
)

// Encoder holds the working memory for writing frames. The zero value is ready to use. It is not safe for concurrent use.
//
// Its methods append a frame with src to dst. They accept any bytes, from one up to MaxBytes, and differ only in the data
// that they compress well.
type Encoder struct {
	// A block consists of sequences, each of which copies some literals and then repeats earlier bytes. The remaining
	// literals follow the last sequence.
	literals  []byte
	sequences []sequence

	huffman   huff0.Scratch
	coder     sequenceCoder
	positions [1 << positionBits]uint32 // see AppendFractions
}

// AppendHuffman appends a frame without matches.
//
// The zstd library leaves bytes uncompressed unless Huffman coding saves a sixteenth of them. Dictionary indices and
// random floats often gain a little less, which Java's zstd does not pass up.
func (e *Encoder) AppendHuffman(dst, src []byte) []byte {
	return e.appendFrame(dst, src, maxBlockBytes, func(from, to int) (literals []byte) { return src[from:to] })
}

// appendFrame appends a frame whose first block has the given size, and whose other blocks are as large as possible. For each
// block, src[from:to], match appends to e.sequences and returns the literals, for which it may use e.literals.
//
// A block may be stored uncompressed, so its sequences must not repeat the offset of an earlier block.
func (e *Encoder) appendFrame(dst, src []byte, firstBytes int, match func(from, to int) (literals []byte)) []byte {
	dst = appendFrameHeader(dst, len(src))
	for from, to := 0, firstBytes; ; from, to = to, to+maxBlockBytes {
		to = min(to, len(src))
		e.sequences = e.sequences[:0]
		literals := match(from, to)

		header := len(dst)
		dst = e.appendBlock(dst, src[from:to], literals)
		if to == len(src) {
			dst[header] |= lastBlock
			return dst
		}
	}
}

// appendBlock appends a block with content, which equals e.sequences with the given literals. It is not marked as the last one.
func (e *Encoder) appendBlock(dst, content, literals []byte) []byte {
	header := len(dst)
	dst = append(dst, make([]byte, blockHeaderBytes)...)
	dst = e.appendLiterals(dst, literals)
	dst = e.coder.append(dst, e.sequences)

	size := len(dst) - header - blockHeaderBytes
	if size >= len(content) {
		return appendRawBlock(dst[:header], content)
	}
	var encoded [8]byte
	copy(dst[header:], appendLittleEndian(encoded[:0], compressedBlock|uint64(size)<<3, blockHeaderBytes))
	return dst
}

// The header of a block's literals starts with their type and with the format of their sizes. The largest format suits
// every block.
const (
	largeSizes = 3 << 2

	rawLiterals        = 0 | largeSizes
	runLiterals        = 1 | largeSizes
	plainHeaderBytes   = 3
	huffmanLiterals    = 2 | largeSizes // in four streams, with two sizes of 18 bits
	huffmanHeaderBytes = 5

	// minHuffmanBytes is the size below which a Huffman table would not pay off.
	minHuffmanBytes = 256
)

func (e *Encoder) appendLiterals(dst, literals []byte) []byte {
	size := uint64(len(literals)) << 4
	if len(literals) >= minHuffmanBytes {
		e.huffman.Reuse = huff0.ReusePolicyNone
		coded, _, err := huff0.Compress4X(literals, &e.huffman) // Other errors mean that the bytes do not suit the coding.
		if errors.Is(err, huff0.ErrUseRLE) {
			return append(appendLittleEndian(dst, runLiterals|size, plainHeaderBytes), literals[0])
		}
		if err == nil && huffmanHeaderBytes+len(coded) < plainHeaderBytes+len(literals) {
			return append(appendLittleEndian(dst, huffmanLiterals|size|uint64(len(coded))<<22, huffmanHeaderBytes), coded...)
		}
	}
	return append(appendLittleEndian(dst, rawLiterals|size, plainHeaderBytes), literals...)
}

// literalBuffer returns memory for the literals of a block, with room to write a whole number after the last.
func (e *Encoder) literalBuffer(blockBytes int) []byte {
	e.literals = slices.Grow(e.literals[:0], blockBytes+numberBytes)
	return e.literals[:blockBytes+numberBytes]
}
