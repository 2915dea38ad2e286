package zstdframe

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// sequence copies some literals, and then repeats length bytes of the earlier content.
type sequence struct {
	literals, length uint32
	// offset is the distance of the repeated bytes plus firstDistance, or else repeatedOffset.
	offset uint32
}

const (
	minMatchBytes = 3
	// repeatedOffset stands for the distance of the previous sequence. It requires at least one literal.
	repeatedOffset = 1
	firstDistance  = 3
)

// Each number of a sequence is stored as a code for a range, followed by extra bits for its place in that range. The codes
// of each kind have their own entropy table. These are the kinds, in the order of their tables.
const (
	literalsCode = iota
	offsetCode
	lengthCode
	codeKinds
)

// codedSequence is a sequence as it is stored.
type codedSequence struct {
	extra     uint64 // of the literals, the length and the offset, from the lowest bit on
	extraBits uint8
	codes     [codeKinds]uint8
}

// lengthRanges has the codes of a length (RFC 8878, section 3.1.1.3.2.1.1). A length below starts[0] is its own code.
// The following codes stand for the ranges between the starts.
type lengthRanges struct{ starts []uint32 }

func literalsRanges() lengthRanges {
	return lengthRanges{[]uint32{16, 18, 20, 22, 24, 28, 32, 40, 48, 1 << 6, 1 << 7, 1 << 8, 1 << 9, 1 << 10, 1 << 11, 1 << 12, 1 << 13, 1 << 14, 1 << 15, 1 << 16, 1 << 17}}
}

// matchRanges applies to the length of a match minus minMatchBytes.
func matchRanges() lengthRanges {
	return lengthRanges{[]uint32{32, 34, 36, 38, 40, 44, 48, 56, 64, 80, 96, 1 << 7, 1 << 8, 1 << 9, 1 << 10, 1 << 11, 1 << 12, 1 << 13, 1 << 14, 1 << 15, 1 << 16, 1 << 17}}
}

// prepend returns the code of length, and inserts its extra bits below those of s.
func (r lengthRanges) prepend(s *codedSequence, length uint32) uint8 {
	i := 0
	for r.starts[i+1] <= length {
		i++
	}
	width := bits.TrailingZeros32(r.starts[i+1] - r.starts[i])
	s.extra = s.extra<<width | uint64(length-r.starts[i])
	s.extraBits += uint8(width)
	return uint8(int(r.starts[0]) + i)
}

// sequenceCoder holds the working memory for the sequences section of a block.
type sequenceCoder struct {
	coded  []codedSequence
	counts [codeKinds]codeCounts
	tables [codeKinds]entropyTable
}

// append appends the sequences section of a block.
func (c *sequenceCoder) append(dst []byte, sequences []sequence) []byte {
	dst = appendSequenceCount(dst, len(sequences))
	if len(sequences) == 0 {
		return dst
	}
	c.code(sequences)

	modes := len(dst)
	dst = append(dst, 0)
	for kind, maxLog := range [codeKinds]int{literalsCode: 9, offsetCode: 8, lengthCode: 9} {
		var mode byte
		dst, mode = c.tables[kind].build(dst, &c.counts[kind], len(sequences), maxLog)
		dst[modes] |= mode << (6 - 2*kind)
	}
	return c.appendStream(dst)
}

func appendSequenceCount(dst []byte, n int) []byte {
	const maxTwoBytes = 0x7f00
	switch {
	case n < 0x80:
		return append(dst, byte(n))
	case n < maxTwoBytes:
		return append(dst, 0x80|byte(n>>8), byte(n))
	default:
		return binary.LittleEndian.AppendUint16(append(dst, 0xff), uint16(n-maxTwoBytes))
	}
}

// code sets c.coded and c.counts.
func (c *sequenceCoder) code(sequences []sequence) {
	literals, matches := literalsRanges(), matchRanges()
	c.counts = [codeKinds]codeCounts{}
	c.coded = slices.Grow(c.coded[:0], len(sequences))[:len(sequences)]

	for i, s := range sequences {
		// The code of an offset is the position of its highest bit, and the lower bits are the extra bits.
		offsetBits := uint8(bits.Len32(s.offset) - 1)
		length := s.length - minMatchBytes
		coded := &c.coded[i]
		*coded = codedSequence{
			extra: uint64(s.offset) &^ (1 << (offsetBits & 63)), extraBits: offsetBits,
			codes: [codeKinds]uint8{literalsCode: uint8(s.literals), offsetCode: offsetBits, lengthCode: uint8(length)},
		}
		if length >= matches.starts[0] {
			coded.codes[lengthCode] = matches.prepend(coded, length)
		}
		if s.literals >= literals.starts[0] {
			coded.codes[literalsCode] = literals.prepend(coded, s.literals)
		}

		c.counts[literalsCode][coded.codes[literalsCode]%maxCodes]++
		c.counts[offsetCode][offsetBits%maxCodes]++
		c.counts[lengthCode][coded.codes[lengthCode]%maxCodes]++
	}
}

// appendStream appends the bits of c.coded. A decoder reads them backward, so the last sequence comes first.
func (c *sequenceCoder) appendStream(dst []byte) []byte {
	const (
		maxStateBits     = 9 + 8 + 9
		maxSequenceBytes = (maxStateBits+16+16+23)/8 + 1
	)
	buffer, w := startBits(dst, maxSequenceBytes*(len(c.coded)+1))
	literals, offsets, lengths := &c.tables[literalsCode], &c.tables[offsetCode], &c.tables[lengthCode]

	last := c.coded[len(c.coded)-1]
	literalsState := literals.firstState(last.codes[literalsCode])
	offsetState := offsets.firstState(last.codes[offsetCode])
	lengthState := lengths.firstState(last.codes[lengthCode])
	w = w.add(last.extra, uint(last.extraBits)).flush(buffer)

	for i := len(c.coded) - 2; i >= 0; i-- {
		s := &c.coded[i]
		w, offsetState = offsets.encode(w, offsetState, s.codes[offsetCode])
		w, lengthState = lengths.encode(w, lengthState, s.codes[lengthCode])
		w, literalsState = literals.encode(w, literalsState, s.codes[literalsCode])
		if s.extraBits > maxBitsPerFlush-maxStateBits {
			w = w.flush(buffer)
		}
		w = w.add(s.extra, uint(s.extraBits)).flush(buffer)
	}

	w = lengths.finish(w, lengthState)
	w = offsets.finish(w, offsetState)
	w = literals.finish(w, literalsState)
	return w.add(1, 1).end(buffer) // The decoder starts after the highest bit that is set.
}
