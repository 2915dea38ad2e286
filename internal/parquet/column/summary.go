package column

import (
	"bytes"
	"math"

	"github.com/parquet-go/bitpack/unsafecast"

	"compactor/internal/parquet"
	"compactor/internal/parquet/rowsort"
)

// summarize computes the statistics of a decoded page and adds them to the chunk's.
func (e *encoder) summarize(page *Vector) parquet.Summary {
	present := e.page.withoutNulls(page.slots, page.hasNulls)
	nulls := len(page.slots) - len(present)
	if page.dictionary != nil {
		return e.summarizeIndexed(page.values, present, nulls)
	}
	return e.summarizeValues(page.values, nulls)
}

// summarizeIndexed is like summarizeValues for dictionary indices. It compares frequent entries once.
func (e *encoder) summarizeIndexed(dictionary *pool, indices []uint32, nulls int) parquet.Summary {
	b := e.page
	if 4*dictionary.len() > len(indices) { // Too few entries repeat to be worth finding.
		b.values.gather(dictionary, indices)
		return e.summarizeValues(&b.values, nulls)
	}

	seen := resize(b.seen, dictionary.len())
	clear(seen)
	for _, index := range indices {
		seen[index] = true
	}

	b.seen = seen
	b.distinct = b.distinct[:0]
	for index, used := range seen {
		if used {
			b.distinct = append(b.distinct, uint32(index))
		}
	}

	b.values.gather(dictionary, b.distinct)
	if parquet.CountNaNs(e.desc, b.values.data) > 0 {
		b.values.gather(dictionary, indices) // NaNs are counted per occurrence.
	}
	return e.summarizeValues(&b.values, nulls)
}

// summarizeValues returns the statistics of a page with the given values, and adds them to the
// chunk's.
func (e *encoder) summarizeValues(values *pool, nulls int) parquet.Summary {
	var summary parquet.Summary
	nans := parquet.CountNaNs(e.desc, values.data)
	for i := uint32(0); e.desc.Planar && int(i) < values.len(); i++ {
		e.chunk.out.Box.addGeometry(values.value(i))
	}
	if int64(values.len()) > nans && !e.desc.Unordered {
		lower, upper := bounds(e.desc, values)
		summary = parquet.NewSummary(e.desc, lower, upper)
	}

	summary.Nulls = int64(nulls)
	e.chunk.record(summary, nans)
	return summary
}

// bounds returns the smallest and largest value, ignoring NaNs. Another value must exist.
func bounds(desc parquet.ColumnDescriptor, values *pool) (lower, upper []byte) {
	switch desc.Type {
	case parquet.Boolean:
		return numberBounds[uint8](values.data)
	case parquet.Int32:
		return numberBounds[int32](values.data)
	case parquet.Int64:
		return numberBounds[int64](values.data)
	case parquet.Float:
		return numberBounds[float32](values.data)
	case parquet.Double:
		return numberBounds[float64](values.data)
	}

	compare := bytes.Compare
	signBit := uint64(0)
	if desc.SignedBytes { // Decimals in the output have a fixed length.
		compare = parquet.CompareSigned
		signBit = 1 << 63
	}

	// The first bytes rule out most values without a full comparison.
	lower, upper = values.value(0), values.value(0)
	lowerPrefix := rowsort.Prefix(lower) ^ signBit
	upperPrefix := lowerPrefix
	for i := range uint32(values.len()) {
		v := values.value(i)
		switch p := rowsort.Prefix(v) ^ signBit; {
		case p <= lowerPrefix && compare(v, lower) < 0:
			lower = v
			lowerPrefix = p
		case p >= upperPrefix && compare(v, upper) > 0:
			upper = v
			upperPrefix = p
		}
	}
	return lower, upper
}

func numberBounds[T uint8 | int32 | int64 | float32 | float64](plain []byte) (lower, upper []byte) {
	numbers := unsafecast.Slice[T](plain) // Little-endian memory matches PLAIN encoding.
	for math.IsNaN(float64(numbers[0])) {
		numbers = numbers[1:]
	}

	// Unlike min and max, these comparisons ignore NaNs.
	low, high := numbers[0], numbers[0]
	for _, v := range numbers {
		if v < low {
			low = v
		}
		if v > high {
			high = v
		}
	}
	return unsafecast.Slice[byte]([]T{low}), unsafecast.Slice[byte]([]T{high})
}
