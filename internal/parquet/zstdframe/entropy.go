package zstdframe

import (
	"math/bits"
	"slices"
)

// The codes of sequences are compressed with finite state entropy (RFC 8878, section 4.1). The zstd library exports that
// coder only for a single stream of bytes, whereas sequences interleave three.
//
// A table has a power of two of states, and gives each code a share of them that follows its frequency. To encode a code,
// the encoder writes the low bits of its state until the rest selects one of the code's states. A frequent code has more
// states, and so takes fewer bits.

const (
	maxCodes    = 64 // more than any kind has
	minTableLog = 6  // enough for a state for each code
	maxTableLog = 9
)

// The modes in which a block describes a table.
const (
	singleCodeMode = 1
	sharesMode     = 2
)

type codeCounts [maxCodes]uint32

// entropyTable encodes the codes of one kind. Its states are the numbers from 1<<log up to twice that.
type entropyTable struct {
	log   uint
	codes [maxCodes]codeStates
	// states has the states of each code in ascending order, one code after another.
	states [1 << maxTableLog]uint16
}

// codeStates describes the states of one code.
type codeStates struct {
	// bitsBias is such that encoding the code in a state takes (state+bitsBias)>>16 bits. That leaves a number from the
	// code's share up to twice that.
	bitsBias int32
	// indexBias converts that number to an index into entropyTable.states.
	indexBias int32
	first     uint16 // the index of the code's first state
}

// build prepares t for total codes with the given counts, and appends its description. It also returns its mode.
func (t *entropyTable) build(dst []byte, counts *codeCounts, total, maxLog int) (_ []byte, mode byte) {
	var shares [maxCodes]int
	if only := slices.Index(counts[:], uint32(total)); only >= 0 {
		shares[only] = 1
		t.setShares(&shares, 0)
		return append(dst, byte(only)), singleCodeMode
	}

	log := min(max(minTableLog, bits.Len(uint(total))-2), maxLog)
	shares = divideStates(counts, total, 1<<log)
	t.setShares(&shares, uint(log))
	return appendShares(dst, &shares, uint(log)), sharesMode
}

// divideStates divides size states in proportion to the counts. Every code that occurs gets at least one.
func divideStates(counts *codeCounts, total, size int) (shares [maxCodes]int) {
	excess := -size
	for code, count := range counts {
		if count > 0 {
			shares[code] = max(1, (int(count)*size+total/2)/total)
			excess += shares[code]
		}
	}

	// The largest share is the least affected by a correction.
	largest := func() *int { return &shares[slices.Index(shares[:], slices.Max(shares[:]))] }
	for ; excess > 0; excess-- {
		*largest()--
	}
	*largest() -= excess
	return shares
}

// setShares distributes 1<<log states over the codes as a decoder does.
func (t *entropyTable) setShares(shares *[maxCodes]int, log uint) {
	t.log = log
	size := 1 << log
	step := size/2 + size/8 + 3

	var codeOfState [1 << maxTableLog]uint8
	var nextIndex [maxCodes]int
	position, first := 0, 0
	for code, share := range shares {
		if share == 0 {
			continue
		}
		for range share {
			codeOfState[position] = uint8(code)
			position = (position + step) % size
		}

		// A state below share<<mostBits takes one bit less.
		mostBits := int(log) - (bits.Len(uint(share)) - 1)
		t.codes[code] = codeStates{bitsBias: int32(mostBits<<16 - share<<mostBits), indexBias: int32(first - share), first: uint16(first)}
		nextIndex[code] = first
		first += share
	}

	for i, code := range codeOfState[:size] {
		t.states[nextIndex[code]] = uint16(size + i)
		nextIndex[code]++
	}
}

// firstState returns a state that stands for code.
func (t *entropyTable) firstState(code uint8) uint { return uint(t.states[t.codes[code].first]) }

// encode writes the bits that lead from a state of code to the given state, and returns that state of code.
func (t *entropyTable) encode(w bitWriter, state uint, code uint8) (bitWriter, uint) {
	c := &t.codes[code%maxCodes]
	n := (state + uint(c.bitsBias)) >> 16 & 63
	high := state >> n
	w.pending |= uint64(state-high<<n) << (w.count & 63)
	w.count += n
	return w, uint(t.states[(high+uint(c.indexBias))%(1<<maxTableLog)])
}

// finish writes the state with which a decoder starts.
func (t *entropyTable) finish(w bitWriter, state uint) bitWriter {
	return w.add(uint64(state-1<<t.log), t.log)
}

// appendShares appends the description of a table (RFC 8878, section 4.1.1).
func appendShares(dst []byte, shares *[maxCodes]int, log uint) []byte {
	const (
		logBias  = 5
		maxZeros = 3 // in one field of two bits
	)
	buffer, w := startBits(dst, 2*maxCodes)
	w = w.add(uint64(log-logBias), 4)

	for code, remaining := 0, 1<<log; remaining > 0; {
		share := shares[code]
		w = addBounded(w, share+1, remaining+1).flush(buffer)
		remaining -= share
		code++
		if share > 0 {
			continue
		}

		// A code without states is followed by the number of further such codes.
		zeros := slices.IndexFunc(shares[code:], func(share int) bool { return share > 0 })
		code += zeros
		for ; zeros >= maxZeros; zeros -= maxZeros {
			w = w.add(maxZeros, 2).flush(buffer)
		}
		w = w.add(uint64(zeros), 2)
	}
	return w.end(buffer)
}

// addBounded adds a value from 0 to limit. As far as the width of limit has patterns to spare, small values take one bit less.
func addBounded(w bitWriter, value, limit int) bitWriter {
	width := uint(bits.Len(uint(limit)))
	spare := 1<<width - 1 - limit
	switch {
	case value < spare:
		return w.add(uint64(value), width-1)
	case value < 1<<(width-1):
		return w.add(uint64(value), width)
	default:
		return w.add(uint64(value+spare), width)
	}
}
