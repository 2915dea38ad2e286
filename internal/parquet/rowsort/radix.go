package rowsort

import (
	"bytes"
	"cmp"
	"slices"
)

// SortBytesPerRow is the memory that Keys and SortedRows need per row, besides the key itself.
const SortBytesPerRow = 8 + 2*8 + 4

const (
	// digitBytes is the number of key bytes that one level of the sort considers.
	digitBytes = 4
	// Shorter ranges are sorted by comparing whole keys, or by comparing digits.
	minDigitSortRows = 12
	minRadixSortRows = 256
)

// SortedRows returns the row numbers in key order. The sort is stable.
func (k *Keys) SortedRows() []uint32 {
	// An item holds a digit of a row's key in its upper half and the row number in its lower half.
	items := make([]uint64, len(k.Ends))
	for row := range items {
		items[row] = uint64(row)
	}
	k.sortItems(items, make([]uint64, len(items)), 0)

	rows := make([]uint32, len(items))
	for i, item := range items {
		rows[i] = uint32(item)
	}
	return rows
}

func (k *Keys) ofItem(item uint64) []byte { return k.At(int(uint32(item))) }

// sortItems is a most significant digit radix sort. The items are in row order, and their keys
// agree on the first depth bytes. No key is a prefix of another, so keys that agree up to the end
// of one of them are equal.
func (k *Keys) sortItems(items, scratch []uint64, depth int) {
	if len(items) < minDigitSortRows {
		slices.SortFunc(items, func(a, b uint64) int { return cmp.Or(bytes.Compare(k.ofItem(a), k.ofItem(b)), cmp.Compare(a, b)) })
		return
	}
	if depth = k.commonPrefix(items, depth); depth == len(k.ofItem(items[0])) {
		return
	}

	longest := 0
	for i, item := range items {
		rest := k.ofItem(item)[depth:]
		longest = max(longest, len(rest))
		items[i] = Prefix(rest)>>32<<32 | uint64(uint32(item))
	}
	sortByDigit(items, scratch[:len(items)])

	for start, end := 0, 0; start < len(items) && longest > digitBytes; start = end {
		for end < len(items) && items[end]>>32 == items[start]>>32 {
			end++
		}
		if end-start > 1 && len(k.ofItem(items[start])) > depth+digitBytes {
			k.sortItems(items[start:end], scratch, depth+digitBytes)
		}
	}
}

// commonPrefix returns the number of leading bytes that all keys share, given that it is at least depth.
func (k *Keys) commonPrefix(items []uint64, depth int) int {
	common := k.ofItem(items[0])[depth:]
	for i := 1; i < len(items) && len(common) > 0; i++ {
		if key := k.ofItem(items[i])[depth:]; !bytes.HasPrefix(key, common) {
			common = sharedPrefix(common, key)
		}
	}
	return depth + len(common)
}

// sortByDigit stably sorts items by their upper half, one byte at a time.
func sortByDigit(items, scratch []uint64) {
	if len(items) < minRadixSortRows {
		slices.Sort(items)
		return
	}

	var varying uint64
	for _, item := range items {
		varying |= item ^ items[0]
	}

	from, to := items, scratch
	for shift := uint(32); shift < 64; shift += 8 {
		if byte(varying>>shift) == 0 {
			continue
		}

		var next [256]int
		for _, item := range from {
			next[byte(item>>shift)]++
		}
		position := 0
		for b, count := range next {
			next[b] = position
			position += count
		}
		for _, item := range from {
			to[next[byte(item>>shift)]] = item
			next[byte(item>>shift)]++
		}
		from, to = to, from
	}
	copy(items, from)
}
