package column

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/parquet-go/bitpack/unsafecast"

	"compactor/internal/parquet"
)

// lengthBytes is the size of the length prefix of a PLAIN byte array.
const lengthBytes = 4

// pool is a list of non-null values in PLAIN encoding, except that a Boolean takes a whole byte.
type pool struct {
	data    []byte
	width   int   // bytes per value, or 0 for byte arrays
	offsets []int // start of each byte array, followed by the end of the last
}

// reset empties the pool and prepares it for values of the given column. It retains its memory.
func (p *pool) reset(desc parquet.ColumnDescriptor) {
	p.data = p.data[:0]
	p.width = desc.Width()
	p.offsets = append(p.offsets[:0], 0)
	if desc.Type == parquet.Boolean {
		p.width = 1
	}
}

// parse makes an empty pool refer to n PLAIN values, which must fill data exactly.
func (p *pool) parse(data []byte, n int) error {
	rest, err := p.parseLeading(data, n)
	if err == nil && len(rest) > 0 {
		return wrongSizeError(n, len(p.data), len(data))
	}
	return err
}

// parseLeading makes an empty pool refer to the first n PLAIN values in data, and returns the remaining bytes.
func (p *pool) parseLeading(data []byte, n int) (rest []byte, err error) {
	size := n * p.width
	for i := 0; p.width == 0 && i < n; i++ {
		rest := data[size:]
		if len(rest) < lengthBytes || int64(binary.LittleEndian.Uint32(rest)) > int64(len(rest)-lengthBytes) {
			return nil, fmt.Errorf("%w: value extends past the end of the page", parquet.ErrCorrupt)
		}
		size += lengthBytes + int(binary.LittleEndian.Uint32(rest))
		p.offsets = append(p.offsets, size)
	}
	if size > len(data) {
		return nil, wrongSizeError(n, size, len(data))
	}

	p.data = data[:size]
	return data[size:], nil
}

func wrongSizeError(values, size, found int) error {
	return fmt.Errorf("%w: value count %d implies data size %d, found %d", parquet.ErrCorrupt, values, size, found)
}

func (p *pool) len() int {
	if p.width > 0 {
		return len(p.data) / p.width
	}
	return len(p.offsets) - 1
}

// value returns value i without a length prefix.
func (p *pool) value(i uint32) []byte {
	if p.width > 0 {
		return p.data[int(i)*p.width:][:p.width]
	}
	return p.data[p.offsets[i]+lengthBytes : p.offsets[i+1]]
}

// plainSize returns the size of value i, including any length prefix.
func (p *pool) plainSize(i uint32) int {
	if p.width > 0 {
		return p.width
	}
	return p.offsets[i+1] - p.offsets[i]
}

// add appends a value, given without a length prefix.
func (p *pool) add(value []byte) {
	if p.width > 0 {
		p.data = append(p.data, value...)
		return
	}
	p.data = append(binary.LittleEndian.AppendUint32(p.data, uint32(len(value))), value...)
	p.offsets = append(p.offsets, len(p.data))
}

// addAll appends every value of other.
func (p *pool) addAll(other *pool) {
	start := len(p.data)
	p.data = append(p.data, other.data...)

	offsets := slices.Grow(p.offsets, len(other.offsets)-1)
	for _, end := range other.offsets[1:] {
		offsets = append(offsets, start+end)
	}
	p.offsets = offsets
}

// truncate removes all but the first n values.
func (p *pool) truncate(n int) {
	if p.width > 0 {
		p.data = p.data[:n*p.width]
		return
	}
	p.data = p.data[:p.offsets[n]]
	p.offsets = p.offsets[:n+1]
}

// gather replaces the pool's contents with the values of from at the given indices.
func (p *pool) gather(from *pool, indices []uint32) {
	p.width = from.width
	if p.width == 0 {
		p.gatherByteArrays(from, indices)
		return
	}

	p.data = resize(p.data, len(indices)*p.width)
	switch p.width {
	case 4:
		gather(unsafecast.Slice[uint32](p.data), unsafecast.Slice[uint32](from.data), indices)
	case 8:
		gather(unsafecast.Slice[uint64](p.data), unsafecast.Slice[uint64](from.data), indices)
	case 16:
		gather(unsafecast.Slice[[16]byte](p.data), unsafecast.Slice[[16]byte](from.data), indices)
	default:
		for n, i := range indices {
			copy(p.data[n*p.width:], from.value(i))
		}
	}
}

func (p *pool) gatherByteArrays(from *pool, indices []uint32) {
	// Two short loops let the CPU overlap the cache misses of a permutation.
	offsets := resize(p.offsets, len(indices)+1)
	size := 0
	for n, i := range indices {
		offsets[n] = size
		size += from.offsets[i+1] - from.offsets[i]
	}
	offsets[len(indices)] = size

	data := resize(p.data, size)
	start := 0 // of a run of consecutive values, which takes one copy
	for n, i := range indices {
		if n+1 == len(indices) || indices[n+1] != i+1 {
			copy(data[offsets[start]:offsets[n+1]], from.data[from.offsets[indices[start]]:])
			start = n + 1
		}
	}
	p.data = data
	p.offsets = offsets
}

// gather sets dst[n] to src[indices[n]].
func gather[T any](dst, src []T, indices []uint32) {
	dst = dst[:len(indices)]
	for n, i := range indices {
		dst[n] = src[i]
	}
}

// resize returns a slice of length n with arbitrary contents, in the memory of s if possible.
func resize[T any](s []T, n int) []T { return slices.Grow(s[:0], n)[:n] }
