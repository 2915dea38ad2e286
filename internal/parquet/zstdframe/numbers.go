package zstdframe

import (
	"encoding/binary"
	"math/bits"
)

// A general match finder probes every byte. A page of little-endian numbers ends with its last value, so its length tells
// where the values start, and one probe for each value is enough. Any levels before the values are treated as numbers too.

const numberBytes = 8

func numberAt(src []byte, at int) uint64 { return binary.LittleEndian.Uint64(src[at : at+numberBytes]) }

// firstBlockBytes returns the size of a first block after which every block starts with a number.
func firstBlockBytes(src []byte) int { return maxBlockBytes - numberBytes + len(src)%numberBytes }

// AppendIntegers appends a frame in which each 64-bit number takes its high bytes from its predecessor. That suits keys,
// counts, decimals and timestamps.
func (e *Encoder) AppendIntegers(dst, src []byte) []byte {
	return e.appendFrame(dst, src, firstBlockBytes(src), func(from, to int) []byte { return e.matchIntegers(src[from:to]) })
}

func (e *Encoder) matchIntegers(block []byte) []byte {
	second := len(block)%numberBytes + numberBytes
	if second >= len(block) {
		return block
	}
	usualLow := usualLowBytes(block[second-numberBytes:])

	literals := e.literalBuffer(len(block))
	count := copy(literals, block[:second])
	used := 0 // by the sequences so far
	offset := uint32(numberBytes + firstDistance)
	sequences := e.sequences

	previous := numberAt(block, second-numberBytes)
	for at := second; at < len(block); {
		number := numberAt(block, at)
		low := max(usualLow, differingBytes(number, previous))
		previous = number
		binary.LittleEndian.PutUint64(literals[count:], number)

		// The match has the high bytes, and all repetitions of the number.
		length := numberBytes - low
		for at += numberBytes; at < len(block) && numberAt(block, at) == number; at += numberBytes {
			length += numberBytes
		}
		if length < minMatchBytes {
			count += numberBytes
			continue
		}

		count += low
		sequences = append(sequences, sequence{literals: uint32(count - used), length: uint32(length), offset: offset})
		used = count
		offset = repeatedOffset // low is at least 1, so every sequence has a literal.
	}
	e.sequences = sequences
	return literals[:count]
}

// differingBytes returns how many low bytes it takes to cover the differences between two numbers.
func differingBytes(a, b uint64) int { return (bits.Len64(a^b) + 7) / 8 }

// usualLowBytes returns a number of low bytes, from 1 to 8, that covers the differences between half of the neighbors in a sample of
// numbers. A byte that is equal by chance costs less as a literal than as an unusual length.
func usualLowBytes(numbers []byte) int {
	const stride = 31 * numberBytes // A prime is unlikely to follow a cycle in the data.
	var counts [numberBytes + 1]int
	samples := 0
	for at := numberBytes; at < len(numbers); at += stride {
		counts[differingBytes(numberAt(numbers, at), numberAt(numbers, at-numberBytes))]++
		samples++
	}

	differing := samples - counts[0]
	covered := 0
	for low := 1; low < numberBytes; low++ {
		covered += counts[low]
		if 2*covered >= differing {
			return low
		}
	}
	return numberBytes
}

const (
	// positionBits is the size of the table of AppendFractions, which fits in the CPU's cache.
	positionBits = 14
	// fractionBytes is the number of low bytes by which AppendFractions looks up a number.
	fractionBytes = 5
	// minFractionBytes is the shortest match that pays for its offset.
	minFractionBytes = 4
)

// AppendFractions appends a frame in which each 64-bit number takes its low bytes from the last one that had the same. That
// suits prices and measurements, whose decimal fractions recur, and whole values that recur.
func (e *Encoder) AppendFractions(dst, src []byte) []byte {
	clear(e.positions[:])
	return e.appendFrame(dst, src, firstBlockBytes(src), func(from, to int) []byte { return e.matchFractions(src[:to], from) })
}

// matchFractions finds the sequences of the block src[from:].
func (e *Encoder) matchFractions(src []byte, from int) []byte {
	const golden = 0x9e3779b97f4a7c15 // spreads similar numbers over the table

	literals := e.literalBuffer(len(src) - from)
	count := 0
	done := from // the end of the last match
	sequences := e.sequences

	for at := from + (len(src)-from)%numberBytes; at < len(src); at += numberBytes {
		number := numberAt(src, at)
		position := &e.positions[number<<(64-8*fractionBytes)*golden>>(64-positionBits)]
		earlier := int(*position)
		*position = uint32(at)
		if earlier < numberBytes { // The entry is empty, or the number has no predecessor.
			continue
		}
		length := bits.TrailingZeros64(number^numberAt(src, earlier)) / 8
		if length < minFractionBytes {
			continue
		}

		// The high bytes of the preceding numbers are often equal too.
		before := bits.LeadingZeros64(numberAt(src, at-numberBytes)^numberAt(src, earlier-numberBytes)) / 8
		start := max(done, at-before)

		// Copying a whole number is faster than a call, and usually enough.
		binary.LittleEndian.PutUint64(literals[count:], numberAt(src, done))
		if start-done > numberBytes {
			copy(literals[count:], src[done:start])
		}
		count += start - done
		sequences = append(sequences, sequence{literals: uint32(start - done), length: uint32(at + length - start), offset: uint32(at - earlier + firstDistance)})
		done = at + length
	}
	e.sequences = sequences
	count += copy(literals[count:], src[done:])
	return literals[:count]
}
