package engine

import (
	"math"
	"math/bits"
	"math/rand/v2"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/bitutil"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/zeebo/xxh3"

	"compactor/internal/engine/datafile"
)

const (
	// hashBlockRows is the number of rows hashed at a time. Their hashes stay in the CPU's L1 cache.
	hashBlockRows = 512
	// nullMarker is the high word of a null. No number has it, not even a decimal of 38 digits.
	nullMarker = 0x7c15_9e37_79b9_7f4a
)

// rowHash is a 128-bit hash of a sequence of values. It is not cryptographic.
type rowHash struct{ high, low uint64 }

// rowHashSeed starts every row's hash. It differs between processes, so that nobody can craft a key
// that matches the equality delete of another row.
var rowHashSeed = rowHash{rand.Uint64(), rand.Uint64()}

// mix appends a 128-bit value to the sequence. It applies three Feistel rounds, which are a
// permutation, so two sequences that differ in exactly one value never have the same hash.
func (h rowHash) mix(high, low uint64) rowHash {
	high, low = high^h.high, low^h.low
	high += scramble(low)
	low += scramble(high)
	return rowHash{high + scramble(low), low}
}

// scramble spreads every bit of x over the result by folding a 128-bit product.
func scramble(x uint64) uint64 {
	high, low := bits.Mul64(x^0x243f_6a88_85a3_08d3, 0x9e37_79b9_7f4a_7c15)
	return high ^ low
}

// rowHasher hashes the rows of equally long columns, one block and one column at a time. A hash depends
// only on the row's values, and not on its position or on how Arrow stores the values.
type rowHasher struct {
	columns []mixer
	rows    int
	first   int // the row of block[0]
	block   []rowHash
}

// newRowHasher returns a hasher for columns, which have the given number of rows.
func newRowHasher(columns []arrow.Array, rows int) *rowHasher {
	h := &rowHasher{rows: rows, block: make([]rowHash, 0, min(rows, hashBlockRows))}
	for _, column := range columns {
		h.columns = append(h.columns, newMixer(column))
	}
	return h
}

// newKeyHasher returns a hasher for equality keys. A key in a null struct hashes like a null.
func newKeyHasher(keys []datafile.KeyColumn) *rowHasher {
	h := newRowHasher(nil, keys[0].Values().Len())
	for _, key := range keys {
		mix := newKeyMixer(key.Values())
		for _, parent := range key[:len(key)-1] {
			mix = withNulls(parent, mix)
		}
		h.columns = append(h.columns, mix)
	}
	return h
}

// at returns the hash of a row. It is fast if rows are requested in ascending order.
func (h *rowHasher) at(row int) rowHash {
	if row < h.first || row >= h.first+len(h.block) {
		h.first, h.block = row, h.block[:min(h.rows-row, hashBlockRows)]
		for i := range h.block {
			h.block[i] = rowHashSeed
		}
		for _, mix := range h.columns {
			mix(h.block, row)
		}
	}
	return h.block[row-h.first]
}

// A mixer mixes value first+i of an array into hashes[i], for every i.
type mixer func(hashes []rowHash, first int)

// newMixer returns a mixer for arr. It distinguishes floating-point values by their bits.
func newMixer(arr arrow.Array) mixer {
	switch a := arr.(type) {
	case *extensions.VariantArray:
		return withNulls(a.Storage(), variantMixer(a))
	case array.ExtensionArray:
		return newMixer(a.Storage())
	}
	return withNulls(arr, valueMixer(arr))
}

// newKeyMixer is like newMixer, but treats all NaNs as equal, as Iceberg Java does for delete keys.
func newKeyMixer(arr arrow.Array) mixer {
	switch a := arr.(type) {
	case *array.Float32:
		return withNulls(a, floatKeyMixer(a.Float32Values()))
	case *array.Float64:
		return withNulls(a, floatKeyMixer(a.Float64Values()))
	}
	return newMixer(arr)
}

// withNulls returns a mixer that calls mixValues only for runs of non-null values, because the
// contents of a null slot are undefined.
func withNulls(arr arrow.Array, mixValues mixer) mixer {
	valid, offset := arr.NullBitmapBytes(), arr.Data().Offset()
	if len(valid) == 0 || bitutil.CountSetBits(valid, offset, arr.Len()) == arr.Len() {
		return mixValues
	}

	return func(hashes []rowHash, first int) {
		for i := 0; i < len(hashes); i++ {
			start := i
			for i < len(hashes) && bitutil.BitIsSet(valid, offset+first+i) {
				i++
			}
			if i > start {
				mixValues(hashes[start:i], first+start)
			}
			if i < len(hashes) {
				hashes[i] = hashes[i].mix(nullMarker, 0)
			}
		}
	}
}

// valueMixer returns a mixer for the non-null values of arr.
func valueMixer(arr arrow.Array) mixer {
	switch a := arr.(type) {
	case *array.Boolean:
		return booleanMixer(a)
	case *array.Int32:
		return integerMixer(a.Int32Values())
	case *array.Int64:
		return integerMixer(a.Int64Values())
	case *array.Date32:
		return integerMixer(a.Date32Values())
	case *array.Time64:
		return integerMixer(a.Time64Values())
	case *array.Timestamp:
		return integerMixer(a.TimestampValues())
	case *array.Float32:
		return integerMixer(arrow.GetData[int32](arrow.GetBytes(a.Float32Values())))
	case *array.Float64:
		return integerMixer(arrow.GetData[int64](arrow.GetBytes(a.Float64Values())))
	case *array.Decimal128:
		return decimalMixer(a)
	case array.StringLike:
		return stringMixer(a.Value)
	case interface{ Value(int) []byte }:
		return bytesMixer(a.Value)
	case *array.Struct:
		return structMixer(a)
	case array.ListLike: // A map is a list of structs.
		return listMixer(a)
	case *array.Dictionary:
		return dictionaryMixer(a)
	}
	return stringMixer(arr.ValueStr)
}

func booleanMixer(a *array.Boolean) mixer {
	return func(hashes []rowHash, first int) {
		for i := range hashes {
			var bit uint64
			if a.Value(first + i) {
				bit = 1
			}
			hashes[i] = hashes[i].mix(0, bit)
		}
	}
}

func integerMixer[T ~int32 | ~int64](values []T) mixer {
	return func(hashes []rowHash, first int) {
		for i, v := range values[first:][:len(hashes)] {
			hashes[i] = hashes[i].mix(0, uint64(v))
		}
	}
}

func floatKeyMixer[T float32 | float64](values []T) mixer {
	return func(hashes []rowHash, first int) {
		for i := range hashes {
			v := float64(values[first+i])
			if math.IsNaN(v) {
				v = math.NaN()
			}
			hashes[i] = hashes[i].mix(0, math.Float64bits(v))
		}
	}
}

func decimalMixer(a *array.Decimal128) mixer {
	values := a.Values()
	return func(hashes []rowHash, first int) {
		for i, v := range values[first:][:len(hashes)] {
			hashes[i] = hashes[i].mix(uint64(v.HighBits()), v.LowBits())
		}
	}
}

func stringMixer(value func(row int) string) mixer {
	return func(hashes []rowHash, first int) {
		for i := range hashes {
			v := xxh3.HashString128Seed(value(first+i), rowHashSeed.low)
			hashes[i] = hashes[i].mix(v.Hi, v.Lo)
		}
	}
}

func bytesMixer(value func(row int) []byte) mixer {
	return func(hashes []rowHash, first int) {
		for i := range hashes {
			v := xxh3.Hash128Seed(value(first+i), rowHashSeed.low)
			hashes[i] = hashes[i].mix(v.Hi, v.Lo)
		}
	}
}

// structMixer mixes a zero before the fields, so that a null first field differs from a null struct.
func structMixer(a *array.Struct) mixer {
	fields := make([]mixer, a.NumField())
	for i := range fields {
		fields[i] = newMixer(a.Field(i))
	}

	return func(hashes []rowHash, first int) {
		for i := range hashes {
			hashes[i] = hashes[i].mix(0, 0)
		}
		for _, mix := range fields {
			mix(hashes, first)
		}
	}
}

// listMixer mixes the length of a list and then the hash of each element.
func listMixer(a array.ListLike) mixer {
	elements := newRowHasher([]arrow.Array{a.ListValues()}, a.ListValues().Len())
	return func(hashes []rowHash, first int) {
		for i, h := range hashes {
			start, end := a.ValueOffsets(first + i)
			h = h.mix(0, uint64(end-start))
			for k := start; k < end; k++ {
				element := elements.at(int(k))
				h = h.mix(element.high, element.low)
			}
			hashes[i] = h
		}
	}
}

func dictionaryMixer(a *array.Dictionary) mixer {
	mixEntry := newMixer(a.Dictionary())
	return func(hashes []rowHash, first int) {
		for i := range hashes {
			mixEntry(hashes[i:i+1], a.GetValueIndex(first+i))
		}
	}
}
