package rowsort

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"compactor/internal/parallel"
)

// SortBytesPerRow is the memory that Keys and SortedRows need per row, besides the key itself.
const SortBytesPerRow = 8 + 2*8 + 4

const (
	// digitBytes is the number of key bytes that one level of the sort considers.
	digitBytes = 4
	// Shorter ranges are sorted by comparing whole keys, or by comparing digits.
	minDigitSortRows = 12
	minRadixSortRows = 256
	// minWorkerRows is the number of rows that justify a goroutine.
	minWorkerRows = 32 << 10
)

// SortedRows returns the row numbers in key order. The sort is stable, and keeps up to the given number of CPUs busy.
func (k *Keys) SortedRows(ctx context.Context, workers int) ([]uint32, error) {
	// An item holds a digit of a row's key in its upper half and the row number in its lower half.
	items := make([]uint64, len(k.Ends))
	rows := make([]uint32, len(items))
	t := newTeam(len(items), workers)
	t.each(ctx, func(_, from, to int) {
		for row := from; row < to; row++ {
			items[row] = uint64(row)
		}
	})
	if t.err == nil {
		t.err = k.sortConcurrently(ctx, items, make([]uint64, len(items)), 0, workers)
	}
	t.each(ctx, func(_, from, to int) {
		for i := from; i < to; i++ {
			rows[i] = uint32(items[i])
		}
	})
	return rows, t.err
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
	first := k.ofItem(items[0])
	depth = k.commonPrefix(first, items[1:], depth)
	if depth == len(first) {
		return
	}

	longest := k.loadDigits(items, depth)
	sortByDigit(items, scratch[:len(items)])
	for start, end := 0, 0; start < len(items) && longest > digitBytes; start = end {
		end = endOfDigit(items, start)
		if k.needsNextDigit(items[start:end], depth) {
			k.sortItems(items[start:end], scratch, depth+digitBytes)
		}
	}
}

// sortConcurrently is sortItems with each pass divided among workers. scratch has the length of items.
func (k *Keys) sortConcurrently(ctx context.Context, items, scratch []uint64, depth, workers int) error {
	if workers < 2 || len(items) < 2*minWorkerRows {
		k.sortItems(items, scratch, depth)
		return nil
	}

	t := newTeam(len(items), workers)
	first := k.ofItem(items[0])
	lengths := make([]int, len(t.parts))
	t.each(ctx, func(part, from, to int) { lengths[part] = k.commonPrefix(first, items[from:to], depth) })
	common := slices.Min(lengths)
	if common == len(first) {
		return t.err
	}

	t.each(ctx, func(part, from, to int) { lengths[part] = k.loadDigits(items[from:to], common) })
	t.sortByDigit(ctx, items, scratch)
	if t.err != nil || slices.Max(lengths) <= digitBytes {
		return t.err
	}

	// The items of one digit must go to the same worker. A frequent digit gets its part of the workers again.
	for i := 1; i < len(t.parts); i++ {
		previous := &t.parts[i-1]
		previous.To = max(previous.From, previous.To)
		if previous.To > previous.From {
			previous.To = endOfDigit(items, previous.To-1)
		}
		t.parts[i].From = previous.To
	}
	return parallel.ForEach(ctx, workers, t.parts, func(ctx context.Context, _ int, r parallel.Range) (err error) {
		for start, end := r.From, 0; start < r.To && err == nil; start = end {
			end = endOfDigit(items[:r.To], start)
			if k.needsNextDigit(items[start:end], common) {
				n := end - start
				err = k.sortConcurrently(ctx, items[start:end], scratch[r.From:][:n], common+digitBytes, (workers*n-1)/len(items)+1)
			}
		}
		return err
	})
}

// commonPrefix returns the number of leading bytes that all keys share with first, given that it is at least depth.
func (k *Keys) commonPrefix(first []byte, items []uint64, depth int) int {
	common := first[depth:]
	for i := 0; i < len(items) && len(common) > 0; i++ {
		if key := k.ofItem(items[i])[depth:]; !bytes.HasPrefix(key, common) {
			common = sharedPrefix(common, key)
		}
	}
	return depth + len(common)
}

// loadDigits sets each item's digit to the key bytes at depth. It returns the most bytes that a key has from there on.
func (k *Keys) loadDigits(items []uint64, depth int) (longest int) {
	for i, item := range items {
		rest := k.ofItem(item)[depth:]
		longest = max(longest, len(rest))
		items[i] = Prefix(rest)>>32<<32 | uint64(uint32(item))
	}
	return longest
}

// endOfDigit returns the first index after i at which sorted items have another digit.
func endOfDigit(items []uint64, i int) int {
	for digit := items[i] >> 32; i < len(items) && items[i]>>32 == digit; {
		i++
	}
	return i
}

// needsNextDigit reports whether items with the same digit at depth may have different keys.
func (k *Keys) needsNextDigit(items []uint64, depth int) bool {
	return len(items) > 1 && len(k.ofItem(items[0])) > depth+digitBytes
}

// sortByDigit stably sorts items by their upper half, one byte at a time.
func sortByDigit(items, scratch []uint64) {
	if len(items) < minRadixSortRows {
		slices.Sort(items)
		return
	}

	varying := varyingBits(items[0], items)
	from, to := items, scratch
	for shift := uint(32); shift < 64; shift += 8 {
		if byte(varying>>shift) == 0 {
			continue
		}
		var counts [1]histogram
		counts[0].count(from, shift)
		countsToPositions(counts[:])
		counts[0].scatter(to, from, shift)
		from, to = to, from
	}
	copy(items, from)
}

// varyingBits returns the bits in which any item differs from first.
func varyingBits(first uint64, items []uint64) (varying uint64) {
	for _, item := range items {
		varying |= item ^ first
	}
	return varying
}

// histogram has an entry for each value of a byte: first the number of its items, and then their next position.
type histogram [256]int

func (h *histogram) count(items []uint64, shift uint) {
	for _, item := range items {
		h[byte(item>>shift)]++
	}
}

// countsToPositions converts the histograms of consecutive parts.
func countsToPositions(parts []histogram) {
	position := 0
	for b := range len(histogram{}) {
		for i := range parts {
			count := parts[i][b]
			parts[i][b] = position
			position += count
		}
	}
}

func (h *histogram) scatter(to, items []uint64, shift uint) {
	for _, item := range items {
		to[h[byte(item>>shift)]] = item
		h[byte(item>>shift)]++
	}
}

// team makes passes over items, with a goroutine for each part of them. After an error, it skips all passes.
type team struct {
	parts []parallel.Range
	err   error
}

func newTeam(items, workers int) *team {
	return &team{parts: parallel.Divide(items, min(workers, items/minWorkerRows))}
}

func (t *team) each(ctx context.Context, pass func(part, from, to int)) {
	if t.err == nil {
		t.err = parallel.ForEach(ctx, len(t.parts), t.parts, func(_ context.Context, part int, r parallel.Range) error {
			pass(part, r.From, r.To)
			return nil
		})
	}
}

// sortByDigit is like the function sortByDigit.
func (t *team) sortByDigit(ctx context.Context, items, scratch []uint64) {
	var varying atomic.Uint64
	t.each(ctx, func(_, from, to int) { varying.Or(varyingBits(items[0], items[from:to])) })

	source, target := items, scratch
	for shift := uint(32); shift < 64; shift += 8 {
		if byte(varying.Load()>>shift) == 0 {
			continue
		}
		counts := make([]histogram, len(t.parts))
		t.each(ctx, func(part, from, to int) { counts[part].count(source[from:to], shift) })
		countsToPositions(counts)
		t.each(ctx, func(part, from, to int) { counts[part].scatter(target, source[from:to], shift) })
		source, target = target, source
	}
	t.each(ctx, func(_, from, to int) { copy(items[from:to], source[from:to]) })
}
