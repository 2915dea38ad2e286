package rowsort

import (
	"bytes"
	"math/bits"
	"slices"
	"sort"
)

// ranker maps encoded values to their quantile in a sample.
type ranker struct {
	boundaries [][]byte // the smallest value of every rank except the first
	common     []byte   // the prefix that all boundaries share
	digits     []uint64 // the next eight bytes of each boundary
}

// newRanker returns the ranker for a sample, which it sorts.
func newRanker(sample [][]byte) (r ranker) {
	if len(sample) == 0 {
		return r
	}

	slices.SortFunc(sample, bytes.Compare)
	quantiles := make([][]byte, 1<<rankBits)
	for rank := range quantiles {
		quantiles[rank] = sample[rank*len(sample)>>rankBits]
	}
	r.boundaries = slices.CompactFunc(quantiles, bytes.Equal)[1:]
	if len(r.boundaries) == 0 {
		return r
	}

	r.common = sharedPrefix(r.boundaries[0], r.boundaries[len(r.boundaries)-1])
	for _, boundary := range r.boundaries {
		r.digits = append(r.digits, Prefix(boundary[len(r.common):]))
	}
	return r
}

// rank returns a number below 1<<rankBits. It uses the full range, so that low-cardinality columns
// carry equal weight.
func (r *ranker) rank(value []byte) uint32 {
	if len(r.boundaries) == 0 {
		return 0
	}
	return uint32(r.boundariesUpTo(value)) * (1<<rankBits - 1) / uint32(len(r.boundaries))
}

// boundariesUpTo counts the boundaries that do not exceed value.
func (r *ranker) boundariesUpTo(value []byte) int {
	end := len(r.boundaries)
	if bytes.HasPrefix(value, r.common) {
		// Search the digits without branching. That settles all but ties.
		digit := Prefix(value[len(r.common):])
		at := 0
		for n := len(r.digits); n > 1; n -= n / 2 {
			_, less := bits.Sub64(digit, r.digits[at+n/2], 0)
			at += n / 2 & int(less-1)
		}
		end = at + 1
		if r.digits[at] < digit || bytes.Compare(r.boundaries[at], value) <= 0 {
			return end
		}
	}
	return sort.Search(end, func(i int) bool { return bytes.Compare(r.boundaries[i], value) > 0 })
}

// sharedPrefix returns the longest prefix of a that b also starts with.
func sharedPrefix(a, b []byte) []byte {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}
